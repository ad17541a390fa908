//! `meridian local down`.

use clap::Args;
use futures::future::join_all;
use kms_admin::{
    confirm::{ConfirmArgs, Cost},
    operator::Operator,
};
use kms_os::say;

use serde_json::json;
use std::time::{Duration, Instant};

use crate::{
    commands::{flags::DirArgs, serving},
    control,
    error::{ClusterError, Error},
    generate::wipe,
    layout::{Cluster, DataDir},
    operator::LocalOperator,
    process::end_leftover,
    protocol::Request,
    running::is_supervised,
};

/// Longer than the supervisor waits for its nodes.
const DOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// Flags of `local down`.
#[derive(Debug, Args)]
pub struct DownArgs {
    #[command(flatten)]
    dir: DirArgs,
    /// Delete the cluster's data, keys and certificates as well.
    #[arg(long)]
    wipe: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Stops the cluster and waits until nothing runs; with `--wipe` it is deleted. Not running is no
/// error.
pub(super) async fn down(args: &DownArgs) -> Result<(), Error> {
    let dir = if args.wipe {
        args.dir.dir_to_destroy()?
    } else {
        args.dir.data_dir()?
    };
    let cluster = Cluster::open(&dir)?;
    if args.wipe {
        // While its nodes can still say what they hold.
        let cost = || cost_of_wipe(&dir, &cluster);
        args.confirm.of_current_or_assumed(cost).await?;
    }
    // After the prompt, during which the cluster may have been started.
    let was_running = is_supervised(&dir);
    if was_running {
        control::request(&dir, &Request::Down).await?;
        ended(&dir).await?;
    }
    // Also where no supervisor ran: one that was killed may have left frozen nodes behind.
    cluster
        .nodes()
        .for_each(|(key, _)| end_leftover(&dir, &key));
    // Only now, when no node is left that could write into what is deleted.
    if args.wipe {
        wipe(&dir, &cluster)?;
    }
    if args.json {
        say!(
            "{}",
            json!({ "was_running": was_running, "wiped": args.wipe })
        );
    } else {
        let stopped = if was_running {
            "stopped"
        } else {
            "was not running"
        };
        let wiped = if args.wipe { "; wiped" } else { "" };
        say!("the cluster in `{}` {stopped}{wiped}", dir.root().display());
        // Otherwise real work would fail, or end up under the keys of the next cluster.
        if !serving::hosts_lines(&cluster).is_empty() {
            say!(
                "if /etc/hosts points AWS's host names at it, remove those entries: sudo sed -i \
                 '/# meridian local$/d' /etc/hosts"
            );
        }
    }
    Ok(())
}

/// The keys that go with a cluster, as far as its Regions say.
async fn cost_of_wipe(dir: &DataDir, cluster: &Cluster) -> Result<Cost, Error> {
    let operator = Operator::of_cluster(dir)?;
    let asked = cluster.data_regions().map(async |region| {
        let nodes = region.nodes.iter().map(|node| node.cluster().to_string());
        let views = join_all(nodes.map(async |node| operator.status(&node).await)).await;
        let keys = views.into_iter().flatten().map(|view| view.keys).max();
        match keys {
            Some(0) => None,
            Some(1) => Some(format!("`{}` has 1 key", region.name)),
            Some(keys) => Some(format!("`{}` has {keys} keys", region.name)),
            None => Some(format!(
                "`{}` does not respond, and may have keys",
                region.name
            )),
        }
    });
    let losses = join_all(asked).await.into_iter().flatten().collect();
    Ok(Cost {
        losses,
        name: dir.name(),
    })
}

async fn ended(dir: &DataDir) -> Result<(), Error> {
    let until = Instant::now() + DOWN_TIMEOUT;
    while is_supervised(dir) {
        if Instant::now() > until {
            return Err(ClusterError::SupervisorStays.into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}
