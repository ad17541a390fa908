//! Carries out the steps of a drill, one file per kind. A step that cannot be done, or not in time,
//! is an error, and ends the experiment; what the drill promises beyond that is a check.

mod application;
mod calling;
mod checking;
mod clock_jump;
mod disks;
mod failover;
mod faults;
mod final_checks;
mod key_stop;
mod links;
mod processes;
mod promotion;
mod rebuilding;
mod recovery;
mod replacement;
mod revocation;
mod rotation;
mod runbook;
mod storm;
mod succession;
mod theft;
mod waiting;

use meridian_local::node_fault::NodeFault;
use std::time::Duration;

use crate::{
    context::Context,
    definition::{Condition, Step, WaitUntil},
    error::Error,
};

pub(crate) use runbook::search_path;

impl Context<'_> {
    /// Does what `step` says.
    pub async fn carry_out(&mut self, step: &Step) -> Result<(), Error> {
        // These fail if the drill has missed a command's promotion.
        if matches!(
            step,
            Step::UpdatePrimary(_)
                | Step::BeginRotations(_)
                | Step::Rotate(_)
                | Step::WaitUntil(WaitUntil {
                    condition: Condition::SteppedDown | Condition::RotationsComplete,
                    ..
                })
        ) {
            self.follow_primaries(Duration::MAX).await?;
        }
        if !matches!(step, Step::Hold(_)) {
            self.settle_services().await?;
        }
        match step {
            Step::Hold(time) => {
                self.hold(time.duration().mul_f64(self.pace)).await;
                if self.pace < 1.0 {
                    self.findings.shortened_holds.push(self.observer.now_ms());
                }
                Ok(())
            }
            Step::Kill(aim) => self.kill(aim).await,
            Step::Stop(aim) => self.stop_nodes(aim).await,
            Step::Pause(aim) => self.pause(aim).await,
            Step::Resume(aim) => self.resume(aim).await,
            Step::Start(aim) => self.start(aim).await,
            Step::Restart(aim) => self.restart(aim).await,
            Step::TransferLeader(place) => self.transfer_leader(place).await,
            Step::Partition(links) => self.partition(links).await,
            Step::Isolate(aim) => self.isolate(aim).await,
            Step::Delay(delay) => self.delay(delay).await,
            Step::Loss(loss) => self.loss(loss).await,
            Step::Rate(rate) => self.rate(rate).await,
            Step::SlowReplication(slow) => self.slow_replication(slow).await,
            Step::Latency(latencies) => self.latency(latencies).await,
            Step::DiskFull(aim) => self.node_fault(aim, NodeFault::DiskFull).await,
            Step::DiskHang(aim) => self.node_fault(aim, NodeFault::DiskHang).await,
            Step::DiskSlow(slow) => {
                let delay_ms = slow.by.as_ms();
                self.node_fault(&slow.of, NodeFault::DiskSlow { delay_ms })
                    .await
            }
            Step::DiskFree(aim) => self.disk_free(aim).await,
            Step::FailCalls(it) => {
                self.call_fault(&it.regions, it.seed, |regions| it.to_fault(regions))
                    .await
            }
            Step::EventualConsistency(it) => {
                self.call_fault(&it.regions, None, |regions| it.to_fault(regions))
                    .await
            }
            Step::HealStep(number) => self.heal_step(*number).await,
            Step::Run(run) => self.run_command(run).await,
            Step::RestartApp(restart) => self.restart_app(restart).await,
            Step::Skew(skew) => {
                let skew_ms = skew.by.0.ms;
                self.node_fault(&skew.of, NodeFault::Skew { skew_ms }).await
            }
            Step::JumpClocks(jump) => self.jump_clocks(jump).await,
            Step::Probe(probe) => self.probe(probe).await,
            Step::Heal(places) => self.heal(places).await,
            Step::Promote(promote) => self.promote(promote).await,
            Step::UpdatePrimary(update) => self.update_primary(update).await,
            Step::BeginRotations(begin) => self.begin_rotations(begin).await,
            Step::Rotate(rotate) => self.rotate(rotate).await,
            Step::RotateUnderFaults(rotate) => self.rotate_under_faults(rotate).await,
            Step::TryChange(attempt) => self.try_change(attempt).await,
            Step::WaitUntil(wait) => self.wait_until(wait).await,
            Step::Check(name) => self.check(name).await,
            Step::AdvanceClock(span) => self.advance_clock(span.0).await,
            Step::ReplaceNode(aim) => self.replace_node(aim, false).await,
            Step::StealNode(aim) => self.replace_node(aim, true).await,
            Step::Snapshot(place) => self.snapshot(place).await,
            Step::Restore(place) => self.restore(place).await,
            Step::Evict(evict) => self.evict(evict).await,
            Step::Rebuild(rebuild) => self.rebuild(rebuild).await,
            Step::LoseAndRestore(lose) => self.lose_and_restore(lose).await,
            Step::StopKey(stop) => self.stop_key(stop).await,
            Step::RevokeAccess(revoke) => self.revoke_access(revoke).await,
            Step::Replicate(replicate) => self.replicate(replicate).await,
        }
    }
}
