//! UpdatePrimaryRegion makes a replica the primary of its multi-Region key (rule 8)
//! [KMS:UpdatePrimaryRegion]. The call returns when a majority of Regions has agreed on the
//! successor. How that one takes over, or the old primary takes the key back, is in
//! `kms-region/src/update_primary.rs`.

use kms_state::{ControlRecord, Membership, Phase};
use kms_types::{KeyArn, KeyState, MultiRegionKeyType::Replica, Region};

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{
        authorize::{Authorized, authorize, refuse_denied},
        conditions::{self, KeyFacts},
        permission,
        usable::Usable,
    },
    decision::{
        DecisionContext,
        propose::{RecordChange, propose_record},
    },
    keys::shared_properties,
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN of the primary.
    pub key_id: String,
    /// The next primary: a Region that has a replica.
    pub primary_region: Region,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response;

/// A Deny on the replica in the caller's own policies is checked here, because the successor's copy
/// of them may lag (B1). The successor evaluates the rest ([`crate::successor`]).
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = resolve(context, &request.key_id, Forms::KeyOnly, facts)?;
    let key = authorize::<permission::UpdatePrimaryRegion>(context, key, |conditions| {
        conditions.add("kms:PrimaryRegion", request.primary_region.as_str());
    })?;
    refuse_denied_on_replica(context, &key, &request.primary_region)?;
    shared_properties::check_role(context, key.facts(), key.arn())?;
    run(context, key.check_state()?, &request.primary_region, env)
}

fn refuse_denied_on_replica(
    context: &DecisionContext<'_>,
    key: &Authorized<'_, permission::UpdatePrimaryRegion>,
    successor: &Region,
) -> Result<(), Error> {
    let of_primary = key.facts();
    let facts = KeyFacts {
        multi_region: of_primary.multi_region.map(|_| Replica),
        ..of_primary
    };
    // As a call in the successor's Region would have them: AWS asks for the permission on both keys
    // (section 6.6).
    let mut conditions = conditions::of_key(context, &facts);
    conditions.add("kms:PrimaryRegion", successor.as_str());
    conditions.set("aws:RequestedRegion", [successor.as_str().into()]);
    // The replica has tags and aliases of its own, which this Region cannot see.
    conditions.mark_unevaluated("aws:ResourceTag/");
    conditions.mark_unevaluated("kms:ResourceAliases");
    let arn = KeyArn {
        region: successor.clone(),
        ..key.arn().clone()
    };
    refuse_denied::<permission::UpdatePrimaryRegion>(context, &arn, &conditions)
}

/// Rule 8: the record names the successor, which then takes over by a higher epoch.
fn run(
    context: &DecisionContext<'_>,
    key: Usable<'_, permission::UpdatePrimaryRegion>,
    successor: &Region,
    env: &mut Env<'_>,
) -> Result<Decision, Error> {
    let base = shared_properties::record(context, &key)?;
    check_successor(&key, base, successor)?;
    let record = base
        .update_primary(successor.clone(), context.now(), context.requested())
        .map_err(|e| shared_properties::refused(e, key.arn()))?;
    let replica = KeyArn {
        region: successor.clone(),
        ..key.arn().clone()
    };
    let successor = successor.clone();
    let change = RecordChange {
        record,
        base: base.version.clone(),
        material: None,
        // By then the successor may have taken over, or another primary has carried the change
        // along.
        contained_in: Box::new(move |later| {
            later.primary == successor
                || matches!(&later.phase, Phase::Updating { successor: s, .. } if *s == successor)
        }),
    };
    let decision = propose_record(context, env, &key, change, |_| Ok(Response.into()));
    // Only the replica's Region knows its policy, and whether it is disabled.
    Ok(decision.asking(replica, context.call))
}

fn check_successor<P>(
    key: &Usable<'_, P>,
    record: &ControlRecord,
    successor: &Region,
) -> Result<(), Error> {
    let replica = record
        .members
        .get(successor)
        .filter(|_| record.primary != *successor);
    match replica {
        Some(Membership::Active) => Ok(()),
        // It lacks material that was active, and could not open every ciphertext (C5).
        Some(Membership::Joining(_)) => {
            let arn = KeyArn {
                region: successor.clone(),
                ..key.arn().clone()
            };
            Err(Error::invalid_state(&arn, KeyState::Creating))
        }
        None => Err(Error::Validation(format!(
            "{} does not have a replica key in the specified Region.",
            key.arn().key
        ))),
    }
}
