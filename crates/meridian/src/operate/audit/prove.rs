//! `meridian audit prove` and `audit check`: that a single record is in a log, for somebody who is
//! shown nothing else of it.

use clap::Args;
use kms_audit::find_record;
use kms_os::{
    file::{read_text_file, write_output},
    say,
};
use kms_tlog::Proof;
use serde_json::json;
use std::path::PathBuf;

use super::{
    logs::{Log, Logs, Memories, unreadable},
    signers::Keys,
};
use crate::failure::Failure;

/// Flags of `audit prove`.
#[derive(Debug, Args)]
pub struct ProveArgs {
    /// The record's `eventID`.
    event: String,
    #[command(flatten)]
    logs: Logs,
    /// The directory to write the record and its proof to.
    #[arg(long, default_value = ".", value_name = "DIR")]
    out: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `audit check`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The unmodified record file (.json) from `audit prove`.
    record: PathBuf,
    /// The proof file (.tlog-proof) from `audit prove`.
    proof: PathBuf,
    /// The Regions' public keys, as `meridian audit keys` prints them.
    #[arg(long, value_name = "FILE")]
    keys: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn prove(args: &ProveArgs) -> Result<(), Failure> {
    let (record, proof) = find(args)?;
    let to = |end: &str| args.out.join(format!("{}.{end}", args.event));
    let record_file = to("json");
    let proof_file = to("tlog-proof");
    write_output(&record_file, record.as_ref())?;
    write_output(&proof_file, proof.to_string().as_bytes())?;
    let answer = json!({ "record": record_file, "proof": proof_file });
    say::answer(args.json, &answer, || {
        say!("{} and {}", record_file.display(), proof_file.display());
    });
    Ok(())
}

/// Goes on behind a log that fails: a copy may have what a node has lost or changed.
fn find(args: &ProveArgs) -> Result<(Vec<u8>, Proof), Failure> {
    let memories = args.logs.memories()?;
    let mut failure = None;
    for log in args.logs.logs()?.into_iter().chain(args.logs.copies()?) {
        match find_in(&log, &args.event, &memories) {
            Ok(Some(found)) => return Ok(found),
            Ok(None) => {}
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    Err(failure.unwrap_or_else(|| Failure::NoRecord(args.event.clone())))
}

fn find_in(
    log: &Log,
    event: &str,
    memories: &Memories,
) -> Result<Option<(Vec<u8>, Proof)>, Failure> {
    let found = find_record(&log.directory, log.node, event);
    let Some(record) = found.map_err(unreadable(&log.directory))? else {
        return Ok(None);
    };
    for name in memories.names_of(log) {
        if let Some(known) = memories.read(name)?
            && let Some(proof) = known.prove(&record).map_err(unreadable(&known.directory))?
        {
            return Ok(Some((record, proof)));
        }
    }
    Err(Failure::NotRemembered(event.to_owned()))
}

pub(super) fn check(args: &CheckArgs) -> Result<(), Failure> {
    let keys = Keys::read(&args.keys)?;
    let unsigned = |error: kms_tlog::NoteError| Failure::Unsigned(error.to_string());
    let proof: Proof = read_text_file(&args.proof)?.parse().map_err(unsigned)?;
    let signers = keys.signers(&proof.checkpoint)?;
    let record = read_text_file(&args.record)?;
    let log = proof.of(record.as_bytes()).map_err(unsigned)?;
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
