//! `meridian audit prove` and `audit check`: that a single record is in a log, for somebody who is
//! shown nothing else of it.

use clap::Args;
use kms_audit::find_record;
use kms_tlog::Proof;
use meridian_local::say;
use serde_json::json;
use std::{fs, path::PathBuf};

use super::{signers::Keys, verify::Logs};
use crate::failure::Failure;

/// Flags of `audit prove`.
#[derive(Debug, Args)]
pub struct ProveArgs {
    /// The record's `eventID`.
    event: String,
    #[command(flatten)]
    logs: Logs,
    /// Where the two files go.
    #[arg(long, default_value = ".", value_name = "DIR")]
    out: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `audit check`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The record, byte for byte as the log has it.
    record: PathBuf,
    /// What `audit prove` has written beside it.
    proof: PathBuf,
    /// The Regions' public keys, as `meridian audit keys` prints them.
    #[arg(long, value_name = "FILE")]
    keys: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn prove(args: &ProveArgs) -> Result<(), Failure> {
    for known in args.logs.known()? {
        let Some(record) = find_record(&known.directory, known.node, &args.event)? else {
            continue;
        };
        let proof = known.remembered.prove(&record);
        let proof = proof.ok_or_else(|| Failure::NotRemembered(args.event.clone()))?;
        let to = |end: &str| args.out.join(format!("{}.{end}", args.event));
        let record_file = to("json");
        let proof_file = to("tlog-proof");
        fs::write(&record_file, record)?;
        fs::write(&proof_file, proof.to_string())?;
        let answer = json!({ "record": record_file, "proof": proof_file });
        say::answer(args.json, &answer, || {
            say!("{} and {}", record_file.display(), proof_file.display());
        });
        return Ok(());
    }
    Err(Failure::NoRecord(args.event.clone()))
}

pub(super) fn check(args: &CheckArgs) -> Result<(), Failure> {
    let keys = Keys::read(&args.keys)?;
    let unsigned = |error: kms_tlog::NoteError| Failure::Unsigned(error.to_string());
    let proof: Proof = fs::read_to_string(&args.proof)?.parse().map_err(unsigned)?;
    let signers = keys.signers(&proof.checkpoint)?;
    let log = proof.of(&fs::read(&args.record)?).map_err(unsigned)?;
    let log = log.ok_or(Failure::NotGenuine)?;
    let answer = json!({
        "log": log.origin,
        "index": proof.index,
        "records": log.size,
        "signedBy": signers.regions,
    });
    say::answer(args.json, &answer, || {
        say!(
            "It is record {} of {}, which had {} records when {signers} signed it.",
            proof.index,
            log.origin,
            log.size
        );
    });
    Ok(())
}
