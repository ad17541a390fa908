//! Which crate may use which: each only those above it in the tables of ARCHITECTURE.md.
//!
//! Dependencies point from the shells to the core, never back, and three libraries stay where
//! replacing them remains a local decision. Dev-dependencies are free, except that the core's tests
//! stay in the core.

use std::collections::BTreeSet;

use crate::{
    metadata::{CrateDependencies, Workspace},
    problem::Problem,
    repository::Repository,
};

/// The core, in order: no clock, no randomness, no files, no sockets, no async.
pub(crate) const CORE: [&str; 6] = [
    "kms-types",
    "kms-crypto",
    "kms-policy",
    "kms-state",
    "kms-region",
    "kms-ops",
];

/// The folders of `crates`, lowest layer first.
const LAYERS: [&str; 5] = ["core", "shared", "server", "tools", "lab"];

/// Crates above all layers. Users name the paths of the first two.
const OUTSIDE_LAYERS: [&str; 3] = ["meridian", "meridian-testkit", "xtask"];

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
const CLIENTS: [&str; 10] = [
    "kms-client",
    "kms-admin",
    "kms-archive",
    "kms-procedures",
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

/// Returns the crates in the order of the code map.
pub(crate) fn order(repository: &Repository) -> Vec<&str> {
    let text = repository.file("ARCHITECTURE.md").map_or("", |it| &it.text);
    let code_map = text.lines().skip_while(|line| *line != "## Code map");
    code_map
        .skip(1)
        .take_while(|line| !line.starts_with("## "))
        .filter(|line| line.starts_with('|'))
        .filter_map(|row| row.split('`').nth(1))
        .collect()
}

/// Crates that are not in the table, edges that point down it, libraries away from home.
pub(crate) fn check(order: &[&str], workspace: &Workspace) -> Vec<Problem> {
    workspace
        .iter()
        .flat_map(|(name, used)| of_crate(name, used, order, workspace))
        .chain(CLIENTS.iter().flat_map(|name| of_client(name, workspace)))
        .collect()
}

/// Requires the code map to list crates layer by layer. As a crate uses only those above it in the
/// map, no folder then depends on a later one.
pub(crate) fn check_folders(order: &[&str], repository: &Repository) -> Vec<Problem> {
    let mut remaining = LAYERS.as_slice();
    let mut problems = Vec::new();
    for name in order.iter().filter(|name| !OUTSIDE_LAYERS.contains(name)) {
        let folder = repository.crate_folder(name);
        let holds_crate = |layer: &&str| folder == format!("crates/{layer}/{name}/");
        match remaining.iter().position(holds_crate) {
            Some(skipped) => remaining = remaining.split_at(skipped).1,
            None => {
                let allowed = remaining.join(", ");
                let text = format!("by its place in ARCHITECTURE.md, belongs in one of: {allowed}");
                problems.push(Problem::new(*name, text));
            }
        }
    }
    problems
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

fn of_crate(
    name: &str,
    used: &CrateDependencies,
    order: &[&str],
    workspace: &Workspace,
) -> Vec<Problem> {
    let Some(row) = order.iter().position(|it| *it == name) else {
        return vec![Problem::new(
            name,
            "not in the crate list: add it to ARCHITECTURE.md",
        )];
    };
    let shipped = used.normal.union(&used.build);
    let ours = shipped
        .clone()
        .filter(|other| workspace.contains_key(*other));
    let down = ours.filter(|other| !order.iter().take(row).any(|above| above == other));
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

    fn check(workspace: &Workspace) -> Vec<Problem> {
        let names = CORE.iter().chain(&["kms-raft", "kms-node", "meridian"]);
        let rows = Vec::from_iter(names.map(|name| format!("| `{name}` | `lib.rs` |\n")));
        let text = format!(
            "## Code map\n{}## Invariants\n| `kms-extra` |",
            rows.join("\n### Group\n")
        );
        let repository = Repository::of(&[("ARCHITECTURE.md", &text)]);
        super::check(&order(&repository), workspace)
    }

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
    fn a_crate_in_an_earlier_folder_than_its_predecessor_or_in_none_is_refused() {
        let repository = Repository::of(&[
            ("crates/core/a/Cargo.toml", ""),
            ("crates/server/b/Cargo.toml", ""),
            ("crates/c/Cargo.toml", ""),
        ]);
        assert_eq!(check_folders(&["a", "b", "meridian"], &repository), []);
        assert_eq!(check_folders(&["b", "a"], &repository).len(), 1);
        assert_eq!(check_folders(&["a", "c"], &repository).len(), 1);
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
}
