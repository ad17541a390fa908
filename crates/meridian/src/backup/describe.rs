//! Describes backups as text and as JSON.

use kms_node::backup::{About, Trigger};
use kms_recovery::recovered::Recovered;
use kms_types::{Region, RegionMode};
use serde_json::{Value, json};

use crate::version::with_commit;

/// Later backups that do not open, as JSON.
pub(crate) fn left_out(found: &Recovered) -> Value {
    let files = found.left_out().iter();
    files
        .map(|file| json!({ "name": file.name, "why": file.why }))
        .collect()
}

/// What a Region's state is of, in words.
pub(crate) fn text(about: &About) -> String {
    format!(
        "`{}` at {}, log entry {}: {} keys, {} of them multi-Region keys, and {} identity records",
        about.region,
        about.region_time.to_rfc3339(),
        about.log_index,
        about.keys,
        about.multi_region_keys,
        about.identity_records,
    )
}

/// The same as JSON.
pub(crate) fn describe(about: &About) -> Value {
    let provenance = about.provenance();
    json!({
        "region": about.region.to_string(),
        "deployment": about.deployment.to_string(),
        "incarnation": about.incarnation.to_string(),
        "version": about.release(),
        "commit": provenance.commit,
        "mode": provenance.mode.map(RegionMode::as_str),
        "history": provenance.history.map(|id| id.to_string()),
        "trigger": provenance.trigger.map(Trigger::as_str),
        "region_time": about.region_time.to_rfc3339(),
        "log_index": about.log_index,
        "generation": about.generation,
        "voters": about.voters.iter().map(Region::to_string).collect::<Vec<_>>(),
        "keys": about.keys,
        "multi_region_keys": about.multi_region_keys,
        "identity_records": about.identity_records,
    })
}

/// Returns the key count and the history of a backup, for one line of a listing.
pub(super) fn origin(about: &About) -> String {
    let provenance = about.provenance();
    let history = match provenance.history {
        Some(id) => format!("history {id}"),
        None => format!("incarnation {}", about.incarnation),
    };
    let trigger = provenance.trigger;
    let trigger = trigger.map_or("of an earlier release", Trigger::as_str);
    format!(
        "{} keys  {history}  {trigger}  {}",
        about.keys,
        writer(about)
    )
}

/// Names the build that wrote a backup, and its mode.
pub(super) fn writer(about: &About) -> String {
    let provenance = about.provenance();
    let build = with_commit(about.release(), provenance.commit.as_deref());
    let mode = provenance
        .mode
        .map(|mode| format!(" in {} mode", mode.as_str()));
    format!("written by {build}{}", mode.unwrap_or_default())
}
