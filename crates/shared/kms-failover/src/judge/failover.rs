//! A call that went well, made again in the Region that takes over: which key it reaches there, and
//! what stands in its way.

use kms_types::{GrantOperation, KeyId};
use std::borrow::Cow;

use super::{
    Judge,
    cause::Cause,
    conditions,
    diagnosis::Diagnosis,
    replay::Replay,
    verdict::{ACCESS_DENIED, Doubt, NOT_FOUND, Obstacle, Outcome},
};
use crate::{
    account::Key,
    mend::{Change, Mend},
    traffic::{Call, Pool},
};

pub(super) struct Failover<'j, 'a> {
    pub(super) judge: &'j Judge<'a>,
    pub(super) before: &'j Replay<'a>,
}

/// What stands between a call and a key that it reaches.
#[derive(Default)]
struct Way {
    error: Option<&'static str>,
    obstacles: Vec<Obstacle>,
    doubt: Option<Doubt>,
    moved: Option<Box<Call>>,
}

impl<'a> Failover<'_, 'a> {
    pub(super) fn outcome(&self) -> Result<Outcome, Doubt> {
        let to = &self.judge.loss.to;
        if self.judge.successor.is_disabled {
            let obstacle = Obstacle::new(
                Cause::Unavailable,
                format!("{to} is not enabled"),
                Change::EnableRegion.into(),
            );
            return Ok(Outcome::Stops {
                error: "UnrecognizedClientException",
                obstacles: vec![obstacle],
                moved: None,
            });
        }
        let id = self.needed_key();
        if self.judge.successor.unreadable_keys.contains(&id) {
            return Err(Doubt::UnreadKey);
        }
        let Way {
            error,
            mut obstacles,
            doubt,
            moved,
        } = match self.judge.successor.keys.get(&id) {
            Some(key) => self.way_to(id, Cow::Borrowed(key)),
            None if self.before.key.is_aws_managed => return Err(Doubt::NoManagedKey),
            None if id.is_multi_region() => self.way_to_new_replica(id)?,
            None => Way {
                obstacles: vec![self.judge.no_key(&self.before.call, &self.before.key)],
                ..Way::default()
            },
        };
        let error = self.error_of_name(id).or(error);
        // Only then: a quota would otherwise be named beside every other cause.
        if obstacles.is_empty() {
            obstacles.extend(self.quota());
        }
        match (obstacles.is_empty(), doubt) {
            (false, _) => Ok(Outcome::Stops {
                error: error.unwrap_or("ThrottlingException"),
                obstacles,
                moved,
            }),
            (true, Some(doubt)) => Err(doubt),
            (true, None) if self.before.has_unread_policies() => Err(Doubt::ForeignCaller),
            (true, None) if self.has_regional_trust() => Err(Doubt::RegionalSession(to.clone())),
            (true, None) => self.check_endpoints().map(|()| Outcome::Survives),
        }
    }

    /// An alias may lead a new encryption to another key. If that refuses the caller and there is a
    /// replica, the alias is wrong, and the caller must not be given access to the other key.
    fn needed_key(&self) -> KeyId {
        let own = self.before.call.key.key;
        let chosen = self.judge.key_there(&self.before.call, &self.before.key);
        let keys = &self.judge.successor.keys;
        let is_refused = || {
            let way = |key| self.best_way(chosen, Cow::Borrowed(key));
            keys.get(&chosen).and_then(|key| way(key).error).is_some()
        };
        match chosen != own && self.alias().is_some() && keys.contains_key(&own) && is_refused() {
            true => own,
            false => chosen,
        }
    }

    fn has_regional_trust(&self) -> bool {
        let role = self
            .judge
            .account
            .identities
            .get(&self.before.call.principal);
        role.is_some_and(|it| self.judge.loss.may_change_sessions(&it.trust_policy))
    }

    fn check_endpoints(&self) -> Result<(), Doubt> {
        let call = &self.before.call;
        if call.vpc_endpoint.is_none() || call.is_by_service() {
            return Ok(());
        }
        let successor = self.judge.successor;
        match (&self.judge.lost.endpoints, &successor.endpoints) {
            (None, _) | (_, None) => Err(Doubt::UnreadEndpoints),
            // A VPC that was given an endpoint may have no route to the public one.
            (_, Some(usable)) if usable.is_empty() && !successor.unusable_endpoints.is_empty() => {
                Err(Doubt::UnusableEndpoint)
            }
            _ => Ok(()),
        }
    }

    /// The alias that the caller itself names.
    fn alias(&self) -> Option<&str> {
        let call = &self.before.call;
        call.alias().filter(|_| !self.judge.loss.is_copied(call))
    }

    fn alias_target(&self) -> Option<KeyId> {
        self.judge.successor.aliases.get(self.alias()?).copied()
    }

    /// A record does not say whether an ARN was configured for ever or for this Region.
    fn is_pinned(&self) -> bool {
        let call = &self.before.call;
        let is_aware = self
            .judge
            .region_aware
            .contains(&(call.principal.as_str(), call.key.key))
            || self.judge.loss.is_region_aware(&call.principal);
        // Services, and callers of other accounts, have no other name for a key.
        call.names_an_arn() && !call.is_by_service() && !self.before.is_foreign() && !is_aware
    }

    /// What the caller sees if its name for the key does not lead to `id` (sections 1.6 and 1.7).
    fn error_of_name(&self, id: KeyId) -> Option<&'static str> {
        let call = &self.before.call;
        let exists = self.judge.successor.keys.contains_key(&id);
        let opens = matches!(
            call.operation,
            GrantOperation::Decrypt | GrantOperation::ReEncryptFrom
        );
        let is_hidden = call.key_id.is_none() || self.before.is_foreign();
        let absent = if is_hidden { ACCESS_DENIED } else { NOT_FOUND };
        match self.alias_target() {
            // A ciphertext of a key that is not there counts before whatever names it.
            target if opens && !exists && (self.is_pinned() || target.is_some()) => {
                Some(ACCESS_DENIED)
            }
            _ if self.is_pinned() => Some(NOT_FOUND),
            Some(other) if other != id => Some(self.error_of_other_key(other)),
            None if !exists || self.alias().is_some() => Some(absent),
            _ => None,
        }
    }

    fn error_of_other_key(&self, other: KeyId) -> &'static str {
        let key = self.judge.successor.keys.get(&other);
        let error = key.and_then(|key| self.best_way(other, Cow::Borrowed(key)).error);
        match (error, self.before.call.operation) {
            (Some(ACCESS_DENIED), _) => ACCESS_DENIED,
            (_, GrantOperation::Decrypt | GrantOperation::ReEncryptFrom) => "IncorrectKeyException",
            (Some(error), _) => error,
            (None, GrantOperation::Verify) => "KMSInvalidSignatureException",
            (None, GrantOperation::VerifyMac) => "KMSInvalidMacException",
            (None, _) => "the answer of another key",
        }
    }

    /// Goes on with the replica that the mend would make.
    fn way_to_new_replica(&self, id: KeyId) -> Result<Way, Doubt> {
        let Replay { key, call, .. } = self.before;
        let target = self.judge.account.key_arn(&self.judge.loss.to, id);
        let mut replica = self.judge.copy_of(key, &call.key, &target)?;
        if replica.is_imported() {
            replica.state = "PendingImport".into();
        }
        let mut way = self.way_to(id, Cow::Owned(replica));
        // What a replica lacks that does not exist is no cause of its own.
        for obstacle in &mut way.obstacles {
            if matches!(
                obstacle.cause,
                Cause::Alias | Cause::Grant | Cause::KeyPolicy | Cause::KeyState
            ) {
                obstacle.cause = Cause::NoReplica;
            }
        }
        way.obstacles.insert(0, self.judge.no_replica(id));
        Ok(way)
    }

    fn way_to(&self, id: KeyId, key: Cow<'a, Key>) -> Way {
        let call = &self.before.call;
        let mut way = self.best_way(id, key);
        if self.judge.loss.is_copied(call) && id != call.key.key {
            let obstacles = way.obstacles.iter_mut();
            obstacles
                .filter(|obstacle| obstacle.cause != Cause::RegionOrNetwork)
                .for_each(|obstacle| obstacle.cause = Cause::ServiceCopy);
        }
        if let Some(alias) = self.alias().filter(|_| self.alias_target() != Some(id)) {
            way.obstacles.insert(0, self.judge.wrong_alias(alias, id));
        }
        if self.is_pinned() {
            way.obstacles.push(self.pinned_arn());
        }
        way
    }

    fn pinned_arn(&self) -> Obstacle {
        let call = &self.before.call;
        let fact = format!(
            "the caller sends {}",
            call.key_id.as_deref().unwrap_or_default()
        );
        Obstacle::new(
            Cause::PinnedArn,
            fact,
            Change::Unpin {
                principal: call.principal.clone(),
            }
            .into(),
        )
    }

    /// Who came through a VPC endpoint takes the best one there, or the public one if there is
    /// none.
    fn best_way(&self, id: KeyId, key: Cow<'a, Key>) -> Way {
        let through = |endpoint: Option<&String>| {
            let after = Replay::new(self.judge, self.moved_call(id, endpoint), key.clone());
            after
                .map(|after| self.way(after))
                .unwrap_or_else(|doubt| Way {
                    doubt: Some(doubt),
                    ..Way::default()
                })
        };
        let endpoints = self
            .judge
            .successor
            .endpoints
            .iter()
            .flatten()
            .filter(|_| self.before.vpc.is_some());
        let ways = endpoints.map(|(endpoint, _)| through(Some(endpoint)));
        ways.min_by_key(|way| (way.obstacles.len(), way.doubt.is_some()))
            .unwrap_or_else(|| through(None))
    }

    fn moved_call(&self, id: KeyId, endpoint: Option<&String>) -> Call {
        let loss = self.judge.loss;
        let mut call = self.before.call.clone();
        call.key = self.judge.account.key_arn(&loss.to, id);
        call.vpc_endpoint = endpoint.cloned();
        // A service names the copy of its resource. A program's context is bound to its ciphertext.
        if call.is_by_service() {
            if let Some(service) = self
                .before
                .caller
                .principal
                .service()
                .filter(|_| loss.is_copied(&call))
            {
                call.principal = loss.moved(&service.name);
            }
            let conditions = call.conditions.values_mut().flatten();
            call.context
                .values_mut()
                .chain(conditions)
                .for_each(|value| *value = loss.moved(value));
        }
        call
    }

    fn way(&self, mut after: Replay<'a>) -> Way {
        after.aliases.extend(self.alias().map(str::to_owned));
        let state = after.state_obstacle();
        let mut way = Way {
            error: after.state_error(),
            obstacles: Vec::new(),
            doubt: self.doubt_about_address(&after),
            moved: Some(Box::new(after.call.clone())),
        };
        match self
            .check_conditions(&after)
            .and_then(|()| Diagnosis::obstacles(self, after))
        {
            Ok(obstacles) if obstacles.is_empty() => {}
            Ok(obstacles) => {
                way.error = Some(ACCESS_DENIED);
                way.obstacles = obstacles;
            }
            Err(doubt) => (way.doubt, way.moved) = (Some(doubt), None),
        }
        way.obstacles.extend(state);
        way
    }

    /// A condition that the replay before has met as well is borne out by the record. Others are
    /// not.
    fn check_conditions(&self, after: &Replay<'_>) -> Result<(), Doubt> {
        let call = &self.before.call;
        let is_copied = self.judge.loss.is_copied(call);
        // Such a service chooses its own source account, source ARN and host name.
        let describes_itself = call.is_service_principal() && !is_copied;
        // A replica may well allow other addresses than its primary: those of its own Region.
        let unknown_to = |side: &Replay<'_>| {
            side.tested(|key| {
                conditions::is_unknown(key)
                    || key == side.address_key() && !is_copied
                    || describes_itself && conditions::may_be_missing(key)
            })
        };
        let mut unknown = &unknown_to(after) - &unknown_to(self.before);
        let knows_endpoints = self.before.vpc.is_some() && self.judge.successor.endpoints.is_some();
        if call.vpc_endpoint.is_some() && !call.is_by_service() && !knows_endpoints {
            unknown.extend(after.tested(conditions::is_about_vpc));
        }
        unknown
            .pop_first()
            .map_or(Ok(()), |(name, _)| Err(Doubt::Condition(name)))
    }

    /// The caller is replayed with the address that it had, and may well have another there.
    fn doubt_about_address(&self, after: &Replay<'_>) -> Option<Doubt> {
        after.call.source_ip?;
        let (name, _) = after.tested(|key| key == after.address_key()).pop_first()?;
        Some(Doubt::Condition(name))
    }

    fn quota(&self) -> Option<Obstacle> {
        let Judge {
            account,
            loss,
            traffic,
            ..
        } = self.judge;
        let pool = Pool::of(self.before.call.operation, &self.before.key.spec)?;
        let peak = |region| traffic.peaks.get(region)?.get(&pool).copied();
        let needed = peak(&loss.region)?.saturating_add(peak(&loss.to).unwrap_or(0));
        let quota = account.quota(&loss.to, pool);
        (needed > quota).then(|| {
            let fact = format!(
                "the combined peak is {needed} requests per second, but {} allows {quota}, so any \
                 of these calls may be throttled",
                loss.to
            );
            Obstacle::new(
                Cause::Quota,
                fact,
                Mend::Change(Change::Quota { pool, needed }),
            )
        })
    }
}
