//! `meridian twin read`.

use clap::Args;
use kms_client::AwsEnvironment;
use kms_failover::account::Account;
use kms_os::say;
use kms_types::Region;
use serde_json::json;
use std::{fs, path::PathBuf};

use crate::{
    Error,
    aws::{endpoints::Endpoints, journal::Journal, reader::Reader},
    read,
    report::words::counted,
    twin_file::{self, Twin},
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian twin read --regions us-east-1,eu-west-1 -o prod.twin
  meridian twin read --profile prod --regions us-east-1,us-west-2,eu-west-1 -o prod.twin
  meridian twin read --endpoint https://kms.example --regions us-east-1,eu-west-1 -o own.twin

Makes only the calls that `twin policy` lists, at a quarter of their quotas: 25 keys per second in
each Region. If it is interrupted, run the same command again to resume.";

const OTHER_PARTITIONS: [&str; 5] = ["cn-", "us-gov-", "us-iso", "eu-iso", "eusc-"];

/// Flags of `twin read`.
#[derive(Debug, Args)]
pub struct ReadArgs {
    /// The Regions to read, including the failover Regions.
    #[arg(
        long,
        required = true,
        value_delimiter = ',',
        value_name = "REGION,..."
    )]
    regions: Vec<Region>,
    /// The file to write.
    #[arg(long, short, value_name = "FILE")]
    output: PathBuf,
    /// The AWS profile to use [default: the same credentials as the AWS CLI].
    #[arg(long)]
    profile: Option<String>,
    #[command(flatten)]
    endpoints: Endpoints,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &ReadArgs, environment: &AwsEnvironment) -> Result<(), Error> {
    let is_elsewhere = |region: &&Region| {
        OTHER_PARTITIONS
            .iter()
            .any(|prefix| region.as_str().starts_with(prefix))
    };
    if let Some(region) = args.regions.iter().find(is_elsewhere) {
        return Err(Error::OtherPartition(region.to_string()));
    }
    let (aws, id) = Reader::open(
        environment,
        args.profile.as_deref(),
        &args.endpoints,
        &args.regions,
    )
    .await?;
    let journal = twin_file::beside(&args.output, "partial");
    let aws = aws.with_journal(Journal::open(&journal, id)?);
    let account = read::account(&aws, id, &args.regions).await;
    let twin = Twin::new(account.map_err(|error| Error::Interrupted(Box::new(error)))?);
    twin_file::save(&args.output, &twin)?;
    fs::remove_file(&journal).map_err(Error::file(&journal))?;
    print(args, &twin.account);
    Ok(())
}

fn print(args: &ReadArgs, account: &Account) {
    let keys = account.keys().count() as u64;
    let roles = account.role_count() as u64;
    let answer =
        json!({ "account": account.id, "keys": keys, "roles": roles, "gaps": account.gaps });
    say::answer(args.json, &answer, || {
        say!(
            "Account {}: {} and {}.",
            account.id,
            counted(keys, "key"),
            counted(roles, "role")
        );
        account.gaps.iter().for_each(|gap| say!("{gap}"));
        say!(
            "Next: meridian twin calls {} --lookup 24h",
            args.output.display()
        );
    });
}
