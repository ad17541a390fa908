//! What the supervisor of a local cluster writes for its nodes, and what a node reads, are defined
//! in two crates that do not know each other. Here they meet.

use kms_os::system::OsEntropy;
use meridian_local::{
    disturbance::Disturbance, generate, layout::DataDir, node_config, spec::ClusterSpec,
};
use std::fs;

#[test]
fn every_node_file_is_a_configuration_that_the_server_accepts() {
    let temp = tempfile::tempdir().unwrap();
    let dir = DataDir::new(&temp.path().join("cluster")).unwrap();
    let spec = ClusterSpec {
        regions: ["us-east-1", "eu-west-1"]
            .map(|r| r.parse().unwrap())
            .to_vec(),
        witness: Some("ap-southeast-2".parse().unwrap()),
        ..ClusterSpec::default()
    };
    let cluster = generate::create(&dir, &spec, &mut OsEntropy).unwrap();
    node_config::write_all(&dir, &cluster, &Default::default()).unwrap();
    for (key, _) in cluster.nodes() {
        let text = fs::read_to_string(dir.node_config(&key)).unwrap();
        let config: kms_node::config::NodeConfig = toml::from_str(&text).unwrap();
        assert_eq!(config.check(), Ok(()), "{key}");
        assert_eq!(
            (config.node, &config.region, config.bootstrap),
            (key.id, &key.region, key.id == 1)
        );
        assert!(
            config.tls.cert.is_file() && config.tls.key.is_file() && config.signing_key.is_file()
        );
    }
}

#[test]
fn node_reads_every_disturbance_as_the_supervisor_writes_it() {
    let written = Disturbance {
        skew_ms: -90_000,
        disk_full: true,
        disk_delay_ms: Some(400),
        keeps_versions: true,
        slow_replication_ms: [("eu-west-1".parse().unwrap(), 20_000)].into(),
    };
    let read: kms_engine::disturbance::Disturbance = serde_json::from_str(&written.line()).unwrap();
    assert_eq!(serde_json::to_string(&read).unwrap(), written.line());
    let none: kms_engine::disturbance::Disturbance =
        serde_json::from_str(&Disturbance::default().line()).unwrap();
    assert_eq!(none, kms_engine::disturbance::Disturbance::default());
}
