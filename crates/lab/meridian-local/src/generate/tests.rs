use kms_os::{error::FileError, system::OsEntropy};
use std::collections::BTreeSet;

use super::*;

fn spec() -> ClusterSpec {
    ClusterSpec {
        regions: ["us-east-1", "eu-west-1"]
            .map(|r| r.parse().unwrap())
            .to_vec(),
        witness: Some("ap-southeast-2".parse().unwrap()),
        nodes: vec![3],
        port: None,
        gateway: None,
        services: Default::default(),
    }
}

fn created() -> (tempfile::TempDir, DataDir, Cluster) {
    let temp = tempfile::tempdir().unwrap();
    let dir = DataDir::new(&temp.path().join("cluster")).unwrap();
    let cluster = create(&dir, &spec(), &mut OsEntropy).unwrap();
    (temp, dir, cluster)
}

#[test]
fn new_cluster_has_distinct_ports_and_is_remembered() {
    let (_temp, dir, cluster) = created();
    let mut ports = BTreeSet::from([cluster.gateway]);
    ports.extend(cluster.regions.iter().filter_map(|r| r.gateway));
    ports.extend(cluster.nodes().flat_map(|(_, n)| [n.api, n.cluster]));
    assert_eq!(ports.len(), usize::from(spec().port_count()));
    assert_eq!(Cluster::open(&dir).unwrap(), cluster);
}

#[test]
fn regions_may_have_different_numbers_of_nodes() {
    let temp = tempfile::tempdir().unwrap();
    let dir = DataDir::new(&temp.path().join("cluster")).unwrap();
    let spec = ClusterSpec {
        nodes: vec![3, 1],
        ..spec()
    };
    let cluster = create(&dir, &spec, &mut OsEntropy).unwrap();
    let sizes: Vec<usize> = cluster.regions.iter().map(|r| r.nodes.len()).collect();
    assert_eq!(sizes, [3, 1, 1]);
}

#[test]
fn directory_with_other_content_is_left_alone() {
    let temp = tempfile::tempdir().unwrap();
    fs::write(temp.path().join("thesis.txt"), "text").unwrap();
    let dir = DataDir::new(temp.path()).unwrap();
    assert!(matches!(
        create(&dir, &spec(), &mut OsEntropy),
        Err(Error::Cluster(ClusterError::NotACluster(_)))
    ));
    assert_eq!(fs::read_dir(temp.path()).unwrap().count(), 1);
}

#[test]
fn speces_that_make_no_cluster_are_refused() {
    let temp = tempfile::tempdir().unwrap();
    let dir = DataDir::new(temp.path()).unwrap();
    let twice = ClusterSpec {
        witness: Some("us-east-1".parse().unwrap()),
        ..spec()
    };
    for spec in [
        ClusterSpec {
            regions: vec![],
            ..spec()
        },
        ClusterSpec {
            nodes: vec![3, 0],
            ..spec()
        },
        ClusterSpec {
            nodes: vec![3, 1, 1],
            ..spec()
        },
        twice,
    ] {
        assert!(matches!(
            create(&dir, &spec, &mut OsEntropy),
            Err(Error::Spec(_))
        ));
    }
}

#[test]
fn cluster_file_of_a_later_version_is_named_as_such() {
    let (_temp, dir, _) = created();
    fs::write(dir.cluster_file(), r#"{"version":9,"new":1}"#).unwrap();
    assert!(matches!(
        Cluster::load(&dir),
        Err(Error::File(FileError::UnknownVersion { found: 9, .. }))
    ));
}
