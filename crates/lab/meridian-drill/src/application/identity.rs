//! Who the application is: the roles of its profiles, and the callers of its requests.

use kms_client::CallFailure;
use kms_os::error::explain;
use meridian_local::key_use::CallerId;
use meridian_runner::{Environment, profiles, split};
use serde::Serialize;
use std::{
    collections::{BTreeSet, HashSet},
    sync::Arc,
};

use crate::{
    access_key::{DrillUser, IamClient},
    definition::ApplicationPlan,
    ground::Ground,
    interrupt,
    observer::Observer,
};

/// A probe command may begin a new session each time.
const MAX_ACCESS_KEYS: usize = 100_000;

/// The callers of the application's successful KMS requests.
#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub(super) struct Identities {
    /// Without the names of sessions.
    pub(super) arns: BTreeSet<String>,
    /// Those that STS has yet to name.
    pub(super) unnamed: Vec<CallerId>,
    has_unknown: bool,
    #[serde(skip)]
    access_keys: HashSet<String>,
}

impl Identities {
    pub(super) fn add(&mut self, caller: &CallerId) {
        if self.access_keys.len() >= MAX_ACCESS_KEYS {
            self.has_unknown = true;
        } else if !caller.is_service() && self.access_keys.insert(caller.access_key_id.clone()) {
            self.unnamed.push(caller.clone());
        }
    }

    /// Notes STS's response for a caller.
    pub(super) fn name(&mut self, caller: &CallerId, arn: Option<&str>) {
        let Some(at) = self.unnamed.iter().position(|it| it == caller) else {
            return;
        };
        self.unnamed.remove(at);
        self.has_unknown |= arn.is_none();
        self.arns.extend(arn.map(|arn| match arn.rsplit_once('/') {
            Some((role, _session)) if arn.contains(":assumed-role/") => role.to_owned(),
            _ => arn.to_owned(),
        }));
    }

    pub(super) fn is_complete(&self) -> bool {
        !self.has_unknown && self.unnamed.is_empty()
    }
}

/// The roles of the user's profiles.
#[derive(Default)]
pub(super) struct ProfileRoles {
    /// Why a profile has the cluster's identity instead of its role.
    pub(super) problem: Option<String>,
    /// As on AWS, the root cannot assume a role, so a user of the drill does.
    source: Option<Arc<DrillUser>>,
}

impl ProfileRoles {
    /// Lets each profile assume the cluster's role that has the name in its `role_arn`. The account
    /// in that ARN is usually the real one.
    pub(super) async fn assume(
        plan: &ApplicationPlan,
        ground: &Ground,
        observer: &Observer,
        environment: &mut Environment,
    ) -> Result<Self, String> {
        let cluster = ground.cluster();
        let mut roles = Self::default();
        let Some(home) = cluster
            .data_regions()
            .next()
            .filter(|_| ground.dir().is_ok())
        else {
            return Ok(roles);
        };
        let failed =
            |error: CallFailure| format!("the roles of its profiles cannot be assumed: {error}");
        let endpoint = cluster.endpoint();
        let [id, secret] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]
            .map(|it| environment.get(it).unwrap_or_default());
        let iam = IamClient::with_key(&endpoint, &home.name, (id, secret)).map_err(failed)?;
        let selected = selected_profile(plan);
        let mut found = Vec::new();
        for (profile, arn) in profiles::roles(environment) {
            let name = arn.rsplit('/').next().unwrap_or_default();
            match iam.role_arn(name).await {
                Ok(role) => found.push((profile, role)),
                Err(_) if profile != selected => {}
                Err(error) if error.code == "NoSuchEntity" => {
                    roles.problem = Some(format!(
                        "let the setup create the role `{name}` of the profile `{profile}`"
                    ));
                }
                Err(error) => {
                    roles.problem = Some(format!(
                        "the role `{name}` of the profile `{profile}` could not be read: {error}"
                    ));
                }
            }
        }
        if found.is_empty() {
            return Ok(roles);
        }
        // A signal before the user is noted would leave it behind.
        let deferral = interrupt::defer().await;
        let key = iam.create_user("sts:AssumeRole").await.map_err(failed)?;
        let user = Arc::new(DrillUser { iam, key });
        observer.created_user(user.clone());
        drop(deferral);
        let key = &user.key;
        environment.hide(key.credentials().1);
        for (profile, role) in found {
            if let Err(error) = key.assume(&endpoint, &home.name, &role).await {
                let problem = format!(
                    "the profile `{profile}` got {} for {role}, which must trust the account",
                    error.code
                );
                roles.problem.get_or_insert(problem);
                continue;
            }
            profiles::assume(environment, &profile, &role, key.credentials())
                .map_err(|error| explain(&error))?;
            if profile == selected {
                environment.set("AWS_PROFILE", &profile);
            }
        }
        roles.source = Some(user);
        Ok(roles)
    }

    /// Returns the id of the access key with which the profiles assume their roles.
    pub(super) fn source_key(&self) -> Option<String> {
        Some(self.source.as_ref()?.key.credentials().0.to_owned())
    }
}

/// Whether the application would ask the global STS endpoint, were it not given the cluster's.
pub(super) fn selects_global_sts(plan: &ApplicationPlan, environment: &Environment) -> bool {
    let commands = [
        &plan.command,
        &plan.probe_command,
        &plan.restart,
        &plan.failover,
    ];
    let mut values = values_in(commands, "AWS_STS_REGIONAL_ENDPOINTS=");
    values.any(|it| it.eq_ignore_ascii_case("legacy"))
        || profiles::selects_global_sts(&selected_profile(plan), environment)
}

fn selected_profile(plan: &ApplicationPlan) -> String {
    let mut values = values_in([&plan.command, &plan.probe_command], "AWS_PROFILE=");
    values.next().unwrap_or_else(profiles::selected)
}

/// Finds the values in commands such as `env AWS_PROFILE=orders ./service`, also inside `sh -c`.
fn values_in<'a>(
    commands: impl IntoIterator<Item = &'a Option<String>>,
    start: &'a str,
) -> impl Iterator<Item = String> {
    let words = commands
        .into_iter()
        .flatten()
        .flat_map(|it| split(it).unwrap_or_default());
    let words = words.flat_map(|word| split(&word).unwrap_or_default());
    words.filter_map(move |it| Some(it.strip_prefix(start)?.trim_end_matches(';').to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_is_found_in_a_command_and_in_the_script_of_a_shell() {
        for command in [
            "env A=b ./run",
            "sh -c 'A=b exec ./run'",
            "sh -c 'export A=\"b\"; ./run'",
        ] {
            assert_eq!(
                Vec::from_iter(values_in([&Some(command.to_owned())], "A=")),
                ["b"]
            );
        }
    }
}
