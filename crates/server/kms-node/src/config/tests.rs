use super::*;
use kms_crypto::SigningKey;

/// A node of a development cluster; `replace` puts another text in the place of one of its lines.
fn node(replace: Option<(&str, &str)>) -> Result<NodeConfig, toml::de::Error> {
    let key = hex::encode(SigningKey::from_seed([1; 32].into()).verifying().0);
    let id = "5f0c7a52-3f0e-4a57-9a53-7b2f2f2b6f10";
    let text = format!(
        r#"
deployment = "{id}"
region = "us-east-1"
node = 1
role = "data"
incarnation = "{id}"
data_dir = "/nonexistent"
signing_key = "/nonexistent"
listen = {{ api = "127.0.0.1:1", cluster = "127.0.0.1:2" }}
tls = {{ ca = "/ca", cert = "/cert", key = "/key" }}
root_key = {{ file = "/root" }}
local = {{ virtual_clock = true }}
[[member]]
id = 1
cluster = "127.0.0.1:2"
api = "127.0.0.1:1"
[[voter]]
name = "us-east-1"
role = "data"
incarnation = "{id}"
verifying_key = "{key}"
nodes = ["127.0.0.1:2"]
[[credential]]
access_key_id = "test"
secret_access_key = "test"
account = "000000000000"
"#
    );
    let text = match replace {
        Some((from, to)) => {
            assert!(text.contains(from), "{from}");
            text.replacen(from, to, 1)
        }
        None => text,
    };
    toml::from_str(&text)
}

#[test]
fn a_local_cluster_may_have_a_virtual_clock() {
    let config = node(None).unwrap();
    assert_eq!(config.check(), Ok(()));
    assert_eq!(config.clock(), RegionClock::VIRTUAL);
}

#[test]
fn only_a_local_cluster_raises_its_level_at_the_start() {
    for (setting, floor) in [("virtual_clock = true", 9), ("virtual_clock = false", 8)] {
        let local = format!("{setting}, knows_level = 9");
        let config = node(Some(("virtual_clock = true", &local))).unwrap();
        assert_eq!(config.level_policy().floor.number(), floor);
    }
}

#[test]
fn a_normal_node_has_a_real_clock() {
    for (from, to) in [
        ("local = { virtual_clock = true }\n", ""),
        ("virtual_clock = true", "virtual_clock = false"),
    ] {
        assert_eq!(node(Some((from, to))).unwrap().clock(), RegionClock::Real);
    }
    assert!(
        node(Some((
            "local = { virtual_clock = true }",
            "virtual_clock = true"
        )))
        .is_err(),
        "unknown key"
    );
}

#[test]
fn a_local_cluster_is_on_loopback_everywhere() {
    let refused = |from: &str, to: &str| node(Some((from, to))).unwrap().check().unwrap_err();
    for address in ["10.0.0.1:2", "0.0.0.0:2", "[2001:db8::1]:2"] {
        for place in ["cluster = ", "nodes = ["] {
            let from = format!("{place}\"127.0.0.1:2\"");
            let to = format!("{place}\"{address}\"");
            assert_eq!(
                refused(&from, &to),
                ConfigError::LocalNotLoopback(address.into()),
                "{place}"
            );
        }
    }
    let named = refused("nodes = [\"127.0.0.1:2\"", "nodes = [\"localhost:2\"");
    assert_eq!(
        named,
        ConfigError::LocalNotLoopback("localhost:2".into()),
        "a name may come to mean another host"
    );
    let member = node(Some((
        "cluster = \"127.0.0.1:2\"\napi",
        "cluster = \"192.0.2.1:2\"\napi",
    )))
    .unwrap();
    assert_eq!(
        member.check(),
        Err(ConfigError::LocalNotLoopback("192.0.2.1:2".into()))
    );
}

#[test]
fn health_of_a_local_cluster_is_on_loopback_too() {
    let health = |address| format!("cluster = \"127.0.0.1:2\", health = \"{address}\" }}");
    let with = |address| {
        let listen = "cluster = \"127.0.0.1:2\" }";
        node(Some((listen, &health(address)))).unwrap().check()
    };
    assert_eq!(with("127.0.0.1:3"), Ok(()));
    let outside = ConfigError::LocalNotLoopback("192.0.2.1:3".into());
    assert_eq!(with("192.0.2.1:3"), Err(outside));
}

#[test]
fn certificates_of_clients_and_plain_http_exclude_each_other() {
    let with = |more| {
        let files = format!("api_tls = {{ cert = \"/c\", key = \"/k\"{more} }}\nroot_key =");
        node(Some(("root_key =", &files))).unwrap().check()
    };
    for possible in ["", ", plain_http = true", ", client_ca = \"/a\""] {
        assert_eq!(with(possible), Ok(()), "{possible}");
    }
    assert_eq!(
        with(", client_ca = \"/a\", plain_http = true"),
        Err(ConfigError::PlainBesideCertificates)
    );
}

#[test]
fn limits_are_awss_unless_the_configuration_names_others() {
    let plain = node(None).unwrap();
    let expected = Settings {
        is_local: true,
        ..Settings::default()
    };
    assert_eq!(plain.settings(), expected);
    assert_eq!(
        (plain.request_rates, plain.usage_interval_s),
        (RequestRates::default(), 30)
    );
    let limits = "quotas = { keys_per_account = 7 }\n\
        request_rates = { mode = \"aws\", per_second = { CreateKey = 0.5 } }\n\
        aws_managed_services = [\"s3\"]\nusage_interval_s = 1\nlocal =";
    let config = node(Some(("local =", limits))).unwrap();
    assert_eq!(config.check(), Ok(()));
    let settings = config.settings();
    assert_eq!(
        settings.quotas,
        Quotas {
            keys_per_account: 7,
            ..Quotas::default()
        }
    );
    assert!(settings.managed_services.contains("s3"));
    assert_eq!(config.request_rates.per_second.get("CreateKey"), Some(&0.5));
}

#[test]
fn limits_that_mean_nothing_are_refused() {
    for (text, expected) in [
        (
            "quotas = { policy_bytes = 32769 }",
            ConfigError::PolicyQuota(32_769),
        ),
        (
            "request_rates = { per_second = { Encrypt = 1.0 } }",
            ConfigError::RequestRate("Encrypt".into()),
        ),
        (
            "request_rates = { per_second = { CreateKey = -1.0 } }",
            ConfigError::RequestRate("CreateKey".into()),
        ),
        (
            "aws_managed_services = [\"a/b\"]",
            ConfigError::ManagedService("a/b".into()),
        ),
        (
            "backup = { to = \"/backups\", recipients = [] }",
            ConfigError::BackupRecipient,
        ),
        (
            "backup = { to = \"/backups\", recipients = [\"/k\"], every_s = 0 }",
            ConfigError::BackupInterval(0),
        ),
        ("usage_interval_s = 0", ConfigError::UsageInterval(0)),
        ("usage_interval_s = 61", ConfigError::UsageInterval(61)),
    ] {
        let config = node(Some(("local =", &format!("{text}\nlocal =")))).unwrap();
        assert_eq!(config.check(), Err(expected), "{text}");
    }
    assert!(
        node(Some(("local =", "quotas = { keys = 7 }\nlocal ="))).is_err(),
        "unknown quota"
    );
}

#[test]
fn a_wrong_request_class_is_refused_with_the_valid_names() {
    let message = ConfigError::RequestRate("Encrypt".into()).to_string();
    for name in ["symmetric_cryptography", "lookup_events", "CreateKey"] {
        assert!(message.contains(name), "{message}");
    }
}

#[test]
fn only_a_local_node_leaves_the_self_test_to_its_supervisor() {
    let mut config = node(None).unwrap();
    let claims = [None, Some("0".as_ref()), Some("1".as_ref())];
    assert_eq!(
        claims.map(|it| config.needs_self_test(it)),
        [true, true, false]
    );
    config.local = None;
    assert_eq!(claims.map(|it| config.needs_self_test(it)), [true; 3]);
}

#[test]
fn backups_are_made_every_hour_and_kept_for_two_days_unless_it_says_otherwise() {
    assert!(node(None).unwrap().backup.is_none());
    let with = |more: &str| {
        let to = "to = \"s3://kms/us\", recipients = [\"/k\"]";
        node(Some((
            "local =",
            &format!("backup = {{ {to}{more} }}\nlocal ="),
        )))
    };
    let backup = with("").unwrap().backup.unwrap();
    assert_eq!((backup.every_s, backup.keep.get()), (3_600, 48));
    assert_eq!(backup.to, "s3://kms/us/".parse().unwrap());
    let backup = with(", every_s = 60, keep = 7").unwrap().backup.unwrap();
    assert_eq!((backup.every_s, backup.keep.get()), (60, 7));
    for wrong in [", keep = 0", ", folder = \"/x\"", ", to = \"s3://\""] {
        assert!(with(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn plain_http_beyond_loopback_must_be_accepted_by_name() {
    let mut config = node(Some(("local = { virtual_clock = true }", ""))).unwrap();
    assert_eq!(config.check_api_is_encrypted(), Ok(()));
    for address in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1"] {
        config.listen.api = address.parse().unwrap();
        config.allow_plaintext_api = false;
        let refusal = config.check_api_is_encrypted().unwrap_err().to_string();
        assert!(
            refusal.contains("`allow_plaintext_api = true`"),
            "{refusal}"
        );
        config.allow_plaintext_api = true;
        assert_eq!(config.check_api_is_encrypted(), Ok(()));
    }
}

#[test]
fn bootstrap_founds_nothing_in_production() {
    let mut config = node(Some(("node = 1", "node = 1\nbootstrap = true"))).unwrap();
    assert!(config.engine().unwrap().bootstrap);
    config.local = None;
    assert!(!config.engine().unwrap().bootstrap);
}
