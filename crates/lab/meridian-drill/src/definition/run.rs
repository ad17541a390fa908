//! The step `run`: one command of the user's runbook.

use serde::{
    Deserialize, Deserializer,
    de::{self, MapAccess, Visitor, value::MapAccessDeserializer},
};
use std::fmt;

use super::values::Time;

/// A command, and how it must end.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct RunCommand {
    /// Split into words as a shell would, but never given to one.
    pub command: String,
    /// Its time limit.
    #[serde(default = "default_limit")]
    pub within: Time,
    /// The exit code that it must have.
    #[serde(default)]
    pub exit_code: u8,
}

fn default_limit() -> Time {
    Time::from_ms(60_000)
}

/// Reads the command alone, or a table. An untagged enum would hide which key is wrong.
pub(super) fn command_or_table<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<RunCommand, D::Error> {
    struct RunVisitor;
    impl<'de> Visitor<'de> for RunVisitor {
        type Value = RunCommand;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a command, or a table with `command`, `within` and `exit-code`")
        }

        fn visit_str<E: de::Error>(self, command: &str) -> Result<RunCommand, E> {
            Ok(RunCommand {
                command: command.to_owned(),
                within: default_limit(),
                exit_code: 0,
            })
        }

        fn visit_map<A: MapAccess<'de>>(self, table: A) -> Result<RunCommand, A::Error> {
            RunCommand::deserialize(MapAccessDeserializer::new(table))
        }
    }
    input.deserialize_any(RunVisitor)
}
