//! `meridian twin lose`.

use clap::Args;
use kms_failover::{account::Account, judge::loss::Loss, mend};
use kms_os::{
    file::{private_dir, replace_private},
    say,
};
use kms_types::{KeyId, Region};
use std::path::{Path, PathBuf};
use wildmatch::WildMatch;

use crate::{
    Error,
    report::{Conclusion, Report, html, junit, text, unchecked::Unchecked},
    twin_file::{self, Twin},
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian twin lose us-east-1 prod.twin
  meridian twin lose us-east-1 --to eu-west-1 prod.twin --report-dir report/
  meridian twin lose us-east-1 prod.twin --region-aware 'checkout-*'
  meridian twin lose us-east-1 prod.twin --allow-unjudged 2% --allow-unchecked sample

Makes no requests. The verdict is inconclusive if calls could not be judged, files were skipped or a
check could not be made.";

/// Flags of `twin lose`.
#[derive(Debug, Args)]
pub struct LoseArgs {
    /// The Region whose loss is simulated.
    region: Region,
    /// The twin file written by `twin read` and `twin calls`.
    twin: PathBuf,
    /// The failover Region [default: the other Region, if two were read].
    #[arg(long, value_name = "REGION")]
    to: Option<Region>,
    /// Write report.html, report.json, junit.xml and the proposed fixes (mends.tf, mends.sh) to
    /// this directory.
    #[arg(long = "report-dir", visible_alias = "report", value_name = "DIR")]
    report: Option<PathBuf>,
    /// The name or ARN of a role or user that selects the key ARN for the Region it runs in. `*` is
    /// a wildcard. May be repeated.
    #[arg(long, value_name = "NAME")]
    region_aware: Vec<String>,
    /// A key in the lost Region, and the key that encrypts AWS services' copies of its data in the
    /// failover Region [default: its replica, or the key with the same alias]. May be repeated.
    #[arg(long, value_name = "KEY_ID=KEY_ID", value_parser = key_pair)]
    copy: Vec<(KeyId, KeyId)>,
    /// Pass even if up to this percentage of the calls cannot be judged, and up to this percentage
    /// of the files cannot be read.
    #[arg(long, value_name = "PERCENT", default_value = "0", value_parser = percentage)]
    allow_unjudged: f64,
    /// Pass even if the records are a sample, the organization's policies could not be read, or
    /// request quotas could not be checked.
    #[arg(
        long,
        value_name = "CHECK,...",
        value_delimiter = ',',
        ignore_case = true
    )]
    allow_unchecked: Vec<Unchecked>,
    /// Print the report as JSON.
    #[arg(long)]
    json: bool,
}

/// Parses the value of `--allow-unjudged`.
pub fn percentage(text: &str) -> Result<f64, String> {
    match text.trim_end_matches('%').trim().parse() {
        Ok(percent @ 0.0..=100.0) => Ok(percent),
        _ => Err("expected a percentage from 0 to 100, such as 2.5%".into()),
    }
}

fn key_pair(text: &str) -> Result<(KeyId, KeyId), String> {
    let (original, copy) = text.split_once('=').ok_or("expected KEY_ID=KEY_ID")?;
    let id = |text: &str| text.parse::<KeyId>().map_err(|error| error.to_string());
    Ok((id(original)?, id(copy)?))
}

pub(super) fn run(args: &LoseArgs) -> Result<(), Error> {
    if let Some(dir) = &args.report {
        meridian_report::remove_reports(dir)?;
    }
    let twin: Twin = twin_file::load(&args.twin)?;
    let loss = args.loss(&twin.account)?;
    let report = Report::of(&twin, &loss, args.allow_unjudged, &args.allow_unchecked)?;
    if let Some(dir) = &args.report {
        write(dir, &report)?;
    }
    say::answer(args.json, &report, || {
        say!("{}", text::render(&report));
        match &args.report {
            Some(dir) => say!(
                "Full report with fixes: {}",
                dir.join("report.html").display()
            ),
            None => say!("Add --report-dir DIR for the full report with fixes."),
        }
    });
    match report.verdict {
        Conclusion::Passed => Ok(()),
        Conclusion::Failed => Err(Error::Findings(args.region.clone())),
        Conclusion::Inconclusive if report.totals.survive == 0 => Err(Error::NothingJudged),
        Conclusion::Inconclusive => Err(Error::Inconclusive(report.flags_to_pass().join(" "))),
    }
}

impl LoseArgs {
    fn loss(&self, account: &Account) -> Result<Loss, Error> {
        let to = self.successor(account)?;
        for (region, key) in self
            .copy
            .iter()
            .flat_map(|(original, copy)| [(&self.region, *original), (&to, *copy)])
        {
            if !account
                .regions
                .get(region)
                .is_some_and(|regional| regional.keys.contains_key(&key))
            {
                return Err(Error::NoCopyKey {
                    key,
                    region: region.clone(),
                });
            }
        }
        Ok(Loss {
            region: self.region.clone(),
            to,
            services_keep_copies: true,
            copies: self.copy.iter().copied().collect(),
            region_aware: self
                .region_aware
                .iter()
                .map(|name| WildMatch::new(name))
                .collect(),
        })
    }

    fn successor(&self, account: &Account) -> Result<Region, Error> {
        if !account.regions.contains_key(&self.region) {
            return Err(Error::NotRead(self.region.clone()));
        }
        let others: Vec<&Region> = account
            .regions
            .keys()
            .filter(|region| **region != self.region)
            .collect();
        match (self.to.as_ref(), others.as_slice()) {
            (Some(to), _) | (None, &[to]) if *to != self.region => Ok(to.clone()),
            _ => Err(Error::NoSuccessor(self.region.clone())),
        }
    }
}

fn write(dir: &Path, report: &Report<'_>) -> Result<(), Error> {
    private_dir(dir)?;
    twin_file::save(&dir.join("report.json"), report)?;
    for (name, text) in [
        ("report.html", html::render(report)),
        ("junit.xml", junit::render(report)),
        ("mends.tf", mend::terraform(&report.mends)),
        ("mends.sh", mend::script(&report.mends)),
    ] {
        replace_private(&dir.join(name), text.as_bytes())?;
    }
    Ok(())
}
