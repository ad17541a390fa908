//! Key states as one table (section 3): which of them let an operation through, and in which words
//! the others refuse it. Which state a key is in is derived in `kms-state/src/key_state.rs`.

use kms_state::{Key, KeyAccess, MaterialStatus, State};
use kms_types::{KeyArn, KeyOrigin, KeyState, KeyStates, Operation};
use std::fmt;

use crate::Error;

/// A key state in the words of AWS's messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StateName {
    /// The state itself, for example `pending deletion`.
    Is(KeyState),
    /// Message 4: `not pending deletion`.
    NotPendingDeletion,
}

/// What a key state means for an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Ok,
    /// Message 1.
    Disabled,
    /// KMSInvalidStateException, messages 3, 4, 5, 11, 14, 15.
    Invalid(StateName),
    /// Message 6.
    WrongOrigin,
    /// UnsupportedOperationException.
    Unsupported,
}

/// One cell of the table [KMS:key-state].
pub(crate) const fn verdict(operation: Operation, state: KeyState) -> Verdict {
    use KeyState as S;
    use KeyStates as R;
    use Verdict::{Disabled, Invalid, Ok, Unsupported, WrongOrigin};
    let invalid = Invalid(StateName::Is(state));
    // Whoever verifies elsewhere needs the public half of a key that is parked (section 3).
    if let (Operation::GetPublicKey, S::Disabled) = (operation, state) {
        return Ok;
    }
    // The first arm that fits decides, so the exceptions of a row stand above its rule.
    match (operation.key_states(), state) {
        (R::NoKey | R::Always, _) => Ok,
        (R::ListRotations, S::Unavailable) => Unsupported,
        (R::ListRotations, _) => Ok,
        (R::CancelDeletion, S::PendingDeletion | S::PendingReplicaDeletion) => Ok,
        (R::CancelDeletion, _) => Invalid(StateName::NotPendingDeletion),
        (R::DeleteImported, S::PendingDeletion | S::PendingReplicaDeletion) => Ok,
        // Every other row: allowed when enabled, message 3 when the key is on its way out.
        (_, S::Enabled) => Ok,
        (_, S::PendingDeletion | S::PendingReplicaDeletion) => invalid,
        (R::Change, _) => Ok,
        (R::Enablement, S::Disabled | S::Unavailable) => Ok,
        (R::Enablement, _) => invalid,
        (R::ScheduleDeletion, S::Updating) => invalid,
        (R::ScheduleDeletion, _) => Ok,
        (R::ImportParameters | R::Import | R::DeleteImported, S::Disabled | S::PendingImport) => Ok,
        (R::Import, S::Updating) => Ok,
        // Message 1: the rows that a disabled key allows are above.
        (_, S::Disabled) => Disabled,
        // Message 6: only imported keys are in this state, and they have no schedule (section 5.1).
        (R::RotationSchedule, S::PendingImport) => WrongOrigin,
        // Changes of shared properties pass here while the key is Updating, as in AWS. The control
        // record refuses them then (rule 8).
        (R::RotationSchedule, S::Unavailable | S::Updating) => Ok,
        (R::RotateOnDemand, S::Unavailable) => Unsupported,
        (R::CreateGrant, S::Unavailable | S::Updating) => Ok,
        (R::Cryptography | R::UpdatePrimary, S::Updating) => Ok,
        (_, _) => invalid,
    }
}

/// Returns whether a key in this state lets the operation through.
pub fn state_allows(operation: Operation, state: KeyState) -> bool {
    verdict(operation, state) == Verdict::Ok
}

/// Refuses the operation when the key's state does.
pub(crate) fn check(operation: Operation, state: KeyState, arn: &KeyArn) -> Result<(), Error> {
    match verdict(operation, state) {
        Verdict::Ok => Ok(()),
        Verdict::Disabled => Err(Error::Disabled { arn: arn.clone() }),
        Verdict::Invalid(state) => Err(Error::InvalidState {
            arn: arn.clone(),
            state,
        }),
        Verdict::WrongOrigin => Err(Error::UnsupportedOrigin {
            arn: arn.clone(),
            origin: KeyOrigin::External,
        }),
        Verdict::Unsupported => Err(Error::Unsupported(format!(
            "{arn} is unavailable, which {operation} does not support."
        ))),
    }
}

/// Asks for a retry while a recovered Region reads the present record of a multi-Region key. The
/// replica is `Unavailable` like an evicted one until then, but its record still lists the Region.
pub(crate) fn check_caught_up(
    operation: Operation,
    view: &State,
    key: &Key,
    arn: &KeyArn,
) -> Result<(), Error> {
    let is_waiting = key.state(&arn.region) == KeyState::Unavailable
        && verdict(operation, KeyState::Unavailable) != Verdict::Ok
        && view
            .committed(&key.id)
            .is_some_and(|record| record.is_active_member(&arn.region));
    match is_waiting {
        true => Err(Error::KeyUnavailable { arn: arn.clone() }),
        false => Ok(()),
    }
}

/// Refuses cryptography with a key that is stopped, or whose lease has expired (rules 15 and 16).
pub(crate) fn check_restrictions(
    operation: Operation,
    view: &State,
    arn: &KeyArn,
) -> Result<(), Error> {
    // The public key stays available, as it does for a disabled key.
    if operation.key_states() != KeyStates::Cryptography || operation == Operation::GetPublicKey {
        return Ok(());
    }
    match view.key_access(arn.key) {
        KeyAccess::Allowed => Ok(()),
        KeyAccess::Stopped => Err(Error::Disabled { arn: arn.clone() }),
        KeyAccess::LeaseExpired => Err(Error::KeyUnavailable { arn: arn.clone() }),
    }
}

/// Refuses imported material past its `ValidTo`. A background task deletes it only afterwards.
pub(crate) fn check_expiry(
    operation: Operation,
    view: &State,
    key: &Key,
    arn: &KeyArn,
) -> Result<(), Error> {
    let has_expired = key.expiring().any(|(id, valid_to)| {
        valid_to <= view.calendar_time()
            && key
                .material(&id)
                .is_some_and(|it| it.status == MaterialStatus::Active)
    });
    match has_expired && operation.key_states() == KeyStates::Cryptography {
        true => check(operation, KeyState::PendingImport, arn),
        false => Ok(()),
    }
}

impl fmt::Display for StateName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotPendingDeletion => "not pending deletion",
            Self::Is(KeyState::Creating) => "creating",
            Self::Is(KeyState::Enabled) => "enabled",
            Self::Is(KeyState::Disabled) => "disabled",
            Self::Is(KeyState::PendingDeletion) => "pending deletion",
            Self::Is(KeyState::PendingImport) => "pending import",
            Self::Is(KeyState::PendingReplicaDeletion) => "pending replica deletion",
            Self::Is(KeyState::Unavailable) => "unavailable",
            Self::Is(KeyState::Updating) => "updating",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Request;

    #[test]
    fn every_operation_in_every_state() {
        let mut table = format!("{:<33}", "");
        for state in KeyState::ALL {
            table += &format!("{:<28}", state.as_str());
        }
        for operation in Request::IMPLEMENTED
            .iter()
            .filter(|o| o.key_states() != KeyStates::NoKey)
        {
            table += &format!("\n{:<33}", operation.name());
            for state in KeyState::ALL {
                let cell = match verdict(*operation, *state) {
                    Verdict::Ok => "ok".to_string(),
                    Verdict::Disabled => "Disabled".into(),
                    Verdict::Invalid(name) => {
                        format!("is {name}")
                    }
                    Verdict::WrongOrigin => "Unsupported origin".into(),
                    Verdict::Unsupported => "Unsupported".into(),
                };
                table += &format!("{cell:<28}");
            }
            table.truncate(table.trim_end().len());
        }
        insta::assert_snapshot!(table);
    }
}
