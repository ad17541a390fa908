//! What is typed, and how long the agent runs.

use clap::Args;
use kms_client::{AwsEnvironment, Credentials, Endpoint, Kms};
use kms_os::{say, stop::stop_requested};
use kms_types::Region;
use std::{collections::BTreeSet, net::SocketAddr};
use tokio::net::TcpListener;

use crate::{
    Error,
    place::Place,
    port::{Agent, serve},
    regions::Regions,
};

/// Examples of the command.
pub const EXAMPLES: &str = "Examples:
  meridian agent --region us-east-1=https://kms.us.internal --region eu-west-1=https://kms.eu.internal
  export AWS_ENDPOINT_URL_KMS=http://127.0.0.1:8110      for the programs on this machine, which change nothing else
  meridian agent --region us-east-1 --region eu-west-1   in front of AWS KMS itself
Programs sign with an access key that the agent finds as well, where AWS's own programs look for one.
docs/integrate/agent.md says which calls move, and what they see.";

/// Flags of `agent`.
#[derive(Debug, Args)]
pub struct AgentArgs {
    /// A Region and where its KMS is; without an address at AWS. Repeat for each, in the order in
    /// which they are to stand in for one that is lost.
    #[arg(
        long = "region",
        required = true,
        value_name = "REGION[=URL]",
        env = "MERIDIAN_AGENT_REGIONS",
        value_delimiter = ',',
        value_parser = place
    )]
    regions: Vec<(Region, Option<String>)>,
    /// Where programs call, on this machine alone.
    #[arg(
        long,
        value_name = "ADDRESS:PORT",
        default_value = "127.0.0.1:8110",
        env = "MERIDIAN_AGENT_LISTEN"
    )]
    listen: SocketAddr,
}

fn place(text: &str) -> Result<(Region, Option<String>), String> {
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
    let mut seen = BTreeSet::new();
    let mut places = Vec::with_capacity(args.regions.len());
    for (region, url) in args.regions {
        if !seen.insert(region.clone()) {
            return Err(Error::Twice(region));
        }
        let url = url.unwrap_or_else(|| Kms::at_aws(region.as_str()));
        let endpoint = Endpoint::parse(&url, &environment)?;
        places.push(Place::new(region, endpoint));
    }
    let address = args.listen;
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|source| Error::Listen { address, source })?;
    let own = listener.local_addr().unwrap_or(address);
    let agent = Agent {
        regions: Regions::new(places),
        credentials: Credentials::new(environment),
    };
    say!("serving; for programs on this machine: export AWS_ENDPOINT_URL_KMS=http://{own}");
    serve(agent, listener, stop_requested()).await;
    Ok(())
}
