//! Tells whether the record of a resource still describes the one in the emulator.
//!
//! A stack, a reset or a request to the emulator's own port can replace a resource or its key.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    context::Context,
    error::{Error, KeyProblem, Result},
    json::JsonExt,
    shared::keys::is_emulators_own,
};

/// The prefix of the records with the emulator's settings, as they were last seen.
pub(crate) const SEEN: &str = "seen/";
/// The prefix of the records with the keys that templates declare.
pub(crate) const DECLARED: &str = "declared/";
/// Stands for a key that a template computes in a way that the front cannot follow.
pub(crate) const UNKNOWN_KEY: &str = "unknown";

/// The emulator's settings of one resource.
#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) struct Settings {
    record: String,
    /// Differs between two resources that have had the same name.
    creation: Value,
    pub(crate) key: Option<String>,
}

/// The settings, with a value that changes whenever the front replaces the resource's key.
type Seen = (Settings, Option<String>);

impl Settings {
    /// A template's key comes before the emulator's `key`, which may have missed an update.
    pub(crate) fn new(
        context: &Context,
        name: &str,
        creation: Value,
        key: Option<&str>,
    ) -> Result<Self> {
        let declared = declared_key(context, name)?.filter(|it| it != UNKNOWN_KEY || key.is_none());
        let key = declared.or(key.map(str::to_owned));
        Ok(Self {
            record: format!("{SEEN}{}", context.arn("", name)),
            creation,
            key,
        })
    }

    /// Returns `true` if the emulator's settings are newer than the front's.
    pub(crate) fn replaces(&self, context: &Context, own: Option<&str>) -> Result<bool> {
        Ok(match context.store().get::<Seen>(&self.record)? {
            Some((seen, own_then)) => seen != *self && own_then.as_deref() == own,
            None => own.is_none() && self.key.is_some(),
        })
    }

    pub(crate) fn is_same_resource(&self, context: &Context) -> Result<bool> {
        let seen = context.store().get::<Seen>(&self.record)?;
        Ok(seen.is_none_or(|(seen, _)| seen.creation == self.creation))
    }

    /// Records that the resource does not exist.
    pub(crate) async fn forget(context: &Context, name: &str) -> Result<()> {
        context
            .store()
            .remove(&Self::new(context, name, Value::Null, None)?.record)
            .await
    }

    /// Records that the front's record is up to date.
    pub(crate) async fn accept(&self, context: &Context, own: Option<&str>) -> Result<()> {
        let is_encrypted = self.key.is_some() || own.is_some();
        context
            .store()
            .put(&self.record, &is_encrypted.then_some((self, own)))
            .await
    }
}

pub(crate) fn declared_key(context: &Context, name: &str) -> Result<Option<String>> {
    let Context {
        account,
        region,
        service,
        ..
    } = context;
    let all: Value = context
        .store()
        .get(&format!("{DECLARED}{account}/{region}"))?
        .unwrap_or_default();
    Ok(all
        .non_empty(&format!("{service}/{name}"))
        .map(str::to_owned))
}

/// Judges the late creation of a data key under `key`. Returns `None` if the key cannot be checked,
/// or refuses the creator. A key that nobody can use is an error, because it would refuse the
/// request in any case.
pub(crate) async fn adopted<T>(
    context: &Context,
    key: Option<&str>,
    created: Result<T>,
) -> Result<Option<T>> {
    match created {
        Err(Error::Kms(error)) if error.problem() == KeyProblem::Denied => Ok(None),
        created => if_checkable(context, key.unwrap_or_default(), created).await,
    }
}

/// Returns `None` if a call has failed only because the cluster cannot know `key`: a template
/// computes it, or the emulator has made it for itself.
pub(crate) async fn if_checkable<T>(
    context: &Context,
    key: &str,
    result: Result<T>,
) -> Result<Option<T>> {
    match result {
        Err(Error::Kms(error))
            if error.problem() == KeyProblem::NotFound
                && (key == UNKNOWN_KEY || is_emulators_own(context, key).await?) =>
        {
            Ok(None)
        }
        result => result.map(Some),
    }
}
