//! `meridian bench restore`: how long a Region of many keys is away that loses every disk, and
//! whether anything is missing when it is back.

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use kms_client::{KeyMetadata, KmsClient, Pager};
use kms_os::say;
use kms_types::Region;
use meridian_local::{
    client::client,
    environment::Environment,
    regions::recovery::{Source, back_up, lose_disks, restore_first},
};
use serde::Serialize;
use serde_json::{Value, json};
use std::{
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use crate::{
    error::{self, Error},
    nodes, own_region, plaintext, text, unless_interrupted,
};

/// Examples of the command.
pub(crate) const EXAMPLES: &str = "Examples:
  meridian bench restore
  meridian bench restore --keys 100000 --clients 50 --json";

/// The load is looked at for so long before the backup begins.
const BEFORE: Duration = Duration::from_secs(2);
/// Debug builds with a hundred thousand keys take their time.
const PATIENCE: Duration = Duration::from_secs(600);
/// On a busy machine a call may wait.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// What ListKeys gives at once.
const PAGE: usize = 1_000;

/// Flags of `bench restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// How many keys the Region has.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    keys: u64,
    /// The number of clients that send requests during the backup.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    clients: u64,
    /// The directory for the temporary cluster.
    #[arg(long, value_name = "DIR", default_value = ".meridian")]
    data_dir: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct Figures {
    keys: u64,
    clients: usize,
    /// Encrypt, by all clients, before the backup and while it was taken.
    calls_per_second: f64,
    calls_per_second_meanwhile: f64,
    backup_seconds: f64,
    backup_bytes: u64,
    /// From the loss of the last disk until calls are answered.
    away_seconds: f64,
    /// Keys that are not listed any more.
    missing: u64,
    /// Ciphertexts from before that do not open.
    closed: usize,
}

pub(crate) async fn run(args: &RestoreArgs) -> Result<(), Error> {
    let (environment, region) = own_region(&args.data_dir).await?;
    let measured = unless_interrupted(measure(args, &environment, &region)).await;
    environment.close(false).await?;
    let figures = measured?;
    if args.json {
        say!(
            "{}",
            serde_json::to_string_pretty(&figures).unwrap_or_default()
        );
        return Ok(());
    }
    say!(
        "{} keys, {} clients that encrypt\nbackup   {:.1} s, {} KiB; {:.0} calls a second \
         meanwhile, {:.0} before\nrestore  {:.1} s from the loss of the last disk to the first \
         response\nmissing  {} keys; {} ciphertexts do not decrypt",
        figures.keys,
        figures.clients,
        figures.backup_seconds,
        figures.backup_bytes.div_ceil(1_024),
        figures.calls_per_second_meanwhile,
        figures.calls_per_second,
        figures.away_seconds,
        figures.missing,
        figures.closed,
    );
    Ok(())
}

async fn measure(
    args: &RestoreArgs,
    environment: &Environment,
    region: &Region,
) -> Result<Figures, Error> {
    let clients = usize::try_from(args.clients).unwrap_or(usize::MAX);
    let kms = caller(environment, region).await?;
    let sealed: Vec<(String, String)> = stream::iter(0..args.keys)
        .map(|_| new_key(&kms))
        .buffer_unordered(clients)
        .try_collect()
        .await?;

    // Everybody encrypts, before the backup and while it is taken.
    let backup = environment.dir.root().join("restore.backup");
    let calls = AtomicU64::new(0);
    let load = stream::iter(sealed.iter().cycle())
        .map(|(key, _)| seal(&kms, key))
        .buffer_unordered(clients)
        .try_for_each(|_| {
            calls.fetch_add(1, Ordering::Relaxed);
            std::future::ready(Ok(()))
        });
    let taking = async {
        let (before, _) = rate_during(&calls, tokio::time::sleep(BEFORE)).await;
        let taking = back_up(&environment.dir, region, &backup);
        let (meanwhile, (taken, time)) = rate_during(&calls, taking).await;
        taken?;
        Ok::<_, Error>((before, meanwhile, time))
    };
    let (calls_per_second, calls_per_second_meanwhile, backup_time) = tokio::select! {
        taken = taking => taken?,
        // It has no end but a failure.
        load = load => return Err(load.err().unwrap_or(Error::Interrupted)),
    };
    let backup_bytes = std::fs::metadata(&backup).map_err(error::broken)?.len();

    let lost = lose_disks(&environment.dir, region).await?;
    let began = Instant::now();
    let until = began + PATIENCE;
    restore_first(&environment.dir, lost, &Source::Backup(backup), until).await?;
    environment.refresh()?;
    let kms = caller(environment, region).await?;
    let (_, first) = sealed
        .first()
        .ok_or(Error::Range("--keys must be at least 1"))?;
    while !opens(&kms, first).await {
        if Instant::now() > until {
            return Err(Error::NoLeader(region.clone()));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let away = began.elapsed();

    let found = count_keys(&kms).await?;
    let closed = stream::iter(&sealed)
        .map(|(_, blob)| opens(&kms, blob))
        .buffer_unordered(clients)
        .filter(|opens| std::future::ready(!opens))
        .count()
        .await;
    Ok(Figures {
        keys: args.keys,
        clients,
        calls_per_second,
        calls_per_second_meanwhile,
        backup_seconds: backup_time.as_secs_f64(),
        backup_bytes,
        away_seconds: away.as_secs_f64(),
        missing: args.keys.saturating_sub(found),
        closed,
    })
}

/// How many calls a second there are while something is done, what comes of that, and how long it
/// takes.
async fn rate_during<T>(calls: &AtomicU64, work: impl Future<Output = T>) -> (f64, (T, Duration)) {
    let before = calls.load(Ordering::Relaxed);
    let began = Instant::now();
    let done = work.await;
    let time = began.elapsed();
    let made = calls.load(Ordering::Relaxed) - before;
    (made as f64 / time.as_secs_f64(), (done, time))
}

async fn caller(environment: &Environment, region: &Region) -> Result<KmsClient, Error> {
    let (_, leader) = nodes(environment, region).await?;
    Ok(client(&format!("http://{leader}"), region, CALL_TIMEOUT))
}

async fn call(kms: &KmsClient, operation: &str, body: Value) -> Result<Value, Error> {
    kms.call(operation, body)
        .await
        .map_err(|error| Error::Call {
            operation: operation.to_owned(),
            error,
        })
}

/// A new key, and something sealed under it.
async fn new_key(kms: &KmsClient) -> Result<(String, String), Error> {
    let made = call(kms, "CreateKey", json!({})).await?;
    let key = KeyMetadata::parse(&made).map_err(error::broken)?.key_id;
    let sealed = seal(kms, &key).await?;
    Ok((key, sealed))
}

async fn seal(kms: &KmsClient, key: &str) -> Result<String, Error> {
    let body = json!({ "KeyId": key, "Plaintext": plaintext() });
    text(&call(kms, "Encrypt", body).await?, "/CiphertextBlob")
}

async fn opens(kms: &KmsClient, sealed: &str) -> bool {
    let opened = call(kms, "Decrypt", json!({ "CiphertextBlob": sealed })).await;
    opened.is_ok_and(|answer| text(&answer, "/Plaintext").is_ok_and(|text| text == plaintext()))
}

async fn count_keys(kms: &KmsClient) -> Result<u64, Error> {
    let mut found = 0;
    let mut pager = Pager::new("Keys", json!({ "Limit": PAGE }));
    while let Some(input) = pager.next_input() {
        pager.add(call(kms, "ListKeys", input).await?);
        found += pager.entries.drain(..).len() as u64;
    }
    Ok(found)
}
