//! Returns a running local cluster to the state that it had before a drill.

use futures::future::join_all;
use kms_admin::{access::Access, confirm::ConfirmArgs, key_stop::KeyControl};
use kms_client::KeyDescription;
use kms_os::{error::explain, say_err, system::now};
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
    seen_calls::{MAX_CALLS, SeenCall},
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
    impact,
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
    began_ms: u64,
    earlier_successes: u64,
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
            began_ms: now().as_millis(),
            earlier_successes: successes(&report),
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
            keys: own_keys,
            users,
            unconfirmed,
        } = self.created.take();
        let mut remaining = match &self.primaries {
            Some(primaries) => primaries.restore(&access, &own_keys).await,
            None => Vec::new(),
        };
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
        for region in unconfirmed {
            say_err!(
                "A CreateKey in {region} had no clear result, so an unused drill key may remain there."
            );
        }
        let succeeded =
            successes(&control::report(&self.dir).await?).saturating_sub(self.earlier_successes);
        let calls = control::calls(&self.dir, 0).await?;
        let retirements = own_keys.iter().map(async |key| {
            let deadline = Instant::now() + DELETION_TIMEOUT;
            while !may_protect_data(key, &calls, self.began_ms, succeeded) {
                match self.retire(&access, key).await {
                    Err(_) if Instant::now() < deadline => sleep(POLL).await,
                    result => return result,
                }
            }
            Ok(false)
        });
        let mut retired = 0;
        for (key, result) in own_keys.iter().zip(join_all(retirements).await) {
            match result {
                Ok(true) => retired += 1,
                Ok(false) => say_err!("Kept {key}: another client may have used it."),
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

    /// Deletes the key's aliases and schedules its deletion. Returns `false`, and changes nothing,
    /// if the user has given it an alias.
    async fn retire(&self, access: &Access, key: &str) -> Result<bool, AnyError> {
        let regions = Vec::from_iter(self.cluster.data_regions().map(|it| it.name.clone()));
        let callers = Callers::new(&self.cluster.endpoint(), &regions, Arc::default());
        let mut copies = Vec::new();
        let mut aliases = Vec::new();
        let mut is_stopped = false;
        for region in &regions {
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
        if !aliases.iter().all(|(_, name)| name.contains(key)) {
            return Ok(false);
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
                let eviction =
                    Eviction::prepare(&mut leader, &replica, Some(key.parse()?), &confirm);
                let mut report = eviction.await?.execute(leader).await?;
                report.remainders.pop().map_or(Ok(()), Err)?;
            }
        }
        Ok(true)
    }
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

fn successes(report: &Report) -> u64 {
    report.clients.iter().map(|tally| tally.succeeded).sum()
}

/// `calls` are the newest requests of clients other than the drill, of which `succeeded` have since
/// `began_ms`. The drill's own aliases contain the key id.
fn may_protect_data(key: &str, calls: &[SeenCall], began_ms: u64, succeeded: u64) -> bool {
    let recent = calls.iter().filter(|call| call.time_ms >= began_ms);
    // The list is bounded, and users can clear it.
    let listed = recent.clone().filter(|call| call.status == Some(200));
    let has_gap = recent.clone().count() >= MAX_CALLS || (listed.count() as u64) < succeeded;
    let mut unrefused = recent.filter(|call| !matches!(call.status, Some(400..500)));
    has_gap
        || unrefused.any(|call| match call.operation.as_str() {
            // The gateway does not note the destination key.
            "ReEncrypt" => true,
            name => {
                (["Encrypt", "CreateGrant", "CreateAlias", "UpdateAlias"].contains(&name)
                    || name.starts_with("GenerateDataKey"))
                    && call.key.as_ref().is_some_and(|named| named.contains(key))
            }
        })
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

    #[test]
    fn a_key_is_kept_if_another_client_may_have_encrypted_under_it() {
        let call = |operation: &str, key: &str, status, time_ms| SeenCall {
            id: 1,
            time_ms,
            region: "us-east-1".parse().unwrap(),
            operation: operation.into(),
            caller: String::new(),
            client: String::new(),
            key: Some(key.into()),
            fault: None,
            status,
            error: None,
            duration_ms: None,
        };
        let unrelated = call("Encrypt", "other", Some(200), 10);
        assert!(may_protect_data(
            "mrk-1",
            std::slice::from_ref(&unrelated),
            10,
            2
        ));
        for (calls, expected) in [
            (vec![call("Encrypt", "mrk-1", Some(200), 10)], true),
            (
                vec![call("GenerateDataKey", "alias/drill/mrk-1/2", None, 10)],
                true,
            ),
            (vec![call("CreateAlias", "mrk-1", Some(200), 10)], true),
            (vec![call("ReEncrypt", "", Some(200), 10)], true),
            (vec![call("ReEncrypt", "", Some(200), 9)], false),
            (vec![call("Encrypt", "mrk-1", Some(400), 10)], false),
            (vec![call("DescribeKey", "mrk-1", Some(200), 10)], false),
            (vec![unrelated.clone(); MAX_CALLS - 1], false),
            (vec![unrelated; MAX_CALLS], true),
        ] {
            assert_eq!(
                may_protect_data("mrk-1", &calls, 10, 0),
                expected,
                "{:?}",
                calls[0]
            );
        }
    }
}
