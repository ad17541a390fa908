//! Passes operators' commands to the protocol machine, and publishes its status.

use kms_region::{Attachments, Input, Message};
use kms_state::Command;
use tokio::time::Instant;

use super::{
    super::{handle::DriverCommand, peer_status::Peers},
    PUBLISH_INTERVAL, Session,
};

impl Session {
    pub(super) fn command(&mut self, command: DriverCommand) {
        if let Some((order, action)) = command.order() {
            let state = self.view().state;
            if let Err(error) = self.notary.take_order(&state, &order, &action) {
                return command.refuse(error.into());
            }
        }
        match command {
            #[cfg(feature = "simulation")]
            DriverCommand::Lie { to, message } => {
                let view = self.view();
                let signing = self.signing.of(&view.state);
                let attached = self.notary.attach(&view.state, &signing, &message);
                let attached =
                    crate::region_driver::lie::vouch(attached, &view.state, &signing, &message);
                self.outbox.send(&view, &to, &message, &attached);
            }
            DriverCommand::StorePositions => {
                let command = self.with_proofs(Command::nothing());
                if command != Command::nothing() {
                    let proposal = self.proposal(command);
                    let own = self.own.clone();
                    self.tasks
                        .spawn(async move { own.propose(proposal).await.and(None) });
                }
            }
            DriverCommand::AskHoldings { region, reply } => {
                let view = self.view();
                let nothing = Attachments::default();
                self.outbox
                    .send(&view, &region, &Message::AskHoldings, &nothing);
                // Those who asked in vain have gone.
                self.holdings_replies
                    .retain(|(_, reply)| !reply.is_closed());
                self.holdings_replies.push((region, reply));
            }
            DriverCommand::Promote {
                scope,
                force,
                options,
                reply,
                ..
            } => {
                let request = self.next_request();
                self.replies.insert(request, reply);
                self.feed(Input::Promote {
                    scope,
                    force,
                    options,
                    request,
                });
            }
            DriverCommand::Evict {
                region,
                scope,
                reply,
                ..
            } => {
                let request = self.next_request();
                self.replies.insert(request, reply);
                self.feed(Input::Evict {
                    region,
                    scope,
                    request,
                });
            }
            DriverCommand::ChangeDirectory {
                change,
                force,
                losses,
                reply,
                ..
            } => {
                let request = self.next_request();
                self.directory_replies.insert(request, reply);
                self.feed(Input::ChangeDirectory {
                    change,
                    force,
                    losses,
                    request,
                });
            }
        }
    }

    pub(super) fn next_request(&mut self) -> u64 {
        self.last_request += 1;
        self.last_request
    }

    pub(super) fn publish_status(&mut self) {
        let now = Instant::now();
        self.is_unpublished = now < self.publish_at;
        if self.is_unpublished {
            return;
        }
        self.publish_at = now + PUBLISH_INTERVAL;
        let status = self.machine.status();
        self.rotations.follow(&self.machine, &status, self.now());
        self.publish.send_replace(Peers::new(
            &status,
            &self.rotations,
            &self.levels,
            &self.alarms,
            &self.refusals,
            &self.counters,
            (self.started, self.started_at),
        ));
    }
}
