//! `meridian console`: the page of local clusters for a deployment of one's own. Without faults and
//! drills, with the caller's own access key, and on this machine alone.

use clap::Args;
use kms_admin::{access::Access, health::Observations, node_file::Role};
use kms_client::AwsEnvironment;
use kms_os::{
    error::{explain, io_error},
    say,
    signal::stop_requested,
    system::{OsEntropy, now},
};
use kms_procedures::outlook::Outlook;
use kms_types::{Entropy, Region};
use meridian_console::{
    Caller, Console, Deployment, Heartbeat, Node, Process, Purpose, Refused, RegionView, Reply,
    Token, View, serve,
};
use meridian_local::{
    commands::remote::RemoteTarget,
    console::{peer, perform},
    layout::loopback,
};
use meridian_runner::own_program;
use std::{path::Path, process::Stdio, sync::Arc};
use tokio::{net::TcpListener, process::Command};

use crate::{failure::Failure, operate::target::Target};

/// Examples of the command.
pub const EXAMPLES: &str = "Examples:
  meridian console --operator ops --region us-east-1=https://kms.us.internal --region eu-west-1=https://kms.eu.internal
  AWS_PROFILE=auditor meridian console --operator ops --region us-east-1=https://kms.us.internal
Keys are read and changed with the credentials from your AWS configuration.
A local cluster has a console already: `meridian local status` prints its address.";

/// Flags of `console`.
#[derive(Debug, Args)]
pub struct ConsoleArgs {
    /// A Region and its KMS endpoint. Repeat for each Region.
    #[arg(long = "region", required = true, value_name = "REGION=URL", value_parser = place)]
    regions: Vec<(Region, String)>,
    /// The port to listen on, on loopback only.
    #[arg(long, default_value_t = 8120)]
    port: u16,
    /// While a page is open, test cross-Region decryption once a second. Creates the key
    /// `alias/meridian-console`.
    #[arg(long)]
    heartbeat: bool,
    #[command(flatten)]
    access: Target,
}

fn place(text: &str) -> Result<(Region, String), String> {
    let (region, url) = text.split_once('=').ok_or("write REGION=URL")?;
    let region = region
        .parse::<Region>()
        .map_err(|error| error.to_string())?;
    Ok((region, url.to_owned()))
}

/// Serves until SIGTERM or Ctrl-C.
pub async fn run(args: ConsoleArgs) -> Result<(), Failure> {
    let place = loopback(args.port);
    let listener = TcpListener::bind(place).await;
    let listener = listener.map_err(io_error("listen for", Path::new("the console")))?;
    let place = listener.local_addr().unwrap_or(place);
    let entropy: &mut dyn Entropy = &mut OsEntropy;
    let token = hex::encode(entropy.array::<16>());
    let console = Console {
        caller: caller(&args.regions).map_err(Failure::Console)?,
        deployment: Arc::new(Own(args.access.open()?, args.access)),
        token: Token::new(token.clone()),
        heartbeat: match args.heartbeat {
            true => Heartbeat::Beats,
            false => Heartbeat::None,
        },
    };
    say!("console: http://{place}/?token={token}");
    tokio::select! {
        served = serve(console, listener) => {
            Ok(served.map_err(io_error("serve", Path::new("the console")))?)
        }
        () = stop_requested() => Ok(()),
    }
}

fn caller(regions: &[(Region, String)]) -> Result<Caller, String> {
    let environment = AwsEnvironment::of_process();
    let first = regions.first().map_or("", |(_, url)| url);
    let mut caller =
        Caller::new(first, environment.clone(), Arc::new(now)).map_err(|e| explain(&e))?;
    for (region, url) in regions {
        let with = caller.with(region.clone(), url, &environment);
        caller = with.map_err(|error| explain(&error))?;
    }
    Ok(caller)
}

/// A deployment that applications rely on.
struct Own(Access, Target);

impl Deployment for Own {
    fn view(&self) -> Reply<'_, View> {
        Box::pin(async {
            let views = self.0.observe().await.map_err(refused)?;
            Ok(view(&self.0, &views))
        })
    }

    fn flags(&self) -> Vec<String> {
        let flags = self.1.flags().into_iter();
        Vec::from_iter(flags.map(|(flag, value)| format!("{flag}={}", value.display())))
    }

    fn perform(&self, words: Vec<String>) -> Reply<'_, String> {
        perform(RemoteTarget::Deployment(Box::new(self.0.clone())), words)
    }

    fn program(&self, words: &[String]) -> Result<Command, Refused> {
        let mut program =
            Command::new(own_program().map_err(|error| Refused(kms_os::error::explain(&error)))?);
        program.args(words).stdin(Stdio::null());
        for (flag, value) in self.1.flags() {
            program.arg(flag).arg(value);
        }
        program.env_remove(kms_admin::confirm::ASSUME_YES);
        Ok(program)
    }
}

fn refused(failure: impl Into<Failure>) -> Refused {
    Refused(failure.into().explain())
}

/// Regions in the order of the operators' folder; those that it does not know follow.
fn view(access: &Access, seen: &Observations) -> View {
    let views = &seen.views;
    let known = access
        .regions()
        .map(|(region, role)| region_view(region, role, access.nodes_of(region), seen));
    let mut regions: Vec<RegionView> = known.collect();
    for name in views.iter().filter_map(|view| view.region.parse().ok()) {
        if regions.iter().all(|region| region.name != name) {
            regions.push(region_view(&name, Role::Data, 0, seen));
        }
    }
    let leaders = views.iter().filter(|view| view.is_leader());
    let newest = leaders.max_by_key(|view| view.identity.sequence);
    View {
        regions,
        identity_home: newest
            .and_then(|view| view.identity.home.as_ref())
            .and_then(|home| home.parse().ok()),
        purpose: Purpose::Service,
        ..View::default()
    }
}

/// `count` is how many nodes there are to be heard.
fn region_view(name: &Region, role: Role, count: usize, seen: &Observations) -> RegionView {
    let health = seen.judge(name.as_str());
    let newest = seen.best_view(name.as_str());
    let outlook = Outlook::new(&seen.views);
    let members = newest.map(|view| view.members.iter().map(|member| member.node).collect());
    let numbers: Vec<u64> = members.unwrap_or_else(|| (1..).take(count).collect());
    let node = |number: &u64| {
        let view = seen
            .views_of(name.as_str())
            .find(|view| view.node == *number);
        Node {
            number: *number,
            process: view.map_or(Process::Unheard, |_| Process::Running),
            serves: health.serving.contains(number),
            disk_full: false,
            skew_ms: 0,
        }
    };
    RegionView {
        name: name.clone(),
        is_witness: role == Role::Witness,
        nodes: numbers.iter().map(node).collect(),
        revision: newest
            .filter(|view| view.is_leader())
            .and_then(|view| view.revision),
        leader: health.leader,
        availability: health.availability,
        alarms: health.alarms,
        peers: newest.map_or_else(Vec::new, |view| {
            view.peers.iter().filter_map(peer).collect()
        }),
        removal_proposer: (outlook.for_removal(name.as_str()).map(str::to_owned))
            .map_err(|it| it.to_string()),
        shared_obstacle: outlook
            .for_shared_change(name.as_str())
            .map(|it| it.to_string()),
        promotion_obstacle: outlook
            .for_promotion(name.as_str())
            .map(|it| it.to_string()),
    }
}
