//! The environment variables that AWS's programs read [AWS:environment].

use std::{collections::BTreeMap, env, fmt};
use zeroize::Zeroizing;

/// The source of AWS settings: variables, and the profile files that they lead to.
///
/// The default has no variables, so it finds no credentials and no files.
#[derive(Clone, Default)]
pub struct AwsEnvironment {
    variables: BTreeMap<String, Zeroizing<String>>,
    /// A profile from the command line. Unlike `AWS_PROFILE`, it overrides keys in variables.
    profile: Option<String>,
    is_of_process: bool,
}

impl AwsEnvironment {
    /// Reads the variables of this process. Only this environment runs credential processes,
    /// assumes roles and contacts metadata services.
    pub fn of_process() -> Self {
        let is_relevant = |name: &str| {
            name.starts_with("AWS_") || name == "HOME" || name.to_lowercase().ends_with("_proxy")
        };
        let variables = env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
            .filter(|(name, _)| is_relevant(name));
        Self {
            is_of_process: true,
            ..Self::of(variables)
        }
    }

    /// Creates an environment with these variables only.
    pub fn of(variables: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>) -> Self {
        Self::default().with(variables)
    }

    /// Sets variables. An empty value removes one.
    #[must_use]
    pub fn with(
        mut self,
        variables: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>,
    ) -> Self {
        for (name, value) in variables {
            self.variables.insert(name.into(), value.into().into());
        }
        self.variables.retain(|_, value| !value.is_empty());
        self
    }

    /// Selects a profile as `aws --profile` does, so that no other credentials are used.
    #[must_use]
    pub fn with_profile(mut self, profile: &str) -> Self {
        self.profile = Some(profile.to_owned());
        self
    }

    /// Returns the value of a variable.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(|value| value.as_str())
    }

    /// Returns the value of the first of these variables that is set.
    pub fn first(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.get(name))
    }

    pub(crate) fn profile_name(&self) -> Option<&str> {
        let variable = || self.first(&["AWS_PROFILE", "AWS_DEFAULT_PROFILE"]);
        self.profile.as_deref().or_else(variable)
    }

    pub(crate) fn is_profile_forced(&self) -> bool {
        self.profile.is_some()
    }

    pub(crate) fn is_of_process(&self) -> bool {
        self.is_of_process
    }
}

/// Shows only names, because some values are secrets.
impl fmt::Debug for AwsEnvironment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.variables.keys()).finish()
    }
}
