//! The flags that choose an emulator of the other AWS services.

use clap::Args;
use kms_os::system::OsEntropy;
use meridian_runner::split;

use crate::{
    EmulatorUrl,
    error::SpecError,
    layout::{EmulatorPlan, Serving},
    ports,
};

/// The flags of every command that can stand in front of an emulator.
#[derive(Debug, Clone, Default, Args)]
pub struct EmulatorArgs {
    /// Forward the other AWS services to this emulator, such as moto at `http://127.0.0.1:5000`,
    /// and make them obey their KMS keys. See docs/test/services.md.
    #[arg(long, value_name = "URL")]
    pub services: Option<EmulatorUrl>,
    /// Like --services --drop-in, but start and stop the emulator: `moto_server`, `ministack`, or a
    /// command with `{port}` in the place of its port.
    #[arg(long, value_name = "COMMAND", conflicts_with = "services", value_parser = checked_command)]
    pub emulator: Option<String>,
    /// Behave like an emulator: accept made-up or absent credentials from loopback, and add Regions
    /// on demand. With --services, a reset of either side resets both.
    #[arg(long)]
    pub drop_in: bool,
    /// Refuse a read from the emulator if its KMS key cannot be checked, instead of counting it.
    #[arg(long)]
    pub strict: bool,
}

/// Refuses a command that would take the port on which clients expect Meridian.
pub fn checked_command(text: &str) -> Result<String, String> {
    let words = split(text).map_err(|error| error.to_string())?;
    let is_port = |word: &String| word == "-p" || word.starts_with("--port");
    match words.iter().any(is_port) && !text.contains("{port}") {
        true => {
            Err("write {port} for the emulator's port, and give yours to Meridian's --port".into())
        }
        false => Ok(text.to_owned()),
    }
}

impl EmulatorArgs {
    /// Returns `true` if these flags ask for `--drop-in`.
    pub fn is_drop_in(&self) -> bool {
        self.drop_in || self.emulator.is_some()
    }

    /// Changes what the flags name. Naming an emulator ends the earlier one's flags.
    pub fn apply(&self, serving: &mut Serving) -> Result<(), SpecError> {
        if self.emulator.is_some() || self.services.is_some() {
            serving.emulator = EmulatorPlan {
                command: self.emulator.clone(),
                ..EmulatorPlan::default()
            };
            serving.services = Some(match &self.services {
                Some(url) => url.clone(),
                None => EmulatorUrl::loopback(ports::choose(None, 1, &mut OsEntropy)?.start),
            });
        }
        // A twin's users call with their unique ids, which would be taken for placeholders.
        if serving.services.is_none() && (self.strict || self.drop_in && serving.twin_of.is_some())
        {
            return Err(SpecError::NoEmulator);
        }
        serving.emulator.drop_in |= self.is_drop_in();
        serving.emulator.strict |= self.strict;
        Ok(())
    }
}
