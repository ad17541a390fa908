use kms_admin::node_file::Role;
use kms_types::{DeploymentId, Incarnation};
use meridian_local::layout::{NodePlan, RegionPlan, VERSION};

use super::*;
use crate::built_in;

const NAMES: [&str; 3] = ["us-east-1", "eu-west-1", "ap-southeast-2"];
const DESTRUCTIVE: [&str; 5] = [
    "node-replace",
    "stolen-node",
    "restore",
    "backup-restore",
    "majority-lost",
];

fn cluster(roles: &[Role], nodes: u64) -> Cluster {
    let node = |id| NodePlan {
        id,
        host: std::net::Ipv4Addr::LOCALHOST.into(),
        api: 0,
        cluster: 0,
    };
    let region = |(name, role): (&&str, &Role)| RegionPlan {
        name: name.parse().unwrap(),
        role: *role,
        incarnation: Incarnation::from_random([0; 16]),
        verifying_key: String::new(),
        came: Default::default(),
        gateway: None,
        nodes: (1..=nodes).map(node).collect(),
    };
    Cluster {
        version: VERSION,
        deployment: DeploymentId::from_random([0; 16]),
        gateway: 0,
        serving: Default::default(),
        regions: NAMES.iter().zip(roles).map(region).collect(),
    }
}

fn of_steps(steps: &str, nodes: u64) -> Result<Vec<String>, SetupError> {
    let text = format!("version = 1\nname = 'x'\ndescription = ''\nsteps = [{steps}]");
    let definition = Definition::parse(&text).unwrap();
    changes(&definition, &cluster(&[Role::Data; 3], nodes), 1)
}

#[test]
fn a_built_in_drill_is_refused_exactly_on_the_clusters_that_it_does_not_fit() {
    use Role::{Data, Witness};
    let two_regions = [
        "region-loss",
        "rolling-restart",
        "region-return",
        "partition",
        "split-promotion",
        "key-stop",
    ];
    let cases: [(&[Role], u64, &[&str]); 5] = [
        (&[Data; 3], 3, &["unsafe-promotion"]),
        (&[Data; 3], 2, &["leader-loss", "unsafe-promotion"]),
        (&[Data; 3], 1, &["leader-loss", "unsafe-promotion"]),
        (
            &[Data, Data, Witness],
            3,
            &["rolling-restart", "unsafe-promotion"],
        ),
        (&[Data; 2], 3, &two_regions),
    ];
    for (roles, nodes, unfit) in cases {
        for drill in built_in::ALL {
            let definition = Definition::parse(drill.text).unwrap();
            let result = changes(&definition, &cluster(roles, nodes), 1);
            assert_eq!(
                result.is_err(),
                unfit.contains(&drill.name) || DESTRUCTIVE.contains(&drill.name),
                "{} on {roles:?} of {nodes}: {result:?}",
                drill.name
            );
        }
    }
}

#[test]
fn a_loss_announces_its_keys_its_victim_and_the_promotion() {
    let definition = built_in::find("region-loss").unwrap();
    let changes = changes(&definition, &cluster(&[Role::Data; 3], 1), 2).unwrap();
    let beginnings = [
        "Creates 16 keys",
        "Kills every node of us-east-1.",
        "Promotes eu-west-1. This moves your primaries there from us-east-1",
        "Afterwards it heals its faults, moves your primaries",
    ];
    assert_eq!(changes.len(), beginnings.len(), "{changes:?}");
    for (change, beginning) in changes.iter().zip(beginnings) {
        assert!(change.starts_with(beginning), "{change}");
    }
}

#[test]
fn a_repeated_change_is_listed_once_and_no_failback_is_promised_without_a_promotion() {
    let changes = of_steps(
        "{ restart = 'eu-west-1/2' }, { restart = 'eu-west-1/2' }",
        3,
    )
    .unwrap();
    assert_eq!(changes.len(), 3);
    assert_eq!(changes[1], "Restarts node 2 of eu-west-1.");
    assert!(!changes[2].contains("primaries"));
}

#[test]
fn a_missing_node_and_a_step_that_cannot_be_undone_are_refused() {
    let link = "{ partition = { between = ['us-east-1', 'eu-west-1/2'] } }";
    assert!(of_steps(link, 2).is_ok());
    let missing = of_steps(link, 1);
    assert!(matches!(missing, Err(SetupError::UnknownNode { .. })));
    let advance = of_steps("{ advance-clock = '400d' }", 3);
    assert!(matches!(advance, Err(SetupError::NeedsOwnCluster { .. })));
}

#[test]
fn two_nodes_can_hand_leadership_over() {
    let steps = "{ transfer-leader = 'us-east-1' },
        { wait-until = { condition = 'new-leader', in = 'us-east-1', within = '1s' } }";
    assert!(of_steps(steps, 2).is_ok() && of_steps(steps, 1).is_err());
}
