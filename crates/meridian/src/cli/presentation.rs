//! Conventions that apply to the whole command tree, so that new commands get them too.

use clap::Command;

/// The sections of the top-level help. Commands that are not named here are listed last.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Testing", &["local", "test", "drill", "twin", "bench"]),
    (
        "Deployment",
        &[
            "status", "init", "server", "node", "region", "cert", "secrets", "theft", "console",
        ],
    ),
    ("Key", &["key", "rotation", "root-key", "domain-key", "hsm"]),
    (
        "Recovery",
        &["recover", "kit", "backup", "restore", "migrate"],
    ),
    ("Access and audit", &["authz", "audit"]),
    (
        "Client",
        &["encrypt", "decrypt", "agent", "kubernetes-plugin"],
    ),
    ("Utility", &["completions", "man", "version"]),
];

/// The sections of `local --help`.
const LOCAL_GROUPS: [(&str, &[&str]); 8] = [
    (
        "Cluster",
        &[
            "up",
            "emulate",
            "down",
            "env",
            "hosts",
            "add-region",
            "remove-region",
        ],
    ),
    ("Inspection", &["status", "logs", "calls", "faults"]),
    ("Test state", &["heal", "snapshot", "reset"]),
    (
        "Process fault",
        &["kill", "stop", "start", "pause", "resume"],
    ),
    (
        "Network fault",
        &[
            "partition",
            "isolate",
            "delay",
            "loss",
            "rate",
            "latency",
            "slow-replication",
        ],
    ),
    (
        "Disk fault",
        &["disk-full", "disk-slow", "disk-hang", "disk-free"],
    ),
    ("Request fault", &["fail-calls", "eventual-consistency"]),
    ("Time", &["clock", "skew"]),
];

/// Lists the subcommands by task. clap itself can only group flags.
pub(super) fn group_by_task(command: Command) -> Command {
    grouped(command, &GROUPS).mut_subcommands(|sub| match sub.get_name() {
        "local" => grouped(sub, &LOCAL_GROUPS),
        _ => sub,
    })
}

fn grouped(command: Command, groups: &[(&str, &[&str])]) -> Command {
    let visible = || command.get_subcommands().filter(|sub| !sub.is_hide_set());
    let width = visible().map(|sub| sub.get_name().len()).max().unwrap_or(0);
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    let mut listing = String::new();
    let mut add_section = |title: &str, members: Vec<&Command>| {
        if members.is_empty() {
            return;
        }
        listing += &format!("{header}{title} commands:{header:#}\n");
        for member in members {
            let name = member.get_name();
            let about = member.get_about().cloned().unwrap_or_default();
            listing += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
        listing.push('\n');
    };
    for (title, names) in groups {
        let members = names
            .iter()
            .filter_map(|name| command.find_subcommand(name));
        add_section(title, members.collect());
    }
    let is_grouped = |name| groups.iter().any(|(_, names)| names.contains(&name));
    let others = visible().filter(|sub| !is_grouped(sub.get_name()));
    add_section("Other", others.collect());
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n\
         {listing}{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    command.help_template(template)
}

/// Adds the AWS CLI's names: `--region` for every `--in`, `--endpoint-url` for every `--endpoint`.
pub(super) fn add_aws_aliases(command: Command) -> Command {
    let is_taken = command.get_arguments().any(|arg| {
        let aliases = arg.get_all_aliases().unwrap_or_default();
        arg.get_long() == Some("region") || aliases.contains(&"region")
    });
    command
        .mut_args(|arg| match arg.get_long() {
            Some("in") if !is_taken => arg.visible_alias("region"),
            Some("endpoint") => arg.visible_alias("endpoint-url"),
            _ => arg,
        })
        .mut_subcommands(add_aws_aliases)
}
