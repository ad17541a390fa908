//! IAM changes, sent to every Region that takes itself for the home.
//!
//! Change `n` creates user `n` with access key `n`, and deletes an earlier access key. Users are
//! never deleted, so they show which changes a Region has.

use super::IdentityCoverage;
use super::checker::Checker;
use crate::deployment::Deployment;
use crate::draw::Draw;
use crate::invariants::Violation;
use crate::running::{Progress, Running};
use crate::workload::requests::OWNER;
use kms_engine::simulation::SimulatedNode;
use kms_state::iam::{AccessKey, AccessKeyOwner, AccessKeyStatus, User};
use kms_state::{Command, IdentityChange, IdentityKey, IdentityRecord, IdentitySafety, Outcome};
use kms_types::{Epoch, Timestamp};

const PAUSE_MS: (u64, u64) = (20, 200);

pub(super) struct Workload {
    pub(super) is_running: bool,
    draw: Draw,
    next_ms: u64,
    requests: Vec<(u64, Running<Option<Acknowledgement>>)>,
}

struct Acknowledgement {
    epoch: Epoch,
    is_safe: bool,
}

impl Workload {
    pub(super) fn new(draw: Draw) -> Self {
        Self {
            is_running: false,
            draw,
            next_ms: 0,
            requests: Vec::new(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn advance(
        &mut self,
        deployment: &Deployment,
        checker: &mut Checker,
    ) -> Result<(), Violation> {
        for (number, request) in std::mem::take(&mut self.requests) {
            match request.poll() {
                Progress::Answered(Some(it)) if it.is_safe => {
                    checker.note_safe(number, it.epoch)?
                }
                Progress::Answered(Some(_)) => {
                    checker.count(IdentityCoverage::ChangeUnconfirmed, 1)
                }
                Progress::Answered(None) | Progress::Lost => {}
                Progress::Open(open) => self.requests.push((number, open)),
            }
        }
        let now_ms = deployment.world.now_ms();
        if self.is_running && now_ms >= self.next_ms {
            self.next_ms = now_ms + self.draw.between(PAUSE_MS.0, PAUSE_MS.1);
            self.send(deployment, checker);
        }
        Ok(())
    }

    fn send(&mut self, deployment: &Deployment, checker: &mut Checker) {
        for region in 0..deployment.shape.data_regions {
            let hosts = deployment.of_region(region);
            let homes =
                hosts.filter(|it| it.applied().is_some_and(|it| it.state.is_identity_home()));
            let Some(host) = self.draw.pick(&Vec::from_iter(homes)).copied() else {
                continue;
            };
            let revoked = self.draw.pick(&checker.access_keys_of(region)).copied();
            let number = checker.note_change(revoked);
            let change = IdentityChange {
                guards: Vec::new(),
                puts: records(number),
                deletes: Vec::from_iter(
                    revoked.map(|it| IdentityKey::AccessKey(access_key_id(it))),
                ),
            };
            let request = Running::begin(host, move |node| make_change(node, change));
            self.requests.push((number, request));
        }
    }
}

/// Returns the user and the access key that change `number` creates.
pub(super) fn records(number: u64) -> Vec<IdentityRecord> {
    let Ok(account) = OWNER.parse() else {
        return Vec::new();
    };
    let user = User {
        account,
        path: "/".to_owned(),
        name: number.to_string(),
        id: format!("AIDA{number}"),
        created_at: Timestamp::default(),
        inline_policies: [].into(),
        attached_policies: [].into(),
        boundary: None,
        tags: [].into(),
        groups: [].into(),
        access_keys: [].into(),
    };
    let access_key = AccessKey {
        id: access_key_id(number),
        account,
        owner: AccessKeyOwner::User(user.id.clone()),
        sealed_secret: Vec::new(),
        status: AccessKeyStatus::Active,
        created_at: Timestamp::default(),
    };
    vec![
        IdentityRecord::User(user),
        IdentityRecord::AccessKey(access_key),
    ]
}

fn access_key_id(number: u64) -> String {
    number.to_string()
}

/// Does what a node does for an IAM request once it is authorized.
async fn make_change(node: SimulatedNode, change: IdentityChange) -> Option<Acknowledgement> {
    let group = &node.group;
    if !group.takes_part().await {
        return None;
    }
    let view = group.read_view().await.ok()?;
    let (_, epoch) = view.state.identity_home()?;
    let proposal = group.own_proposal(Command::ChangeIdentity(Box::new(change)));
    if group.propose(proposal).await.ok()? != Outcome::Applied {
        return None;
    }
    Some(Acknowledgement {
        is_safe: group.confirm_identity_change(epoch).await == IdentitySafety::Safe,
        epoch: epoch.clone(),
    })
}
