//! Tests of the planner and of the states that its plans lead to, without files or nodes.

mod cases;
mod generated;
mod model;
mod restore;
mod world;

use kms_procedures::kit::Kit;
use kms_region::{Order, OrderAuthority};
use kms_rootkey::RootKeys;
use kms_state::{OperatorKey, SignedOrder, TrustRoot};
use kms_types::Region;
use rand::{SeedableRng, rngs::StdRng};
use std::collections::BTreeSet;

use crate::{
    RecoveryError,
    candidate::Candidate,
    plan::Plan,
    request::{LostRegion, RecoveryRequest},
    survey::Survey,
};
use world::{Dice, Site};

/// Accepts every order.
#[derive(Debug)]
struct AnyOperator;

impl OrderAuthority for AnyOperator {
    fn read(&self, signed: &SignedOrder, _: Option<&TrustRoot>) -> Option<Order> {
        Order::decode(&signed.order)
    }

    fn signer(&self, _: &SignedOrder) -> Option<OperatorKey> {
        Some(OperatorKey([0; 32]))
    }
}

struct Operator(Kit);

impl Operator {
    fn new() -> Self {
        let deployment = Some(world::deployment());
        Self(Kit {
            deployment,
            ..Kit::generate(&[]).unwrap()
        })
    }

    fn plan(
        &self,
        request: &RecoveryRequest,
        candidates: Vec<Candidate>,
    ) -> Result<Plan, RecoveryError> {
        let survey = Survey {
            candidates,
            ..Survey::default()
        };
        Plan::new(request, &self.0, &AnyOperator, survey)
    }
}

fn dice(seed: u64) -> Dice {
    Dice(StdRng::seed_from_u64(seed))
}

fn candidates(sites: &[Site]) -> Vec<Candidate> {
    sites.iter().map(Site::candidate).collect()
}

fn lose(sites: &[Site]) -> RecoveryRequest {
    let lost = sites.iter().map(|it| LostRegion {
        region: it.region().clone(),
        hosts: Vec::new(),
    });
    RecoveryRequest {
        lost: lost.collect(),
        ..RecoveryRequest::default()
    }
}

/// Returns the items of a Region's findings of one kind that mention `text`.
fn findings(plan: &Plan, region: &Region, kind: &str, text: &str) -> BTreeSet<String> {
    let lost = plan.lost.iter().find(|it| it.region == *region).unwrap();
    let all = lost.findings.0.iter().filter(|it| it.detail.contains(text));
    all.filter(|it| serde_json::json!(it.kind) == kind)
        .map(|it| it.item.clone())
        .collect()
}

/// Builds and starts all Regions. Each still has the model of its source.
fn execute(mut plan: Plan, sources: &[Site], is_old_release: bool, dice: &mut Dice) -> Vec<Site> {
    if is_old_release {
        plan.level = 6.into();
    }
    let voters: Vec<_> = sources.iter().map(|_| dice.voter()).collect();
    let directory = plan.new_directory(&voters).unwrap();
    let rebuild = plan.rebuild(&directory, &AnyOperator);
    let root_keys = RootKeys::one(world::root_key());
    let sites = sources.iter().map(|source| {
        let built = rebuild
            .region(source.region(), Some(&root_keys), dice.clock())
            .unwrap();
        let mut site = Site {
            state: built.state,
            index: built.index,
            ..source.clone()
        };
        site.start(dice);
        site
    });
    sites.collect()
}
