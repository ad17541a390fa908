//! Backups of a node that was removed, and that an operator may have added again.

use kms_region::{Order, OrderedAction};
use kms_state::{
    DeploymentFact, DeploymentOrder, Level, SeenRole, SeenState, SignedOrder, TrustRoot,
};

use super::*;

/// A Region in which `returning` is removed and added, while `staying` remains a member.
struct TwoNodes {
    site: Site,
    authority: Authority,
    operator: Issued,
    staying: Arc<TlsIdentity>,
    returning: Arc<TlsIdentity>,
}

impl TwoNodes {
    fn new(level: Level) -> Self {
        let mut site = Site::new();
        let state = &site.log.state;
        site.log = Log::found(
            state.deployment().unwrap(),
            state.incarnation().unwrap(),
            level,
        );
        site.log.begin_leadership([1; 16]);
        let authority = Authority::generate(ISSUED_AT).unwrap();
        Self {
            site,
            operator: authority.issue_operator(ISSUED_AT).unwrap(),
            staying: node(&authority),
            returning: node(&authority),
            authority,
        }
    }

    fn remove(&mut self) {
        self.site
            .log
            .state
            .replace_nodes(&[self.returning.key()].into(), &[].into());
    }

    fn order(&self, signer: &Issued, node: &TlsIdentity) -> SignedOrder {
        let state = &self.site.log.state;
        let order = Order {
            deployment: state.deployment().unwrap(),
            region: region(),
            generation: 0,
            issued_at: ISSUED_AT,
            action: OrderedAction::ReadmitNode(state.readmission_to_sign(node.key()).unwrap()),
        };
        kms_admin::sign_as_authority(signer, &order).unwrap()
    }

    fn genuine_order(&self) -> SignedOrder {
        self.order(&self.operator, &self.returning)
    }

    fn add(&mut self, order: Option<SignedOrder>) {
        let key = self.returning.key();
        self.site.log.state.replace_nodes(&[].into(), &[key].into());
        if let Some(order) = order {
            self.site.log.run(Command::RaiseLevel { to: Level::NEWEST });
            self.site.log.run(Command::ReadmitNode { key, order });
        }
    }

    async fn back_up(&mut self) {
        write_chain(&mut self.site, Some(self.staying.clone())).await;
    }

    async fn is_its_backup_believed(&mut self) -> bool {
        write_chain(&mut self.site, Some(self.returning.clone())).await;
        histories(&self.site, &self.authority).await.len() == 1
    }
}

/// Tries all sequences of three removals. Each is backed up or not, and each return is signed by
/// the operator or only claimed, with the last order that the node has seen.
#[tokio::test]
async fn a_node_is_believed_exactly_if_it_was_readmitted_after_the_last_backed_up_removal() {
    let mut verdicts = BTreeSet::new();
    for level in [Level::SIGNED_BACKUPS, Level::NEWEST] {
        for choices in 0..64 {
            let mut region = TwoNodes::new(level);
            let mut expected = true;
            for round in 0..3 {
                let [is_backed_up, is_signed] =
                    [1, 2].map(|bit| (choices >> (2 * round)) & bit != 0);
                region.remove();
                if is_backed_up {
                    region.back_up().await;
                }
                region.add(is_signed.then(|| region.genuine_order()));
                expected = is_signed || expected && !is_backed_up;
            }
            let believed = region.is_its_backup_believed().await;
            assert_eq!(believed, expected, "level {level}, choices {choices:06b}");
            verdicts.insert(believed);
        }
    }
    assert_eq!(verdicts.len(), 2);
}

#[tokio::test]
async fn a_thief_cannot_make_or_borrow_a_readmission() {
    type Forgery = fn(&mut TwoNodes) -> SignedOrder;
    let forgeries: [(&str, Forgery); 7] = [
        ("a node's signature", |nodes| {
            let signer = nodes.authority.issue_node(&region(), 2, ISSUED_AT).unwrap();
            nodes.order(&signer, &nodes.returning)
        }),
        ("another authority", |nodes| {
            let signer = Authority::generate(ISSUED_AT)
                .unwrap()
                .issue_operator(ISSUED_AT);
            nodes.order(&signer.unwrap(), &nodes.returning)
        }),
        ("another node's order", |nodes| {
            nodes.order(&nodes.operator, &nodes.staying)
        }),
        ("an altered order", |nodes| SignedOrder {
            order: nodes.genuine_order().order,
            ..nodes.order(&nodes.operator, &nodes.staying)
        }),
        ("a revoked operator who backdates it", |nodes| {
            let key = kms_admin::operator_of(nodes.operator.certificate_pem.as_bytes()).unwrap();
            let revoked = [(key, ISSUED_AT.plus_millis(1))].into();
            nodes.site.log.state.apply_deployment_orders(&[], &revoked);
            nodes.genuine_order()
        }),
        ("a retired authority that backdates it", |nodes| {
            let retired = Authority::generate(ISSUED_AT).unwrap();
            let signed = nodes.order(
                &retired.issue_operator(ISSUED_AT).unwrap(),
                &nodes.returning,
            );
            let root = TrustRoot {
                version: 1,
                kit: VerifyingKey([1; 32]),
                recipient: recovery_key().public().clone(),
                replaced_recipients: [].into(),
                authorities: Vec::new(),
                retired: vec![(retired.certificate_pem().into(), ISSUED_AT.plus_millis(1))],
            };
            let retirement = DeploymentOrder {
                fact: DeploymentFact::Trust(Box::new(root)),
                issued_at: ISSUED_AT,
                signed: signed.clone(),
            };
            nodes
                .site
                .log
                .state
                .apply_deployment_orders(&[retirement], &[].into());
            signed
        }),
        ("an order from before a recovery", |nodes| {
            let seen = SeenState {
                incarnation: Incarnation::from_random([9; 16]),
                log_index: 1,
                leaderships: Vec::new(),
                nodes: [].into(),
                role: SeenRole::Origin,
            };
            nodes.site.log.state.record_seen_state(&seen, &[]);
            let mut order = Order::decode(&nodes.genuine_order().order).unwrap();
            if let OrderedAction::ReadmitNode(readmission) = &mut order.action {
                readmission.incarnation = seen.incarnation;
            }
            kms_admin::sign_as_authority(&nodes.operator, &order).unwrap()
        }),
    ];
    for (name, forge) in forgeries {
        let mut nodes = TwoNodes::new(Level::NEWEST);
        nodes.remove();
        let order = forge(&mut nodes);
        nodes.back_up().await;
        nodes.add(Some(order));
        assert!(!nodes.is_its_backup_believed().await, "{name}");
    }
}
