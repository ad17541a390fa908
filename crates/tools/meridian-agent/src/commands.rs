//! What is typed, and how long the agent runs.

use clap::Args;
use kms_client::{AwsEnvironment, Credentials, Endpoint, service::KMS};
use kms_os::{say, signal::stop_requested};
use kms_types::Region;
use std::{collections::BTreeMap, net::SocketAddr};
use tokio::net::{TcpListener, lookup_host};

use crate::{
    Error,
    port::{Agent, serve},
    regions::{AliasArgs, Regions},
};

/// Examples of the command.
pub const EXAMPLES: &str = "Examples:
  meridian agent --region us-east-1=https://kms.us.internal --region eu-west-1=https://kms.eu.internal
  export AWS_ENDPOINT_URL_KMS=http://127.0.0.1:8110      the only change that local programs need
  meridian agent --region us-east-1 --region eu-west-1   in front of AWS KMS itself
Programs must sign with an access key that the agent can also find in the standard AWS credential sources.
docs/integrate/agent.md describes which requests fail over, and the responses that they get.";

/// Flags of `agent`.
#[derive(Debug, Args)]
pub struct AgentArgs {
    /// A Region and its KMS endpoint. Without a URL, the endpoint comes from the AWS configuration,
    /// or is that of AWS. Repeat for each Region, in failover order.
    #[arg(
        long = "region",
        required = true,
        value_name = "REGION[=URL]",
        env = "MERIDIAN_AGENT_REGIONS",
        value_delimiter = ',',
        value_parser = upstream
    )]
    regions: Vec<(Region, Option<String>)>,
    /// The loopback address to listen on.
    #[arg(
        long,
        value_name = "ADDRESS:PORT",
        default_value = "127.0.0.1:8110",
        env = "MERIDIAN_AGENT_LISTEN"
    )]
    listen: SocketAddr,
    #[command(flatten)]
    aliases: AliasArgs,
}

fn upstream(text: &str) -> Result<(Region, Option<String>), String> {
    let (region, url) = match text.split_once('=') {
        Some((region, url)) => (region, Some(url.to_owned())),
        None => (text, None),
    };
    let region = region
        .parse::<Region>()
        .map_err(|error| error.to_string())?;
    Ok((region, url))
}

/// Serves until SIGTERM or Ctrl-C.
pub async fn run(args: AgentArgs, environment: AwsEnvironment) -> Result<(), Error> {
    if !args.listen.ip().is_loopback() {
        return Err(Error::NotLoopback(args.listen));
    }
    let address = args.listen;
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|source| Error::Listen { address, source })?;
    let own = listener.local_addr().unwrap_or(address);
    let order: Vec<Region> = args
        .regions
        .iter()
        .map(|(region, _)| region.clone())
        .collect();
    let mut endpoints = BTreeMap::new();
    for (region, url) in args.regions {
        let endpoint = endpoint(&region, url, own, &environment).await?;
        if endpoints.insert(region.clone(), endpoint).is_some() {
            return Err(Error::Twice(region));
        }
    }
    let regions = Regions::open(&order, &args.aliases)?;
    // A directory that cannot be written is reported now, and not by the next outage.
    regions.save()?;
    regions.save_in_background();
    let agent = Agent {
        regions: regions.clone(),
        endpoints: endpoints.into(),
        credentials: Credentials::new(environment),
    };
    say!("serving; for programs on this machine: export AWS_ENDPOINT_URL_KMS=http://{own}");
    tokio::select! {
        () = serve(agent, listener) => {}
        () = stop_requested() => {}
    }
    regions.save()
}

/// Returns `url`, or else the first endpoint of the AWS configuration that is not the agent itself.
/// The variable that points programs to the agent is usually set for the agent too.
async fn endpoint(
    region: &Region,
    url: Option<String>,
    own: SocketAddr,
    environment: &AwsEnvironment,
) -> Result<Endpoint, Error> {
    let urls = match url {
        Some(url) => vec![url],
        None => {
            let mut urls = environment.configured_endpoints(&KMS)?;
            urls.push(format!(
                "https://{}",
                environment.aws_host(&KMS, region.as_str())?
            ));
            urls
        }
    };
    for url in urls {
        let endpoint = Endpoint::parse(&url, environment)?;
        if !leads_to(&endpoint, own).await {
            return Ok(endpoint);
        }
    }
    Err(Error::ForwardsToItself(region.clone(), own))
}

async fn leads_to(endpoint: &Endpoint, own: SocketAddr) -> bool {
    // Compared first, so that the names of other servers need not resolve at the start.
    if !endpoint.address().ends_with(&format!(":{}", own.port())) {
        return false;
    }
    let mut addresses = lookup_host(endpoint.address()).await.into_iter().flatten();
    addresses.any(|found| found.ip().to_canonical() == own.ip() || found.ip().is_unspecified())
}
