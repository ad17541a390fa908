//! Words the alarms that the Region stores, and ends them on an operator's request.

use kms_admin::{AdminError, admin_messages as pb};
use kms_state::{AlarmKind, Command, Level, State, StoredAlarm};

use super::{Admin, Reply, done};

impl Admin {
    pub(super) async fn acknowledge(&self) -> Reply<pb::ChangeReply> {
        let state = self.linearizable_state().await?;
        let seen = Vec::from_iter(state.stored_alarms().cloned());
        if state.level() < Level::STORED_ALARMS {
            let text = "below feature level 9, alarms end with `meridian node transfer-leader`";
            return Err(AdminError::Refused(text.to_owned()));
        }
        if seen.is_empty() {
            return done("this Region has no alarm that waits for an acknowledgement".to_owned());
        }
        let texts = Vec::from_iter(seen.iter().map(describe)).join("; ");
        self.change(Command::AcknowledgeAlarms { seen }).await?;
        done(format!("acknowledged: {texts}"))
    }
}

pub(super) fn alarms(state: &State) -> impl Iterator<Item = String> {
    state.stored_alarms().filter_map(|alarm| {
        Some(format!(
            "{}. When you have dealt with it, run `meridian region acknowledge --in {}`",
            describe(alarm),
            state.region()?
        ))
    })
}

fn describe(alarm: &StoredAlarm) -> String {
    let event = match alarm.kind {
        AlarmKind::UnsafePromotion => "keys were promoted without a majority, and may lack changes",
        AlarmKind::ForcedDirectory => "a Region has changed the directory without a majority",
        AlarmKind::KeyLost => "keys are lost and were abandoned, because no Region holds them",
        AlarmKind::IdentitiesUnchecked => {
            "the identity home moved here without checking the IAM changes of running Regions"
        }
        AlarmKind::RotationAbandoned => {
            "rotations were abandoned, because their material was lost with the old primary"
        }
        AlarmKind::ImportAbandoned => {
            "imported material was abandoned, because the primary does not hold it"
        }
        AlarmKind::Impersonation => "a Region sent messages in the name of another",
    };
    let subjects = Vec::from_iter(alarm.subjects.iter().cloned()).join(", ");
    let more = if alarm.has_more { " and more" } else { "" };
    let mut times = vec![alarm.since.to_rfc3339(), alarm.last_at.to_rfc3339()];
    times.dedup();
    format!("{}: {event} ({subjects}{more})", times.join(" to "))
}
