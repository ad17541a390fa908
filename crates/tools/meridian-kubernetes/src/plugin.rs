//! What is typed, and the socket.

use clap::Args;
use futures::stream::poll_fn;
use kms_client::AwsEnvironment;
use kms_os::{file::private_dir, say, signal::stop_requested};
use std::{
    fs, io,
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
};
use tokio::net::{UnixListener, UnixStream};
use tonic::transport::Server;

use crate::{
    Error, authority::without_authority, key_ids::KeyIds, regions::Regions, service::Plugin,
    v2::key_management_service_server::KeyManagementServiceServer,
};

/// Examples of the command.
pub const EXAMPLES: &str = "Examples:
  meridian kubernetes-plugin --key arn:aws:kms:us-east-1:111122223333:key/mrk-... --cluster prod
  meridian kubernetes-plugin --key arn:aws:kms:us-east-1:...:key/mrk-1... --key arn:aws:kms:eu-west-1:...:key/mrk-1... \\
    --endpoint us-east-1=https://kms.us.internal --endpoint eu-west-1=https://kms.eu.internal
docs/integrate/kubernetes.md has the configuration of the API server.";

/// Flags of `kubernetes-plugin`.
#[derive(Debug, Args)]
pub struct PluginArgs {
    /// The key ARN. For a multi-Region key, repeat with the ARN in each Region, nearest first.
    #[arg(
        long,
        required = true,
        value_name = "ARN",
        env = "MERIDIAN_KUBERNETES_KEY",
        value_delimiter = ','
    )]
    key: Vec<String>,
    /// The Unix socket that the API server connects to.
    #[arg(
        long,
        value_name = "FILE",
        default_value = "/run/meridian/kms.sock",
        env = "MERIDIAN_KUBERNETES_SOCKET"
    )]
    socket: PathBuf,
    /// The cluster name in the encryption context, visible to key policies and the audit log.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "kubernetes",
        env = "MERIDIAN_KUBERNETES_CLUSTER"
    )]
    cluster: String,
    /// The file that stores the key IDs reported to the API server. It must survive restarts.
    #[arg(
        long,
        value_name = "FILE",
        default_value = "/var/lib/meridian/kubernetes-key-ids.json",
        env = "MERIDIAN_KUBERNETES_STATE"
    )]
    state: PathBuf,
    /// The KMS endpoint, for all Regions or for one. May be repeated.
    #[arg(
        long,
        value_name = "[REGION=]URL",
        env = "MERIDIAN_KUBERNETES_ENDPOINT",
        value_delimiter = ',',
        value_parser = kms_client::read_endpoint
    )]
    endpoint: Vec<(Option<String>, String)>,
}

/// Serves until SIGTERM or Ctrl-C.
pub async fn run(args: PluginArgs, environment: AwsEnvironment) -> Result<(), Error> {
    let regions = Regions::open(&args.key, &args.endpoint, &environment)?;
    for directory in [args.socket.parent(), args.state.parent()]
        .into_iter()
        .flatten()
    {
        private_dir(directory)?;
    }
    let key_ids = KeyIds::load(&args.state)?;
    let socket = bind(&args.socket).await?;
    let plugin = Plugin::new(regions, args.cluster, key_ids);
    say!("serving on unix://{}", args.socket.display());
    let connections = poll_fn(move |context| {
        socket
            .poll_accept(context)
            .map(|accepted| Some(accepted.map(|(stream, _)| without_authority(stream))))
    });
    let service = KeyManagementServiceServer::new(plugin);
    let served = Server::builder()
        .serve_with_incoming_shutdown(service, connections, stop_requested())
        .await;
    // The next one finds out by itself that nobody listens there.
    let _ = fs::remove_file(&args.socket);
    served.map_err(Error::Serving)
}

/// Takes the place of a socket that nobody listens to any more.
async fn bind(path: &Path) -> Result<UnixListener, Error> {
    if UnixStream::connect(path).await.is_ok() {
        return Err(Error::InUse(path.to_owned()));
    }
    match fs::symlink_metadata(path) {
        Ok(found) if found.file_type().is_socket() => {
            fs::remove_file(path).map_err(Error::file(path))?;
        }
        Ok(_) => {
            let reason = "it exists and is not a socket; check --socket";
            return Err(Error::file(path)(io::Error::other(reason)));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(Error::file(path)(error)),
    }
    UnixListener::bind(path).map_err(Error::file(path))
}
