//! What is asked of a deployment once every fault has ended and everybody is equal.

use super::{Period, Run};
use crate::address::Address;
use crate::deployment::region_name;
use crate::draw::Draw;
use crate::host::Host;
use crate::invariants::{Violation, broken};
use crate::key_model::KeyModel;
use crate::linear::{self, Verdict};
use crate::opening::Opening;
use crate::running::{Progress, Running};
use crate::trace::Show;
use crate::workload;
use kms_engine::simulation::SimulatedNode;
use kms_ops::Call;
use kms_types::Timestamp;

/// How long a Region may take to serve a call when nothing is wrong (H2): an election, and the days
/// that its time may have to make up, if they passed a moment ago.
const SERVE_LIMIT_MS: u64 = 8_000;

impl Run {
    /// H2: every data Region serves a change, on every node.
    pub(super) fn serves_again(&mut self) -> Result<(), Violation> {
        let mut draw = Draw::new(self.options.seed, "end");
        let hosts: Vec<Address> = self.data_hosts().map(|host| host.address).collect();
        for at in hosts {
            let Some(order) = workload::create_order(at, &mut draw) else {
                continue;
            };
            let end_ms = self.deployment.world.now_ms() + SERVE_LIMIT_MS;
            // The first attempts may meet an election.
            while !self.serves(at, &order, end_ms)? {
                if self.deployment.world.now_ms() >= end_ms {
                    return broken(
                        "H2",
                        format!("{at} does not serve although nothing is wrong"),
                    );
                }
            }
        }
        Ok(())
    }

    /// One call, signed now.
    fn serves(&mut self, at: Address, order: &Call, end_ms: u64) -> Result<bool, Violation> {
        let dated = Timestamp::from_millis(self.deployment.world.calendar_ms());
        let Some(host) = self.deployment.hosts.get(&at) else {
            return Ok(false);
        };
        let order = order.clone();
        let mut call = Running::begin(host, |node: SimulatedNode| async move {
            node.call(&order, dated).await.is_ok()
        });
        loop {
            self.advance(Period::Quiet)?;
            match call.poll() {
                Progress::Answered(served) => return Ok(served),
                Progress::Open(open) if self.deployment.world.now_ms() < end_ms => call = open,
                Progress::Open(_) | Progress::Lost => return Ok(false),
            }
        }
    }

    fn data_hosts(&self) -> impl Iterator<Item = &Host> {
        let data_regions = self.options.shape.data_regions;
        let hosts = self.deployment.hosts.values();
        hosts.filter(move |host| host.address.region < data_regions)
    }

    /// C1, D4: every ciphertext that was ever returned opens in every Region where its key is
    /// enabled, and is refused for the right reason where it is not, or is destroyed.
    pub(super) fn open_everything(&mut self) -> Result<(), Violation> {
        let mut calls = self.begin_to_open();
        let mut failures = Vec::new();
        let end_ms = self.deployment.world.now_ms() + SERVE_LIMIT_MS;
        loop {
            let mut open = Vec::new();
            for call in calls {
                match call.poll() {
                    Progress::Answered(answer) => failures.extend(answer.err()),
                    Progress::Lost => failures.push("a node is gone".to_owned()),
                    Progress::Open(call) => open.push(call),
                }
            }
            if open.is_empty() {
                break;
            }
            if self.deployment.world.now_ms() > end_ms {
                return broken("H2", "decrypting does not end although nothing is wrong");
            }
            self.advance(Period::Quiet)?;
            calls = open;
        }
        match failures.first() {
            Some(first) => broken("C1, D4", format!("{} ciphertexts: {first}", failures.len())),
            None => Ok(()),
        }
    }

    /// Asks one node of each Region to open each ciphertext.
    fn begin_to_open(&mut self) -> Vec<Running<Result<(), String>>> {
        let mut draw = Draw::new(self.options.seed, "open");
        let dated = Timestamp::from_millis(self.deployment.world.calendar_ms());
        let mut calls = Vec::new();
        for region in 0..self.options.shape.data_regions {
            let Some(newest) = self.deployment.newest(region) else {
                continue;
            };
            // One node is enough: all have the same state by now.
            let Some(host) = self.deployment.of_region(region).find(|host| host.is_up()) else {
                continue;
            };
            for blob in &self.workload.blobs {
                let Some(expected) = Opening::expected(&newest.state, &blob.key) else {
                    continue;
                };
                let Some(order) = workload::open_order(blob, host.address, &mut draw) else {
                    continue;
                };
                match expected {
                    Opening::Opens => self.opened += 1,
                    Opening::Disabled | Opening::PendingDeletion | Opening::Denied => {
                        self.refused += 1;
                    }
                }
                let blob = blob.clone();
                calls.push(Running::begin(host, |node: SimulatedNode| async move {
                    let answer = node.call(&order, dated).await;
                    expected.judge(answer, &blob).map_err(|why| {
                        let made = region_name(blob.region);
                        let here = region_name(region);
                        format!("a ciphertext of {} from {made}, in {here}: {why}", blob.key)
                    })
                }));
            }
        }
        calls
    }

    /// B1, B4: every history is linearizable, key by key.
    pub(super) fn judge_histories(&mut self) -> Result<(), Violation> {
        for ((region, key), calls, outside) in self.workload.history.each() {
            self.histories.0 += 1;
            self.histories.1 += calls.len() as u64;
            match linear::judge(calls, KeyModel::fresh(outside)) {
                Verdict::Linearizable => {}
                Verdict::Undecided => self.undecided += 1,
                Verdict::Impossible => {
                    if self.options.show != Show::Nothing {
                        calls.iter().for_each(|call| println!("  {call:?}"));
                    }
                    let name = region_name(*region);
                    let count = calls.len();
                    return broken(
                        "B1",
                        format!(
                            "no order of effects explains the {count} answers about {key} in {name}"
                        ),
                    );
                }
            }
        }
        Ok(())
    }
}
