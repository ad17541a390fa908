//! `meridian version`, and which library computes what.

use clap::Args;
use kms_crypto::modules::{ALGORITHMS, fips_module};
use kms_os::{
    build_info::commit,
    say,
    table::{Align::Left, Table},
};
use serde_json::json;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Flags of `version`.
#[derive(Debug, Args)]
pub(crate) struct VersionArgs {
    /// List each algorithm, its library, and that library's certificate.
    #[arg(long)]
    crypto: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &VersionArgs) {
    if !args.crypto {
        return say::answer(
            args.json,
            &json!({ "version": VERSION, "commit": commit() }),
            || say!("meridian {}", with_commit(VERSION, commit())),
        );
    }
    let answer = json!({
        "version": VERSION,
        "commit": commit(),
        "fips_module": fips_module(),
        "certificate": certificate(),
        "algorithms": ALGORITHMS,
    });
    say::answer(args.json, &answer, print_algorithms);
}

/// Formats a build as `0.2.0 (1a2b3c4d)`. It is escaped, because it may come from a file.
pub(crate) fn with_commit(version: &str, commit: Option<&str>) -> String {
    let commit = commit.map(|commit| format!(" ({commit})"));
    format!("{version}{}", commit.unwrap_or_default())
        .escape_debug()
        .to_string()
}

fn certificate() -> String {
    match fips_module() {
        // Its makers name none, and a number of another version would be a false claim.
        Some(version) => format!("AWS-LC FIPS {version} is submitted to NIST; see the CMVP's list"),
        None => "none; `--features fips` builds with AWS-LC's FIPS module".to_owned(),
    }
}

fn print_algorithms() {
    say!(
        "meridian {}\ncertificate: {}\n",
        with_commit(VERSION, commit()),
        certificate()
    );
    let mut table = Table::new("", &[Left]);
    table.row(["ALGORITHM", "LIBRARY", "USED BY"]);
    for algorithm in ALGORITHMS {
        table.row([
            algorithm.name.to_string(),
            algorithm.library.to_string(),
            algorithm.used_by.to_string(),
        ]);
        if let Some((why, _)) = algorithm.outside.zip(fips_module()) {
            table.note(&format!("not approved: {why}"));
        }
    }
    say!("{table}\nKeys in a PKCS#11 token are used by that token, under its own certificate.");
}
