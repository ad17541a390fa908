//! `meridian drill NAME`, for the built-in drills that have no help page of their own.

use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand, error::ErrorKind};

use super::{RunArgs, flags::RunFlags};
use crate::built_in;

/// A built-in drill with its flags.
#[derive(Debug)]
pub struct NamedDrill(pub(super) RunArgs);

impl FromArgMatches for NamedDrill {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let missing = || clap::Error::new(ErrorKind::MissingSubcommand);
        let (name, matches) = matches.subcommand().ok_or_else(missing)?;
        Ok(Self(RunArgs {
            drill: name.to_owned(),
            flags: RunFlags::from_arg_matches(matches)?,
        }))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Subcommand for NamedDrill {
    fn augment_subcommands(mut command: Command) -> Command {
        for drill in built_in::ALL {
            if command.find_subcommand(drill.name).is_none() {
                // Deferred, because every other command would otherwise pay for building the flags.
                command = command.subcommand(Command::new(drill.name).hide(true).defer(define));
            }
        }
        command
    }

    fn augment_subcommands_for_update(command: Command) -> Command {
        Self::augment_subcommands(command)
    }

    fn has_subcommand(name: &str) -> bool {
        built_in::ALL.iter().any(|it| it.name == name)
    }
}

fn define(command: Command) -> Command {
    let description = built_in::find(command.get_name()).map(|it| it.description);
    RunFlags::augment_args(command).about(description.unwrap_or_default())
}
