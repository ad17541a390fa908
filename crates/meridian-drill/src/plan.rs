//! What a drill would do to a deployment, for its operator to read before anything is done.

use kms_os::table::escape_text;
use kms_types::Region;
use std::fmt::{self, Display};

use crate::{
    definition::{Definition, StopConditions, Written},
    error::Error,
    parts::{self, Parts},
    site::Site,
};

/// The steps with every command that they would run.
pub struct Plan<'a> {
    definition: &'a Definition,
    site: &'a Site,
    parts: Parts,
}

impl<'a> Plan<'a> {
    /// Refuses a definition that does not fit the deployment, or does more than its operator
    /// allows.
    pub fn new(definition: &'a Definition, site: &'a Site) -> Result<Self, Error> {
        site.check(definition)?;
        let regions: Vec<Region> = site.clients().keys().cloned().collect();
        Ok(Self {
            definition,
            site,
            parts: parts::assign(definition, &regions)?,
        })
    }

    /// The commands on its machines that one step runs.
    fn commands(&self, written: &Written<'_>) -> Vec<String> {
        self.site.commands_of(written.step, |aim| {
            let part = self.parts.get(aim.place.as_str()).cloned();
            part.or_else(|| aim.place.as_str().parse().ok())
        })
    }
}

impl Display for Plan<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Definition {
            name, load, stop, ..
        } = self.definition;
        let regions = self.site.clients().len();
        writeln!(f, "{name} on `{}`", self.site.name())?;
        for (part, region) in &self.parts {
            writeln!(f, "  {part} is {region}")?;
        }
        let keys = load.keys.max(1) + 1 + regions;
        writeln!(
            f,
            "First {keys} keys are created. From then on clients use them in {regions} Regions, \
             {} times a second in each.",
            load.rate
        )?;
        for (purpose, command) in self.definition.application.commands() {
            writeln!(f, "The {purpose} command is: {}", escape_text(command))?;
        }
        for written in self.definition.steps() {
            writeln!(f, "{:>3}. {}", written.number, written.text)?;
            for command in self.commands(&written) {
                writeln!(f, "       $ {command}")?;
            }
        }
        let StopConditions { time_limit, .. } = stop;
        writeln!(
            f,
            "The steps end early after {time_limit}, when a ciphertext does not decrypt, when an \
             acknowledged change is missing, and with Ctrl-C."
        )?;
        write!(
            f,
            "In every case, machines that the drill has stopped are started again, and its keys \
             are scheduled for deletion. No other key is changed"
        )
    }
}
