//! Which crate may use which: the list in ARCHITECTURE.md, as a table.
//!
//! Dependencies point from the shells to the core, never back, and three libraries stay where
//! replacing them remains a local decision. Dev-dependencies are free, except that the core's tests
//! stay in the core.

use std::collections::BTreeSet;

use crate::{
    metadata::{CrateDependencies, Workspace},
    problem::Problem,
};

/// A crate and the workspace crates it may use.
struct Layer {
    name: &'static str,
    may_use: &'static [&'static str],
}

const fn layer(name: &'static str, may_use: &'static [&'static str]) -> Layer {
    Layer { name, may_use }
}

/// The core, in order: no clock, no randomness, no files, no sockets, no async.
pub(crate) const CORE: [&str; 6] = [
    "kms-types",
    "kms-crypto",
    "kms-policy",
    "kms-state",
    "kms-region",
    "kms-ops",
];

/// Every crate of the workspace, with the crates that it may use directly.
const LAYERS: &[Layer] = &[
    layer("kms-types", &[]),
    layer("kms-crypto", &["kms-types"]),
    layer("kms-policy", &["kms-types"]),
    layer("kms-state", &["kms-types", "kms-crypto", "kms-policy"]),
    layer("kms-region", &["kms-types", "kms-crypto", "kms-state"]),
    layer(
        "kms-ops",
        &["kms-types", "kms-crypto", "kms-policy", "kms-state"],
    ),
    layer("kms-os", &["kms-types"]),
    layer("kms-config", &["kms-os"]),
    layer("kms-sigv4", &["kms-types", "kms-crypto"]),
    layer(
        "kms-sigv4-verify",
        &["kms-types", "kms-crypto", "kms-state", "kms-sigv4"],
    ),
    layer("kms-pki", &["kms-types", "kms-crypto", "kms-os"]),
    layer(
        "kms-client",
        &["kms-types", "kms-os", "kms-sigv4", "kms-pki"],
    ),
    layer("kms-risk", &["kms-types", "kms-crypto", "kms-state"]),
    layer("kms-tlog", &["kms-crypto"]),
    layer("kms-rootkey", &["kms-types", "kms-crypto", "kms-os"]),
    layer(
        "kms-admin",
        &[
            "kms-types",
            "kms-crypto",
            "kms-state",
            "kms-region",
            "kms-os",
            "kms-pki",
            "kms-rootkey",
        ],
    ),
    layer(
        "kms-raft",
        &["kms-types", "kms-crypto", "kms-state", "kms-os"],
    ),
    layer(
        "kms-transport",
        &[
            "kms-types",
            "kms-crypto",
            "kms-state",
            "kms-os",
            "kms-pki",
            "kms-admin",
            "kms-raft",
        ],
    ),
    layer(
        "kms-http",
        &[
            "kms-types",
            "kms-crypto",
            "kms-ops",
            "kms-os",
            "kms-sigv4",
            "kms-sigv4-verify",
            "kms-pki",
        ],
    ),
    layer("kms-audit", &["kms-types", "kms-os", "kms-tlog"]),
    layer("kms-backup", &["kms-types", "kms-crypto", "kms-state"]),
    layer(
        "kms-archive",
        &["kms-types", "kms-os", "kms-sigv4", "kms-client"],
    ),
    layer("kms-pkcs11", &["kms-os"]),
    layer(
        "kms-xks",
        &[
            "kms-types",
            "kms-crypto",
            "kms-ops",
            "kms-sigv4",
            "kms-client",
        ],
    ),
    layer(
        "kms-engine",
        &[
            "kms-types",
            "kms-crypto",
            "kms-state",
            "kms-region",
            "kms-ops",
            "kms-os",
            "kms-pki",
            "kms-rootkey",
            "kms-admin",
            "kms-raft",
            "kms-transport",
        ],
    ),
    layer(
        "kms-node",
        &[
            "kms-risk",
            "kms-types",
            "kms-crypto",
            "kms-state",
            "kms-region",
            "kms-ops",
            "kms-os",
            "kms-pki",
            "kms-client",
            "kms-tlog",
            "kms-rootkey",
            "kms-admin",
            "kms-raft",
            "kms-transport",
            "kms-http",
            "kms-audit",
            "kms-backup",
            "kms-archive",
            "kms-pkcs11",
            "kms-xks",
            "kms-engine",
        ],
    ),
    layer("meridian-console", &["kms-types", "kms-os", "kms-client"]),
    layer(
        "meridian-services",
        &[
            "kms-types",
            "kms-crypto",
            "kms-os",
            "kms-sigv4",
            "kms-sigv4-verify",
        ],
    ),
    layer(
        "meridian-local",
        &[
            "kms-types",
            "kms-crypto",
            "kms-os",
            "kms-config",
            "kms-pki",
            "kms-client",
            "kms-admin",
            "meridian-console",
            "meridian-services",
        ],
    ),
    layer("meridian-report", &["kms-os"]),
    layer(
        "meridian-drill",
        &[
            "kms-types",
            "kms-os",
            "kms-config",
            "kms-client",
            "kms-admin",
            "meridian-local",
            "meridian-report",
        ],
    ),
    layer(
        "meridian-apptest",
        &[
            "kms-sigv4",
            "kms-types",
            "kms-os",
            "kms-config",
            "kms-client",
            "meridian-services",
            "meridian-local",
            "meridian-report",
        ],
    ),
    layer(
        "meridian-twin",
        &[
            "kms-types",
            "kms-policy",
            "kms-state",
            "kms-os",
            "kms-client",
            "meridian-local",
            "meridian-report",
        ],
    ),
    layer(
        "meridian-bench",
        &[
            "kms-types",
            "kms-crypto",
            "kms-os",
            "kms-sigv4",
            "kms-client",
            "kms-admin",
            "meridian-local",
        ],
    ),
    layer("meridian-files", &["kms-types", "kms-os", "kms-client"]),
    layer(
        "meridian-watch",
        &[
            "kms-types",
            "kms-os",
            "kms-config",
            "kms-client",
            "kms-admin",
            "kms-audit",
        ],
    ),
    layer(
        "meridian-drift",
        &[
            "kms-types",
            "kms-policy",
            "kms-os",
            "kms-client",
            "kms-admin",
        ],
    ),
    layer("meridian-kubernetes", &["kms-os", "kms-client"]),
    layer(
        "meridian-agent",
        &[
            "kms-types",
            "kms-crypto",
            "kms-os",
            "kms-client",
            "kms-http",
        ],
    ),
    layer(
        "meridian-migrate",
        &[
            "kms-types",
            "kms-crypto",
            "kms-state",
            "kms-region",
            "kms-os",
            "kms-config",
            "kms-rootkey",
            "kms-raft",
        ],
    ),
    layer(
        "kms-recovery",
        &[
            "kms-types",
            "kms-crypto",
            "kms-state",
            "kms-region",
            "kms-os",
            "kms-config",
            "kms-pki",
            "kms-client",
            "kms-rootkey",
            "kms-admin",
            "kms-raft",
            "kms-ops",
            "kms-node",
            "meridian-drift",
        ],
    ),
    layer(
        "meridian",
        &[
            "kms-risk",
            "kms-recovery",
            "kms-types",
            "kms-crypto",
            "kms-os",
            "kms-config",
            "kms-pki",
            "kms-client",
            "kms-tlog",
            "kms-rootkey",
            "kms-admin",
            "kms-audit",
            "kms-pkcs11",
            "kms-state",
            "kms-region",
            "kms-engine",
            "kms-node",
            "meridian-console",
            "meridian-local",
            "meridian-drill",
            "meridian-apptest",
            "meridian-twin",
            "meridian-bench",
            "meridian-files",
            "meridian-watch",
            "meridian-drift",
            "meridian-kubernetes",
            "meridian-agent",
            "meridian-migrate",
        ],
    ),
    layer("meridian-testkit", &[]),
    layer(
        "kms-model",
        &["kms-types", "kms-crypto", "kms-state", "kms-region"],
    ),
    layer(
        "kms-sim",
        &[
            "kms-types",
            "kms-crypto",
            "kms-state",
            "kms-region",
            "kms-ops",
            "kms-os",
            "kms-pki",
            "kms-raft",
            "kms-transport",
            "kms-engine",
            "kms-model",
        ],
    ),
    layer("xtask", &[]),
];

/// Libraries with a few homes only.
const HOMES: &[(&str, &[&str])] = &[
    // The migration reads what an earlier release stored with sled and openraft.
    ("sled", &["kms-raft", "meridian-migrate"]),
    ("cryptoki", &["kms-pkcs11"]),
    (
        "openraft",
        &[
            "kms-raft",
            "kms-transport",
            "kms-engine",
            "kms-sim",
            "meridian-migrate",
        ],
    ),
    (
        "tonic",
        &["kms-admin", "kms-transport", "meridian-kubernetes"],
    ),
    ("aws-config", &["kms-client"]),
];

/// Crates that run on clients' and operators' machines.
const CLIENTS: [&str; 9] = [
    "kms-client",
    "kms-admin",
    "kms-archive",
    "meridian-agent",
    "meridian-console",
    "meridian-files",
    "meridian-watch",
    "meridian-drift",
    "meridian-kubernetes",
];

/// Raft, the server and the local cluster. No client depends on them, not even indirectly.
const NOT_FOR_CLIENTS: [&str; 7] = [
    "openraft",
    "kms-raft",
    "kms-transport",
    "kms-engine",
    "kms-node",
    "kms-http",
    "meridian-local",
];

/// The agent is a server too, and refuses requests with the errors of the API.
const CLIENT_EXCEPTION: (&str, &str) = ("meridian-agent", "kms-http");

/// Features for tests, which nothing that ships may ask for.
const TEST_FEATURES: [&str; 4] = [
    "kms-raft/seeded-bugs",
    "kms-raft/simulation",
    "kms-engine/seeded-bugs",
    "kms-engine/simulation",
];

/// Ships nothing, and simulates.
const SIMULATION: &str = "kms-sim";

/// Crates that are not in the table, edges that point down it, libraries away from home.
pub(crate) fn check(workspace: &Workspace) -> Vec<Problem> {
    workspace
        .iter()
        .flat_map(|(name, used)| of_crate(name, used, workspace))
        .chain(CLIENTS.iter().flat_map(|name| of_client(name, workspace)))
        .collect()
}

fn of_client(name: &str, workspace: &Workspace) -> Vec<Problem> {
    let mut reached = BTreeSet::new();
    let mut pending = vec![name];
    while let Some(next) = pending.pop() {
        let used = workspace
            .get(next)
            .into_iter()
            .flat_map(|used| &used.normal);
        pending.extend(
            used.map(String::as_str)
                .filter(|other| reached.insert(*other)),
        );
    }
    NOT_FOR_CLIENTS
        .into_iter()
        .filter(|other| reached.contains(other) && (name, *other) != CLIENT_EXCEPTION)
        .map(|other| {
            Problem::new(
                name,
                format!("is a client and must not depend on `{other}`"),
            )
        })
        .collect()
}

fn of_crate(name: &str, used: &CrateDependencies, workspace: &Workspace) -> Vec<Problem> {
    let Some(layer) = LAYERS.iter().find(|layer| layer.name == name) else {
        return vec![Problem::new(
            name,
            "not in the crate list: add it to `LAYERS` and to ARCHITECTURE.md",
        )];
    };
    let shipped = used.normal.union(&used.build);
    let ours = shipped
        .clone()
        .filter(|other| workspace.contains_key(*other));
    let down = ours.filter(|other| !layer.may_use.contains(&other.as_str()));
    let lost = shipped.filter(|library| !may_hold(name, library));
    let tests = used
        .dev
        .iter()
        .filter(|other| CORE.contains(&name) && is_shell(other, workspace));
    let down = down
        .chain(tests)
        .map(|other| Problem::new(name, format!("must not use `{other}`")));
    let lost = lost
        .map(|library| Problem::new(name, format!("`{library}` belongs to {}", homes(library))));
    let hooks = used
        .shipped_features
        .iter()
        .filter(|feature| TEST_FEATURES.contains(&feature.as_str()));
    let hooks = hooks.filter(|_| name != SIMULATION);
    let hooks =
        hooks.map(|feature| Problem::new(name, format!("ships `{feature}`, which is for tests")));
    down.chain(lost).chain(hooks).collect()
}

fn is_shell(name: &str, workspace: &Workspace) -> bool {
    workspace.contains_key(name) && !CORE.contains(&name)
}

fn may_hold(name: &str, library: &str) -> bool {
    HOMES
        .iter()
        .filter(|(held, _)| *held == library)
        .all(|(_, homes)| homes.contains(&name))
}

fn homes(library: &str) -> String {
    let homes = HOMES.iter().filter(|(held, _)| *held == library);
    homes.map(|(_, homes)| homes.join(", ")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workspace(crates: &[(&str, &[&str])]) -> Workspace {
        let normal = |names: &[&str]| {
            names
                .iter()
                .map(|name| (*name).to_owned())
                .collect::<BTreeSet<_>>()
        };
        let entry = |(name, used): &(&str, &[&str])| {
            (
                (*name).to_owned(),
                CrateDependencies {
                    normal: normal(used),
                    ..CrateDependencies::default()
                },
            )
        };
        crates.iter().map(entry).collect()
    }

    fn found(crates: &[(&str, &[&str])]) -> Vec<String> {
        check(&workspace(crates))
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    #[test]
    fn dependencies_up_the_list_pass() {
        assert_eq!(
            found(&[
                ("kms-types", &["serde"]),
                ("kms-crypto", &["kms-types", "sha2"])
            ]),
            [""; 0]
        );
    }

    #[test]
    fn a_dependency_down_the_list_is_refused() {
        let crates: &[(&str, &[&str])] = &[("kms-types", &["kms-state"]), ("kms-state", &[])];
        assert_eq!(found(crates), ["kms-types: must not use `kms-state`"]);
    }

    #[test]
    fn a_client_must_not_reach_raft_through_another_crate() {
        let crates = workspace(&[
            ("meridian-files", &["kms-client"]),
            ("kms-client", &["kms-raft"]),
        ]);
        let problem = "is a client and must not depend on `kms-raft`";
        assert_eq!(
            of_client("meridian-files", &crates),
            [Problem::new("meridian-files", problem)]
        );
    }

    #[test]
    fn a_crate_outside_the_list_is_refused() {
        assert!(
            found(&[("kms-extra", &[])])
                .concat()
                .contains("not in the crate list")
        );
    }

    #[test]
    fn a_storage_engine_outside_its_home_is_refused() {
        assert_eq!(
            found(&[("kms-node", &["sled"])]),
            ["kms-node: `sled` belongs to kms-raft, meridian-migrate"]
        );
        assert_eq!(found(&[("kms-raft", &["sled"])]), [""; 0]);
    }

    #[test]
    fn a_shell_in_the_tests_of_the_core_is_refused() {
        let mut crates = workspace(&[("kms-ops", &[]), ("kms-node", &[])]);
        crates
            .get_mut("kms-ops")
            .unwrap()
            .dev
            .insert("kms-node".to_owned());
        assert_eq!(
            check(&crates),
            [Problem::new("kms-ops", "must not use `kms-node`")]
        );
    }

    #[test]
    fn a_test_hook_in_what_ships_is_refused() {
        let mut crates = workspace(&[("meridian", &["kms-node"]), ("kms-node", &[])]);
        crates
            .get_mut("meridian")
            .unwrap()
            .shipped_features
            .insert("kms-engine/seeded-bugs".to_owned());
        assert_eq!(check(&crates).len(), 1);
    }

    #[test]
    fn the_table_itself_points_up() {
        let position = |name: &str| LAYERS.iter().position(|layer| layer.name == name);
        let up = |layer: &Layer| {
            layer
                .may_use
                .iter()
                .all(|used| position(used) < position(layer.name))
        };
        assert!(LAYERS.iter().all(up));
    }
}
