//! `meridian twin calls`.

use clap::Args;
use kms_client::AwsEnvironment;
use kms_failover::traffic::Traffic;
use kms_os::{say, span::Span};
use serde_json::json;
use std::path::PathBuf;

use crate::{
    Error,
    aws::{endpoints::Endpoints, reader::Reader},
    calls::{
        files,
        lookup::Lookup,
        tally::{ContextValues, Tally},
    },
    report::words::{counted, skipped},
    twin_file::{self, Twin},
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian twin calls prod.twin trail/            trail files downloaded with `aws s3 sync`
  meridian twin calls prod.twin result.csv        the result of the `twin policy --athena` query
  meridian twin calls prod.twin --lookup 24h      the event history, at 25 records per second";

/// As far back as the event history goes.
const MOST_LOOKUP_S: u64 = 90 * 86_400;

/// Flags of `twin calls`.
#[derive(Debug, Args)]
pub struct CallsArgs {
    /// The twin file written by `twin read`.
    twin: PathBuf,
    /// Files or directories of CloudTrail records, as JSON or CSV, optionally compressed with gzip.
    #[arg(
        required_unless_present = "lookup",
        conflicts_with_all = ["lookup", "pages", "profile", "endpoint"]
    )]
    records: Vec<PathBuf>,
    /// Query the CloudTrail event history for this period, ending now: 90m, 24h, 7d.
    #[arg(long, value_name = "SPAN", value_parser = lookup_seconds)]
    lookup: Option<u64>,
    /// The maximum number of 50-record pages per Region, spread over the period. Each page takes
    /// two seconds.
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..))]
    pages: u64,
    /// The AWS profile for --lookup [default: the same credentials as the AWS CLI].
    #[arg(long)]
    profile: Option<String>,
    #[command(flatten)]
    endpoints: Endpoints,
    /// Keep encryption context values. By default, values that no policy or grant mentions are
    /// hashed.
    #[arg(long)]
    keep_context: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

fn lookup_seconds(text: &str) -> Result<u64, String> {
    match text.parse::<Span>()?.as_ms() / 1_000 {
        seconds @ 1..=MOST_LOOKUP_S => Ok(seconds),
        _ => Err("the period must be between 1s and 90d".into()),
    }
}

pub(super) async fn run(args: &CallsArgs, environment: &AwsEnvironment) -> Result<(), Error> {
    let mut twin: Twin = twin_file::load(&args.twin)?;
    let values = match args.keep_context {
        true => ContextValues::Kept,
        false => ContextValues::Hashed,
    };
    let mut tally = Tally::new(&twin.account, values);
    files::read(&args.records, &mut tally)?;
    if let Some(span_s) = args.lookup {
        let regions: Vec<_> = twin.account.regions.keys().cloned().collect();
        let (aws, found) = Reader::open(
            environment,
            args.profile.as_deref(),
            &args.endpoints,
            &regions,
        )
        .await?;
        if found != twin.account.id {
            return Err(Error::OtherAccount {
                found,
                wanted: twin.account.id,
            });
        }
        let lookup = Lookup {
            span_s,
            most_pages: args.pages,
        };
        let checkpoint = twin_file::beside(&args.twin, "lookup");
        let done = lookup.run(&aws, &mut tally, &checkpoint).await;
        done.map_err(|error| Error::Interrupted(Box::new(error)))?;
    }
    twin.traffic = tally.finish()?;
    twin_file::save(&args.twin, &twin)?;
    print(args, &twin.traffic);
    Ok(())
}

fn print(args: &CallsArgs, traffic: &Traffic) {
    let calls = traffic
        .calls
        .iter()
        .map(|(_, count)| *count)
        .fold(0, u64::saturating_add);
    let different = traffic.calls.len() as u64;
    let not_understood = traffic.not_understood_in(None);
    let answer = json!({
        "calls": calls,
        "different": different,
        "left_aside": traffic.left_aside,
        "not_understood": not_understood,
        "sources": traffic.sources,
        "is_sample": traffic.is_sample,
    });
    say::answer(args.json, &answer, || {
        skipped(&traffic.sources)
            .iter()
            .for_each(|line| say!("{line}"));
        for (reason, count) in &not_understood {
            say!("Not understood, {}: {reason}.", counted(*count, "record"));
        }
        say!(
            "Loaded {} of {}.",
            counted(calls, "call"),
            counted(different, "kind")
        );
        traffic
            .left_aside
            .iter()
            .for_each(|(what, count)| say!("Not relevant: {what} ({count})."));
        if traffic.is_sample {
            say!("This is a sample. Use more --pages, a complete export or the files of a trail.");
        }
        say!(
            "Next: meridian twin lose REGION {} --report-dir report/",
            args.twin.display()
        );
    });
}
