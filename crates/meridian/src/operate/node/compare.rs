//! `meridian node compare`: whether all nodes of a Region have the same state (invariant A3), as
//! after an upgrade. Reads the whole state of each.

use futures::future::join_all;
use kms_admin::{AdminClient, admin_messages as messages};
use kms_os::say;
use kms_types::NodeId;
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use crate::{failure::Failure, operate::node::RegionArgs};

/// States are compared at one log entry, and a Region writes at least one a second.
const PATIENCE: Duration = Duration::from_secs(20);
/// The state of each node at some entries.
type Seen = BTreeMap<NodeId, BTreeMap<u64, Vec<u8>>>;

/// Runs the command.
pub(super) async fn run(args: &RegionArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let mut leader = access.leader(args.region.as_ref()).await?;
    let status = leader.status(messages::StatusRequest::default()).await?;
    let connected = status.members.iter().map(async |member| {
        let client = access.operator().connect(&member.cluster).await;
        let client = client.map_err(|source| Failure::MemberNotCompared {
            node: member.node,
            source,
        })?;
        Ok((member.node, client))
    });
    let connected = join_all(connected).await.into_iter();
    let mut nodes: Vec<(NodeId, AdminClient)> = connected.collect::<Result<_, Failure>>()?;
    let until = Instant::now() + PATIENCE;
    let mut seen = Seen::new();
    loop {
        let asked = nodes.iter_mut().map(async |(node, client)| {
            let answer = client.state_hash(messages::StateHashRequest {}).await?;
            Ok((*node, answer))
        });
        for answer in join_all(asked).await {
            let (node, messages::StateHashReply { index, hash }) = answer.map_err(refused)?;
            seen.entry(node).or_default().insert(index, hash);
        }
        if let Some((index, hashes)) = common(&seen) {
            return judge(args, &status.region, index, &hashes);
        }
        if Instant::now() > until {
            return Err(Failure::NotCompared);
        }
    }
}

fn refused(error: kms_admin::AdminError) -> Failure {
    error.into()
}

/// An entry at which the state of every node is known.
fn common(seen: &Seen) -> Option<(u64, BTreeMap<NodeId, Vec<u8>>)> {
    let (_, first) = seen.first_key_value()?;
    first.keys().rev().find_map(|index| {
        let hashes = seen
            .iter()
            .map(|(node, states)| Some((*node, states.get(index)?.clone())));
        Some((*index, hashes.collect::<Option<_>>()?))
    })
}

fn judge(
    args: &RegionArgs,
    region: &str,
    index: u64,
    hashes: &BTreeMap<NodeId, Vec<u8>>,
) -> Result<(), Failure> {
    let different: BTreeSet<&Vec<u8>> = hashes.values().collect();
    let is_same = different.len() <= 1;
    let texts: BTreeMap<String, String> = hashes
        .iter()
        .map(|(node, hash)| (node.to_string(), hex::encode(hash)))
        .collect();
    let answer = json!({ "region": region, "index": index, "same": is_same, "hashes": texts });
    say::answer(args.json, &answer, || {
        for (node, hash) in &texts {
            say!("{region}/{node}  {hash} at log entry {index}");
        }
    });
    match is_same {
        true => Ok(()),
        false => Err(Failure::StatesDiffer(region.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_compared_at_one_entry() {
        fn seen(nodes: &[&[(u64, u8)]]) -> Seen {
            let states = nodes.iter().map(|states| {
                let states = states.iter();
                states.map(|(index, hash)| (*index, vec![*hash])).collect()
            });
            (1..).zip(states).collect()
        }
        assert_eq!(common(&seen(&[&[(7, 1)], &[(8, 2)]])), None);
        let (index, hashes) = common(&seen(&[&[(7, 1), (8, 2)], &[(8, 3), (9, 4)]])).unwrap();
        assert_eq!((index, hashes), (8, [(1, vec![2]), (2, vec![3])].into()));
    }
}
