//! Returns a running local cluster to the state that it had before a drill.

use futures::future::join_all;
use kms_admin::{access::Access, confirm::ConfirmArgs, key_stop::KeyControl};
use kms_client::{KeyDescription, Pager};
use kms_os::{error::explain, say_err};
use kms_procedures::eviction::Eviction;
use kms_types::Region;
use meridian_local::{
    control,
    environment::Environment,
    fault::{Fault, FaultRecord},
    faults,
    layout::{Cluster, DataDir},
    links::LinkReport,
    operator,
    report::Report,
};
use serde_json::json;
use std::{
    cell::RefCell,
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::sleep;

use crate::{
    callers::{Callers, text},
    definition::Definition,
    error::Error,
    failback::OriginalPrimaries,
    guard, impact,
    observer::CreatedResources,
    wording::counted,
};

/// For the nodes that an interrupted drill has only just started.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(100);

type AnyError = Box<dyn std::error::Error>;

/// The state before the drill, and what it has created since.
pub(crate) struct Cleanup {
    /// Absent if the drill cannot move the user's keys.
    pub(crate) primaries: Option<OriginalPrimaries>,
    pub(crate) created: RefCell<CreatedResources>,
    dir: DataDir,
    cluster: Arc<Cluster>,
    /// A `heal` step ends the user's faults too, and a fault of the drill may replace one.
    faults: Vec<FaultRecord>,
    links: Vec<LinkReport>,
}

impl Cleanup {
    pub(crate) async fn new(
        environment: &Environment,
        report: Report,
        definition: &Definition,
    ) -> Result<Self, Error> {
        let dir = &environment.dir;
        let cluster = environment.cluster();
        let has_commands = impact::has_commands(definition);
        let primaries = impact::may_move_keys(definition)
            .then(|| OriginalPrimaries::new(dir.clone(), cluster.clone(), has_commands));
        if let Some(primaries) = &primaries {
            primaries.note().await;
        }
        let mut faults = faults::list(dir).await?;
        faults.retain(|record| match &record.fault {
            Fault::Call(call) if call.times.or(call.for_ms).is_some() => false,
            _ => record.active && impact::may_end_faults(definition),
        });
        Ok(Self {
            primaries,
            created: RefCell::default(),
            dir: dir.clone(),
            cluster,
            faults,
            links: report.links,
        })
    }

    /// Fails back, and removes what the drill has created. Returns the lines that say what is left.
    pub(crate) async fn restore_resources(&self) -> Result<Vec<String>, Error> {
        let deadline = Instant::now() + START_TIMEOUT;
        while !control::report(&self.dir).await?.serves() && Instant::now() < deadline {
            sleep(POLL).await;
        }
        let access = operator::access(&self.dir, &self.cluster.regions)?;
        let CreatedResources {
            keys: mut own_keys,
            users,
            unconfirmed,
        } = self.created.take();
        let regions = Vec::from_iter(self.cluster.data_regions().map(|it| it.name.clone()));
        let callers = Callers::new(&self.cluster.endpoint(), &regions, Arc::default());
        let mut remaining = Vec::new();
        for region in unconfirmed {
            if let Err(error) = find_own_keys(&callers, &region, &mut own_keys).await {
                remaining.push(format!(
                    "Could not search {region} for the key of an unanswered CreateKey: {error}"
                ));
            }
        }
        if let Some(primaries) = &self.primaries {
            remaining.extend(primaries.restore(&access, &own_keys).await);
        }
        for user in users {
            if let Err(error) = user.iam.delete_user(&user.key).await {
                remaining.push(format!("Could not delete the drill's IAM user: {error}"));
            }
        }
        for region in self.cluster.data_regions() {
            if let Err(error) = acknowledge_own_alarms(&access, &region.name, &own_keys).await {
                let why = explain(&*error);
                remaining.push(format!(
                    "Could not check the alarms of {}: {why}",
                    region.name
                ));
            }
        }
        let retirements = own_keys.iter().map(async |key| {
            let deadline = Instant::now() + DELETION_TIMEOUT;
            loop {
                match retire(&access, &callers, &regions, key).await {
                    Err(_) if Instant::now() < deadline => sleep(POLL).await,
                    result => return result,
                }
            }
        });
        let mut retired = 0;
        for (key, result) in own_keys.iter().zip(join_all(retirements).await) {
            match result {
                Ok(()) => retired += 1,
                Err(error) => remaining.push(format!(
                    "Could not schedule the deletion of the drill's key {key}: {}",
                    explain(&*error)
                )),
            }
        }
        say_err!(
            "Scheduled the deletion of {}.",
            counted(retired, "drill key")
        );
        Ok(remaining)
    }

    /// Injects the user's faults again if the drill has ended them.
    pub(crate) async fn restore_faults(&self) -> Result<(), Error> {
        let records = faults::list(&self.dir).await?;
        // A fault that is healed between only some of its nodes stays active.
        let has_other_links = control::report(&self.dir).await?.links != self.links;
        for earlier in &self.faults {
            let is_active = records.iter().any(|it| it.id == earlier.id && it.active);
            if !is_active || has_other_links && matches!(earlier.fault, Fault::Link { .. }) {
                faults::inject(&self.dir, earlier.fault.clone(), Some(earlier.seed)).await?;
                say_err!("Restored your fault: {}", earlier.description);
            }
        }
        Ok(())
    }
}

/// Adds the keys of `region` that the drill has created without learning their ids.
async fn find_own_keys(
    callers: &Callers,
    region: &Region,
    own_keys: &mut BTreeSet<String>,
) -> Result<(), AnyError> {
    let call = |operation, body| callers.persist(region, operation, body, DELETION_TIMEOUT);
    let mut pager = Pager::new("Keys", json!({ "Limit": 1_000 }));
    while let Some(input) = pager.next_input() {
        pager.add(call("ListKeys", input).await?);
    }
    for key in pager.entries.iter().filter_map(|it| text(it, "/KeyId")) {
        match call("GetKeyPolicy", json!({ "KeyId": key })).await {
            Ok(response) if text(&response, "/Policy").is_some_and(guard::is_in) => {
                own_keys.insert(key.to_owned());
            }
            // The drill may read the policies of all its keys.
            Err(error) if error.code != "AccessDeniedException" => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

/// Deletes the key's aliases and schedules its deletion.
async fn retire(
    access: &Access,
    callers: &Callers,
    regions: &[Region],
    key: &str,
) -> Result<(), AnyError> {
    let mut copies = Vec::new();
    let mut aliases = Vec::new();
    let mut is_stopped = false;
    for region in regions {
        let body = json!({ "KeyId": key });
        let copy = match callers.once(region, "DescribeKey", body).await {
            Err(error) if error.code == "NotFoundException" => continue,
            response => KeyDescription::parse(&response?)?,
        };
        is_stopped |= copy.effective_state() != copy.metadata.key_state;
        copies.push((region, copy.metadata));
        let body = json!({ "KeyId": key, "Limit": 100 });
        let response = callers.once(region, "ListAliases", body).await?;
        let entries = response.get("Aliases").and_then(|it| it.as_array());
        let names = entries.into_iter().flatten();
        let names = names.filter_map(|alias| text(alias, "/AliasName"));
        aliases.extend(names.map(|name| (region, name.to_owned())));
    }
    // A `stop-key` step was cut short, and deleting a stopped key raises an alarm.
    if is_stopped {
        let contacts = access.region_contacts();
        let control = KeyControl::find(access.operator(), &contacts, key, DELETION_TIMEOUT);
        for confirmation in control.await?.resume().await?.regions.into_values() {
            confirmation?;
        }
    }
    for (region, name) in aliases {
        let body = json!({ "AliasName": name });
        callers.once(region, "DeleteAlias", body).await?;
    }
    for (region, metadata) in &copies {
        if !metadata.key_state.ends_with("Deletion") {
            let body = json!({ "KeyId": key, "PendingWindowInDays": 7 });
            callers.once(region, "ScheduleKeyDeletion", body).await?;
        }
    }
    // A replica that is pending deletion cannot be promoted, so for a week every promotion of
    // a whole Region would end incomplete. The primary keeps the material until it is deleted.
    for (region, metadata) in copies {
        let primary = metadata.multi_region_configuration.into_iter();
        let primary = primary.filter(|it| it.primary_key.region == region.as_str());
        for replica in primary.flat_map(|it| it.replica_keys) {
            let replica: Region = replica.region.parse()?;
            let confirm = ConfirmArgs::typed(&replica);
            let mut leader = access.leader(Some(region)).await?;
            let eviction = Eviction::prepare(&mut leader, &replica, Some(key.parse()?), &confirm);
            let mut report = eviction.await?.execute(leader).await?;
            report.remainders.pop().map_or(Ok(()), Err)?;
        }
    }
    Ok(())
}

/// A promotion that abandons a rotation of the drill raises an alarm. An acknowledgement ends all
/// of a Region's, so they stay unless they name only the drill's keys.
async fn acknowledge_own_alarms(
    access: &Access,
    region: &Region,
    own_keys: &BTreeSet<String>,
) -> Result<(), AnyError> {
    let mut leader = access.leader(Some(region)).await?;
    let alarms = leader.status(Default::default()).await?.alarms;
    if !alarms.is_empty() && alarms.iter().all(|alarm| names_only(alarm, own_keys)) {
        leader.acknowledge_alarms(Default::default()).await?;
    }
    Ok(())
}

/// A node reports an alarm only as text, which lists its subjects in parentheses.
fn names_only(alarm: &str, keys: &BTreeSet<String>) -> bool {
    let subjects = alarm.split(['(', ')']).nth(1);
    subjects.is_some_and(|list| list.split(", ").all(|subject| keys.contains(subject)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_is_the_drills_only_if_it_names_no_other_subject() {
        let own = BTreeSet::from(["a".to_owned(), "b".to_owned()]);
        assert!(names_only("abandoned (a, b). Acknowledge it", &own));
        for alarm in ["abandoned (a, c)", "abandoned (a and more)", "lost ()", "a"] {
            assert!(!names_only(alarm, &own), "{alarm}");
        }
    }
}
