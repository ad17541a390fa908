//! `meridian region status`.

use clap::Args;
use kms_admin::{
    AdminError, OperatorError,
    access::Access,
    health::Observations,
    operator::{BackupView, DirectoryView, NodeView, PeerView},
};
use kms_os::{
    say,
    span::Span,
    verdict::{CheckError, Checks},
};
use kms_procedures::serving::observe_when_ready;
use kms_types::{Availability, Region};
use meridian_local::region_notes::{MAX_DETAILED_REGIONS, is_in_sync};

use super::health::{MissingRegions, Report};
use crate::{failure::Failure, operate::target::Target};

/// Flags of `region status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Show only this Region.
    #[arg(long = "in", value_name = "REGION")]
    pub(super) region: Option<Region>,
    #[command(flatten)]
    pub(super) access: Target,
    /// Print JSON.
    #[arg(long)]
    pub(super) json: bool,
}

/// Runs the command.
pub(super) async fn status(args: &StatusArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let seen = observe_when_ready(&access).await.map_err(silence_is_bad)?;
    let (reports, missing) = collect(args, &access, &seen)?;
    say::answer(args.json, &reports, || {
        let is_brief = args.region.is_none()
            && reports
                .iter()
                .any(|it| it.view.peers.len() >= MAX_DETAILED_REGIONS);
        let mut ordered = Vec::from_iter(&reports);
        // The end of a long output is what stays on the screen.
        ordered.sort_by_key(|it| is_brief && it.availability != Availability::Healthy);
        for report in ordered {
            print_report(report);
            print_peers(&report.view.peers, is_brief);
        }
        for region in &missing.unreachable_regions {
            say!("{region}\n  alarm: no node of this Region responds");
            say!(
                "  availability  {}",
                seen.judge(region).availability.as_str()
            );
        }
        for region in &missing.unchecked_regions {
            let why = kms_procedures::ProcedureError::UnlistedRegion(region.clone());
            say!("{region}\n  not checked: {why}");
        }
    });
    let has_alarm = reports.iter().any(|it| !it.view.alarms.is_empty());
    let has_silent_node = reports.iter().any(|it| !it.unreachable_nodes.is_empty());
    let checks = Checks::default()
        .fail_if(
            has_alarm || !missing.unreachable_regions.is_empty(),
            "there is an alarm",
        )
        .fail_if(has_silent_node, "a node does not respond")
        .skip_if(
            !missing.unchecked_regions.is_empty(),
            "not every Region could be checked",
        );
    Ok(checks.conclude()?)
}

/// A silent node is an alarm, also if no other node is left to report it.
pub(super) fn silence_is_bad(error: OperatorError) -> Failure {
    match &error {
        OperatorError::Silent { .. }
        | OperatorError::Node {
            error: AdminError::Unavailable(_),
            ..
        } => CheckError::Failed(kms_os::error::explain(&error)).into(),
        _ => error.into(),
    }
}

/// Returns the reports of the Regions that respond, and the names of the others.
pub(super) fn collect(
    args: &StatusArgs,
    access: &Access,
    seen: &Observations,
) -> Result<(Vec<Report>, MissingRegions), Failure> {
    let responses = &seen.views;
    let mut views = responses.clone();
    let expected = access.regions().map(|(region, _)| region);
    let unreachable_regions = expected
        .filter(|region| args.region.as_ref().is_none_or(|only| only == *region))
        .filter(|region| responses.iter().all(|view| view.region != region.as_str()))
        // The operators' folder still lists a Region that was removed.
        .filter(|region| responses.iter().any(|view| has_voter(view, region)))
        .map(Region::to_string)
        .collect();
    if let Some(region) = &args.region {
        views.retain(|view| view.region == region.as_str());
        if views.is_empty() {
            return Err(Failure::Silent(region.clone()));
        }
    }
    // Whoever leads knows most; of a Region without a leader everybody is shown.
    views.retain(|view| {
        let leader = seen.best_view(&view.region).filter(|best| best.is_leader());
        leader.is_none_or(|leader| leader.node == view.node)
    });
    let missing = MissingRegions {
        unreachable_regions,
        unchecked_regions: match args.region {
            Some(_) => Vec::new(),
            None => access.unlisted_regions(&views),
        },
    };
    let report = |view| Report::new(view, seen, missing.clone());
    Ok((views.into_iter().map(report).collect(), missing))
}

fn has_voter(view: &NodeView, region: &Region) -> bool {
    let mut voters = view.directory.iter().flat_map(|it| &it.voters);
    voters.any(|voter| voter == region.as_str())
}

fn print_report(
    Report {
        view,
        warnings,
        availability,
        ..
    }: &Report,
) {
    say!(
        "{}  node {} ({})  term {}  applied {}  keys {} ({} multi-Region)",
        view.region,
        view.node,
        view.role,
        view.term,
        view.applied
            .map_or_else(|| "-".to_owned(), |index| index.to_string()),
        view.keys,
        view.multi_region_keys
    );
    say!("  availability  {}", availability.as_str());
    if view.directory.is_some() {
        say!("  feature level  {}", view.level);
    }
    if let Some(wait) = &view.level_wait {
        say!("    the next level waits for {wait}");
    }
    if let Some(home) = &view.identity.home {
        let lag = view
            .identity
            .lag
            .map_or_else(|| "-".to_owned(), |lag| lag.to_string());
        say!(
            "  identities  home {home}  changes {}  lag {lag}",
            view.identity.sequence
        );
    } else if !view.domain_keys.is_empty() {
        say!("  identities  not synchronized: this Region knows of no identity home yet");
    }
    if !view.root_key_tokens.is_empty() {
        say!(
            "  root key  held by tokens {}",
            view.root_key_tokens.join(", ")
        );
    }
    print_own_keys(view);
    view.backup.iter().for_each(print_backup);
    view.directory.iter().for_each(print_directory);
    view.alarms
        .iter()
        .for_each(|alarm| say!("  alarm: {alarm}"));
    warnings
        .iter()
        .for_each(|warning| say!("  warning: {warning}"));
}

fn print_peers(peers: &[PeerView], is_brief: bool) {
    let (healthy, others): (Vec<_>, Vec<_>) =
        peers.iter().partition(|it| is_brief && is_healthy(it));
    if let Some(age_ms) = healthy.iter().filter_map(|it| it.canary_age_ms).max() {
        say!(
            "  to {} of {} peers  lag 0  canary at most {age_ms} ms",
            healthy.len(),
            peers.len()
        );
    }
    others.into_iter().for_each(print_peer);
}

fn is_healthy(peer: &PeerView) -> bool {
    is_in_sync(peer.lag, peer.canary_age_ms)
        && !peer.isolated
        && peer.alarms.is_empty()
        && peer.rotations_waiting == 0
        && peer.rotations_held_up.is_empty()
        && peer.last_refusal.is_none()
}

/// Only while the Region goes over to other ones: else there is nothing to follow.
fn print_own_keys(view: &NodeView) {
    if let [earlier @ .., newest] = view.domain_keys.as_slice()
        && !earlier.is_empty()
    {
        let waiting: u64 = earlier.iter().map(|key| key.materials).sum();
        say!(
            "  domain key {}  {} materials, {waiting} to be rewrapped",
            newest.version,
            newest.materials
        );
    }
    if view.root_keys.len() > 1 {
        say!(
            "  {} root keys can unlock the Region: `meridian root-key retire` retires the old ones",
            view.root_keys.len()
        );
    }
}

fn print_backup(backup: &BackupView) {
    // Whole seconds: it is about what would be lost.
    let span = |ms| Span::from_ms(ms / 1_000 * 1_000);
    say!(
        "  backup  {} old  {} KiB  in {}, full backup {} ago",
        span(backup.age_ms),
        backup.bytes.div_ceil(1_024),
        backup.place,
        span(backup.whole_age_ms),
    );
}

fn print_directory(directory: &DirectoryView) {
    say!(
        "  directory {}  {}",
        directory.generation,
        directory.voters.join(" ")
    );
    if let Some(next) = directory.next_generation {
        let voters = directory.next_voters.join(" ");
        say!("    proposed: {next}  {voters}");
    }
    if let Some(pending) = &directory.pending {
        say!(
            "    {} as soon as enough Regions respond: {} has proposed it, and `meridian region \
             withdraw` cancels it",
            pending.change,
            pending.proposer
        );
    }
    let notes = [
        (
            directory.removed,
            "this Region was removed from the deployment and does not serve".to_owned(),
        ),
        (
            !directory.votes,
            "this Region is new, and votes once it has synchronized with the others".to_owned(),
        ),
        (
            directory.reading,
            "synchronizing the records from before the last membership change".to_owned(),
        ),
        (
            !directory.isolated.is_empty(),
            format!("replication stopped with {}", directory.isolated.join(", ")),
        ),
    ];
    notes
        .iter()
        .filter(|(applies, _)| *applies)
        .for_each(|(_, note)| say!("    {note}"));
    if let Some(peer) = &directory.rolled_back_by {
        say!("    this Region was rolled back, as {peer} detected, and does not serve");
        say!("    stop its nodes, and run `meridian recover`");
    }
}

fn print_peer(peer: &PeerView) {
    let heard = peer.last_heard_ms.map_or_else(
        || "no contact yet".to_owned(),
        |ms| format!("last contact {ms} ms ago"),
    );
    let lag = peer
        .lag
        .map_or_else(|| "-".to_owned(), |lag| lag.to_string());
    let age = peer
        .canary_age_ms
        .map_or_else(|| "-".to_owned(), |ms| format!("{ms} ms"));
    say!(
        "  to {} ({})  lag {lag}  canary {age}  {heard}",
        peer.region,
        peer.role
    );
    peer.alarms
        .iter()
        .for_each(|alarm| say!("    earlier alarm: {alarm}"));
    peer.rotations_held_up
        .iter()
        .for_each(|key| say!("    rotation of {key} waits for it"));
    if let Some(more) = peer.more_rotations() {
        say!("    {more} more rotations wait for it");
    }
    if let Some(why) = &peer.last_refusal {
        let count: u64 = peer.refused.values().sum();
        say!("    earlier messages refused: {count}, the last at {why}");
    }
}
