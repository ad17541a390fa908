use super::*;
use crate::conventions::catalog::VARIABLES;

fn plan(variables: &str, has_seed: bool) -> Result<EmulationPlan, SpecError> {
    let variable = |name: &str| {
        variables
            .split(';')
            .find_map(|it| Some(it.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
    };
    EmulationPlan::new(&variable, |_| Ok(has_seed), |_| false, false)
}

#[test]
fn only_the_regions_that_the_variables_point_to_start() {
    for (variables, has_seed, expected) in [
        ("", false, "us-east-1"),
        ("", true, "eu-west-2"),
        ("AWS_DEFAULT_REGION=us-west-1", false, "us-west-1"),
        ("AWS_DEFAULT_REGION=local", false, "us-east-1"),
        ("KMS_REGION=;REGION=\"EU-north-1\"\r", false, "eu-north-1"),
        (
            "MERIDIAN_REGIONS=eu-west-2, us-east-1,",
            true,
            "eu-west-2 us-east-1",
        ),
    ] {
        let regions = plan(variables, has_seed).unwrap().regions;
        assert_eq!(
            regions
                .iter()
                .map(Region::as_str)
                .collect::<Vec<_>>()
                .join(" "),
            expected
        );
    }
}

#[test]
fn a_port_goes_to_the_emulator_whose_variable_names_it() {
    for (variables, localstack, local_kms) in [
        ("", vec![4566], Some(8080)),
        ("PORT=4566", vec![], Some(4566)),
        ("EDGE_PORT=8080", vec![8080], None),
        (
            "GATEWAY_LISTEN=0.0.0.0,:443,[::]:443",
            vec![4566, 443],
            Some(8080),
        ),
    ] {
        let plan = plan(variables, false).unwrap();
        assert_eq!(
            (plan.local_kms_port(), plan.localstack_ports),
            (local_kms, localstack)
        );
    }
}

#[test]
fn an_emulator_starts_only_for_other_services() {
    let emulator = |variables| plan(variables, false).unwrap().emulator;
    assert_eq!(emulator("SERVICES=KMS:4599,sts").emulator, None);
    assert_eq!(
        emulator("SERVICES=kms, s3").emulator.unwrap(),
        "moto_server"
    );
    let named = emulator("SERVICES=s3;MERIDIAN_EMULATOR=http://moto:5000");
    assert!(named.emulator.is_none() && named.services.is_some());
    for (has_moto, has_hooks) in [(true, true), (true, false), (false, true)] {
        let plan = EmulationPlan::new(&|_| None, |_| Ok(has_moto), |_| false, has_hooks).unwrap();
        assert_eq!(plan.emulator.emulator.is_some(), has_moto && has_hooks);
    }
}

#[test]
fn an_unreadable_directory_has_no_moto_but_may_have_a_seed() {
    let denied = |_: &Path| Err(io::ErrorKind::PermissionDenied.into());
    let plan = EmulationPlan::new(&|_| None, denied, |_| false, true).unwrap();
    assert!(plan.emulator.emulator.is_none() && plan.local_kms.seed.is_some());
}

#[test]
fn the_containers_name_comes_without_its_port() {
    let name = |line| plan(line, false).unwrap().own_name;
    assert_eq!(
        name("LOCALSTACK_HOST=KMS.default:4566").as_deref(),
        Some("kms.default")
    );
    assert_eq!(name("LOCALSTACK_HOST=[::1]:4566"), None);
}

#[test]
fn an_unknown_service_is_not_reported_as_available() {
    let plan = plan("SERVICES=s3,sqz,kinesis", false).unwrap();
    assert_eq!(plan.other_services, ["s3", "kinesis"]);
    assert!(plan.warnings.concat().contains("`sqz`"));
}

#[test]
fn what_cannot_be_honoured_is_named() {
    let long = format!("SERVICES={}", "s".repeat(5000));
    for variable in [
        "KMS_ACCOUNT_ID=0",
        "REGION=local",
        "PORT=0",
        "GATEWAY_LISTEN=a:1",
        "SEED_PATH=/absent",
        &long,
    ] {
        let error = plan(variable, false).unwrap_err().to_string();
        assert!(
            error.contains(variable.split('=').next().unwrap()),
            "{error}"
        );
    }
    assert_eq!(plan("AUTO_LOAD_POD=a", false).unwrap().warnings.len(), 1);
    assert!(plan("PERSISTENCE=0", false).unwrap().warnings.is_empty());
}

fn regions(plan: &EmulationPlan) -> String {
    Vec::from_iter(plan.regions.iter().map(Region::as_str)).join(" ")
}

#[test]
fn every_variable_changes_the_plan_or_is_named_without_its_value() {
    let values = [
        "4711",
        "444455556666",
        "sa-east-1",
        "s3",
        "local-kms",
        "/a/b",
        "1",
        "0",
    ];
    let without_warnings = |mut plan: EmulationPlan| {
        plan.hook_variables.clear();
        let warnings = std::mem::take(&mut plan.warnings).concat();
        (format!("{plan:?}"), warnings)
    };
    let mut counts = [0; 2];
    for (base, has_seed) in [
        ("", false),
        ("", true),
        ("SERVICES=kms;KMS_PROVIDER=local-kms", true),
    ] {
        let (before, _) = without_warnings(plan(base, has_seed).unwrap());
        for group in &VARIABLES {
            for name in group
                .names()
                .flat_map(|it| [it.to_owned(), format!("LOCALSTACK_{it}")])
            {
                for value in values.into_iter().filter(|it| *it != group.neutral) {
                    let Ok(changed) = plan(&format!("{base};{name}={value}"), has_seed) else {
                        continue;
                    };
                    let (after, warnings) = without_warnings(changed);
                    let is_named = warnings.contains(&format!("{name} is ignored"));
                    assert!(
                        !is_named
                            || value.len() < 3
                            || value == "local-kms"
                            || !warnings.contains(value)
                    );
                    // These ask for nothing new, or have a warning of their own.
                    let is_idle = base
                        .contains(&format!("{}=", name.trim_start_matches("LOCALSTACK_")))
                        || name.ends_with("SERVICES") && warnings.contains("omits");
                    assert!(
                        is_named || after != before || is_idle,
                        "{base};{name}={value}"
                    );
                    counts[usize::from(is_named)] += 1;
                }
            }
        }
    }
    assert!(counts.iter().all(|it| *it > 50), "{counts:?}");
}

#[test]
fn the_manual_lists_every_variable_and_mount() {
    let page = include_str!("../../../../../../docs/reference/emulator.md");
    for name in VARIABLES
        .iter()
        .flat_map(|it| it.names())
        .chain(MOUNTS.map(|it| it.0))
    {
        assert!(page.contains(&format!("`{name}`")), "{name}");
    }
}

#[test]
fn the_prefix_applies_only_to_localstacks_variables_and_loses_against_a_plain_name() {
    let prefixed = plan("LOCALSTACK_SERVICES=kms,s3;LOCALSTACK_PORT=tcp://a:1;LOCALSTACK_GATEWAY_LISTEN=:1;EDGE_PORT=2", false).unwrap();
    assert_eq!(prefixed.other_services, ["s3"]);
    assert_eq!(
        (prefixed.local_kms.port, &prefixed.localstack_ports[..]),
        (8080, &[2][..])
    );
    assert!(
        prefixed
            .hook_variables
            .contains(&("SERVICES", "kms,s3".into()))
    );
    assert_eq!(prefixed.warnings.len(), 2, "{:?}", prefixed.warnings);
    assert!(
        plan("LOCALSTACK_GATEWAY_LISTEN=a:1", false)
            .unwrap()
            .warnings[0]
            .contains("ignored")
    );
}

#[test]
fn a_prefixed_list_of_services_leaves_the_hooks_their_emulator() {
    let variable = |name: &str| (name == "LOCALSTACK_SERVICES").then(|| "kms".to_owned());
    let plan = EmulationPlan::new(&variable, |_| Ok(true), |_| false, true).unwrap();
    assert!(plan.emulator.emulator.is_some());
}

#[test]
fn the_old_ports_of_kms_are_served_too_but_never_taken_from_local_kms() {
    for (variables, expected) in [
        ("SERVICES=kms:4599,s3:4572", &[4566, 4599][..]),
        (
            "SERVICES=kms;KMS_PORT=4599;EDGE_PORT_HTTP=80",
            &[4566, 80, 4599],
        ),
        ("KMS_PORT=4599", &[4566]),
        ("SERVICES=kms;KMS_PORT=8080", &[4566]),
        ("SERVICES=kms;KMS_PORT=tcp://10.0.0.1:8080", &[4566]),
    ] {
        assert_eq!(
            plan(variables, false).unwrap().localstack_ports,
            expected,
            "{variables}"
        );
    }
}

#[test]
fn as_localstacks_provider_local_kms_has_its_account_and_region() {
    for (variables, expected) in [
        ("KMS_PROVIDER=local-kms", "000000000000 us-east-1"),
        (
            "LOCALSTACK_KMS_PROVIDER=kms-local;DEFAULT_REGION=eu-west-1",
            "000000000000 eu-west-1",
        ),
        (
            "KMS_PROVIDER=local-kms;TEST_AWS_ACCOUNT_ID=444455556666",
            "444455556666 us-east-1",
        ),
    ] {
        let LocalKmsPlan {
            account,
            region,
            is_provider,
            ..
        } = plan(variables, true).unwrap().local_kms;
        assert_eq!(
            (format!("{account} {region}").as_str(), is_provider),
            (expected, true)
        );
    }
    assert!(
        !plan("KMS_PROVIDER=local-kms", false)
            .unwrap()
            .local_kms
            .is_provider
    );
    assert!(plan("SERVICES=kms", true).unwrap().warnings[0].contains("KMS_PROVIDER=local-kms"));
}

#[test]
fn a_relative_seed_is_also_sought_below_the_root() {
    let variable = |name: &str| (name == "KMS_SEED_PATH").then(|| "init/seed.yaml".to_owned());
    for (present, expected) in [
        (&["/init/seed.yaml"][..], "/init/seed.yaml"),
        (&["/init/seed.yaml", "init/seed.yaml"], "init/seed.yaml"),
    ] {
        let exists = |path: &Path| Ok(present.iter().any(|it| path == Path::new(it)));
        let plan = EmulationPlan::new(&variable, exists, |_| false, false).unwrap();
        assert_eq!(plan.local_kms.seed.unwrap(), Path::new(expected));
    }
}

#[test]
fn every_mount_is_used_or_named() {
    for (mount, _) in MOUNTS {
        let is_in_use = |path: &Path| path == Path::new(mount);
        let plan = EmulationPlan::new(&|_| None, |_| Ok(false), is_in_use, false).unwrap();
        let warnings = plan.ignored_mounts(is_in_use);
        assert_eq!(
            warnings.len(),
            usize::from(plan.old_hooks.is_none()),
            "{mount}"
        );
        assert_eq!(
            plan.old_hooks.is_some(),
            mount == "/docker-entrypoint-initaws.d"
        );
    }
    let variable = |name: &str| (name == "MERIDIAN_PERSIST").then(|| "/data/keys".to_owned());
    let plan = EmulationPlan::new(&variable, |_| Ok(true), |_| true, true).unwrap();
    let warnings = plan.ignored_mounts(|_| true);
    assert!(warnings[0].starts_with("/docker-entrypoint-initaws.d is ignored"));
    assert_eq!(warnings.len(), MOUNTS.len() - 3);
}

#[test]
fn the_emulators_variables_keep_the_keys_or_end_the_start() {
    for (variables, expected) in [
        ("KMS_DATA_PATH=/a", "/a"),
        ("DATA_PATH=/a", "/a"),
        ("LOCALSTACK_DATA_DIR=/a", "/a"),
        ("PERSISTENCE=1;SERVICES=kms,sts", "/var/lib/localstack"),
        ("PERSISTENCE=true;DATA_DIR=/a", "/a"),
        ("PERSISTENCE=0;DATA_DIR= ", ""),
        ("KMS_DATA_PATH=/a;SERVICES=s3", "/a"),
        ("PERSISTENCE=1;SERVICES=s3;MERIDIAN_PERSIST=/b", "/b"),
        ("DATA_DIR=/a;SERVICES=s3;MERIDIAN_PERSIST=0", ""),
    ] {
        let kept = plan(variables, false).unwrap().persistence;
        assert_eq!(kept.unwrap_or_default(), Path::new(expected), "{variables}");
    }
    for mounted in ["/var/lib/localstack", "/tmp/localstack", "/a"] {
        let variable = |name: &str| match name {
            "PERSISTENCE" => Some("1".to_owned()),
            "SERVICES" => Some("kms".to_owned()),
            _ => (name == "KMS_DATA_PATH").then(|| "/a".to_owned()),
        };
        let plan = EmulationPlan::new(
            &variable,
            |_| Ok(false),
            |it| it == Path::new(mounted),
            false,
        );
        assert_eq!(plan.unwrap().persistence, Some(mounted.into()));
    }
    for variables in ["PERSISTENCE=1", "DATA_DIR=/a;KMS_DATA_PATH=/a"] {
        let error = plan(&format!("{variables};SERVICES=kms,s3"), false).unwrap_err();
        assert!(error.to_string().contains("MERIDIAN_PERSIST=/"), "{error}");
    }
}

#[test]
fn a_volume_of_local_kms_keeps_the_keys_or_ends_the_start() {
    for (variables, files, expected) in [
        ("", "", Some("/data")),
        ("", "/data/seed.yaml", Some("/data")),
        ("", "/data/CURRENT", None),
        ("", "/data/CURRENT /data/meridian", Some("/data")),
        ("SERVICES=kms,s3", "", Some("/data")),
        ("SERVICES=kms", "/data/meridian", Some("/data")),
        ("SERVICES=kms", "/data/orders.json", None),
        ("PERSISTENCE=1", "", Some("/data")),
        ("KMS_DATA_PATH=/a", "", Some("/a")),
        ("MERIDIAN_PERSIST=0", "/data/CURRENT", Some("")),
    ] {
        let mut plan = plan(variables, false).unwrap();
        let exists = |path: &Path| Ok(files.split(' ').any(|it| Path::new(it) == path));
        let result = plan.use_local_kms_volume(exists, |_| false, !files.is_empty());
        let kept = result.ok().map(|()| plan.persistence.unwrap_or_default());
        assert_eq!(kept, expected.map(PathBuf::from), "{variables} {files}");
    }
}

#[test]
fn a_control_token_starts_the_default_regions_behind_the_first() {
    for (variables, expected) in [
        ("", "us-east-1 eu-west-1 ap-southeast-2"),
        ("KMS_REGION=eu-west-1", "eu-west-1 us-east-1 ap-southeast-2"),
        (
            "AWS_DEFAULT_REGION=us-west-1",
            "us-west-1 us-east-1 eu-west-1 ap-southeast-2",
        ),
        ("MERIDIAN_REGIONS=us-west-2", "us-west-2"),
    ] {
        let plan = plan(&format!("MERIDIAN_CONTROL_TOKEN=t;{variables}"), false).unwrap();
        assert_eq!(regions(&plan), expected);
    }
}
