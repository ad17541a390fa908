//! One Region in the model of stops: the real state and exchange, with stand-ins for signatures.

use kms_region::{
    Order, OrderAuthority, OrderedAction, deployment_orders,
    stop::{StopExchange, StopPoll, StopReply, verify_orders},
};
use kms_state::{
    Command, Directory, KeyAccess, LeadershipId, Level, OperatorKey, Origin, Outcome, Proposal,
    RegionClock, RegionRole, Restriction, RestrictionKind, RestrictionStage, SignedOrder, State,
    Voter,
};
use kms_types::{DeploymentId, ProposalId, Region, Timestamp};
use std::hash::{Hash, Hasher};

use crate::{
    names::{first_incarnation, key_id, region, signing_key},
    seeded::Bent,
};

pub(super) const AUTHORITY_SIGNATURE: &[u8] = b"authority";
const OPERATOR_SIGNATURE: &[u8] = b"operator";

/// A Region and its leader.
#[derive(Debug, Clone)]
pub struct StopSite {
    /// The Region.
    pub region: Region,
    /// Its applied state.
    pub state: State,
    /// Its leader's exchange.
    pub exchange: StopExchange,
    index: u64,
}

#[derive(Debug)]
struct Operators;

/// Returns a restriction of the model's key.
pub fn restriction(number: u64, kind: RestrictionKind) -> Restriction {
    Restriction {
        key: key_id(),
        number,
        nonce: 0,
        kind,
    }
}

/// Returns an operator's order.
pub fn signed_order(restriction: Restriction, stage: RestrictionStage) -> SignedOrder {
    signed_by(
        0,
        &order_at(0, OrderedAction::Restrict { restriction, stage }),
    )
}

pub(super) fn order_at(time_ms: u64, action: OrderedAction) -> Order {
    Order {
        deployment: deployment(),
        region: region("a"),
        generation: 1,
        issued_at: Timestamp::from_millis(time_ms),
        action,
    }
}

pub(super) fn signed_by(operator: u8, order: &Order) -> SignedOrder {
    SignedOrder {
        order: order.encode(),
        certificate: vec![operator],
        signature: OPERATOR_SIGNATURE.to_vec(),
    }
}

impl StopSite {
    /// Founds three Regions.
    pub fn deployment(level: Level) -> [Self; 3] {
        let regions = ["a", "b", "c"].map(region);
        let voters = regions.clone().map(|region| {
            let voter = Voter {
                incarnation: first_incarnation(&region),
                verifying_key: signing_key(&region).verifying(),
                role: RegionRole::Data,
            };
            (region, voter)
        });
        regions.map(|region| {
            let mut site = Self {
                region: region.clone(),
                state: State::new(),
                exchange: StopExchange::new(LeadershipId::default()),
                index: 0,
            };
            site.state.follow(&Bent);
            site.apply(Command::Bootstrap {
                deployment: deployment(),
                incarnation: first_incarnation(&region),
                region,
                directory: Directory::first(voters.clone().into()),
                domain_keys: Vec::new(),
                clock: RegionClock::Real,
                level,
                identity_key: None,
            });
            site
        })
    }

    /// Commits and applies a command.
    pub fn apply(&mut self, command: Command) {
        self.index += 1;
        let proposal = Proposal {
            id: ProposalId::from_random(u128::from(self.index).to_be_bytes()),
            origin: Origin::Service { node: 1 },
            expect: None,
            command,
        };
        assert_eq!(self.state.apply(self.index, &proposal), Outcome::Applied);
        self.exchange.observe(&self.state);
    }

    /// Applies an order if it is valid.
    pub fn submit(&mut self, order: SignedOrder) {
        if deployment_orders::claimed_fact(&order).is_some() {
            let orders = deployment_orders::verify(&self.state, &Operators, &[order]).orders;
            return self.apply(Command::ApplyDeploymentOrders {
                orders,
                revoked: Default::default(),
            });
        }
        let orders = verify_orders(&self.state, &Operators, vec![order]);
        let orders = orders.into_iter().flatten().collect();
        self.apply(Command::ApplyStopOrders { orders });
    }

    /// Replies to a poll.
    pub fn reply(&mut self, from: &Region, poll: &StopPoll) -> StopReply {
        poll.reply(&self.state, self.exchange.on_poll(from, poll))
    }

    /// Receives a reply.
    pub fn receive(&mut self, from: &Region, reply: StopReply, now_ms: u64) {
        self.exchange
            .on_reply(&self.state, &Operators, from, reply, now_ms);
    }

    /// Commits the exchange's next command. Returns `false` if there is none.
    pub fn commit(&mut self) -> bool {
        let command = self.exchange.command(&self.state);
        command.map(|command| self.apply(command)).is_some()
    }

    /// Replaces the first leader.
    pub fn change_leader(&mut self) {
        self.exchange = StopExchange::new(LeadershipId([1; 16]));
        self.exchange.observe(&self.state);
    }

    /// Returns whether a request could use the key now.
    pub fn access(&self, now_ms: u64) -> KeyAccess {
        let start_ms = self.exchange.lease_start_ms(&self.state, now_ms);
        let view = self
            .state
            .clone()
            .with_lease_age(start_ms.map(|start_ms| now_ms - start_ms));
        view.key_access(key_id())
    }
}

/// Ignores log indexes and proposal ids, which do not affect behavior.
impl Hash for StopSite {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        for (sequence, order) in self.state.stop_orders_after(0) {
            (sequence, order.restriction, order.stage).hash(hasher);
        }
        for (sequence, order) in self.state.deployment_orders() {
            (sequence, &order.signed.order).hash(hasher);
        }
        self.state.lifted_bounds().count().hash(hasher);
        format!("{:?}", self.exchange).hash(hasher);
    }
}

impl OrderAuthority for Operators {
    fn read(&self, signed: &SignedOrder, _: Option<&kms_state::TrustRoot>) -> Option<Order> {
        Order::decode(&signed.order).filter(|_| signed.signature == OPERATOR_SIGNATURE)
    }

    fn signer(&self, signed: &SignedOrder) -> Option<OperatorKey> {
        Some(OperatorKey([*signed.certificate.first()?; 32]))
    }

    /// The first trust root retires the model's authority.
    fn is_signed_by_authority(
        &self,
        signed: &SignedOrder,
        root: Option<&kms_state::TrustRoot>,
    ) -> bool {
        root.is_none() && signed.signature == AUTHORITY_SIGNATURE
    }
}

fn deployment() -> DeploymentId {
    DeploymentId::from_random([1; 16])
}
