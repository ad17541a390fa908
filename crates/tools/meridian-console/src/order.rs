//! Orders: what the page has done to a deployment is a command of this program, with the same
//! words, checks and answers as in a terminal. Only the commands below are taken.

use crate::{deployment::Refused, form::Form};

const COMMANDS: [&str; 24] = [
    "local kill",
    "local stop",
    "local pause",
    "local resume",
    "local start",
    "local partition",
    "local isolate",
    "local delay",
    "local loss",
    "local rate",
    // From a table of the program's, not from a file.
    "local latency --preset",
    "local slow-replication",
    "local disk-full",
    "local disk-slow",
    "local disk-hang",
    "local disk-free",
    "local eventual-consistency",
    "local skew",
    "local fail-calls",
    "local heal",
    "local clock advance",
    "local add-region",
    "local remove-region",
    "region promote",
];
/// Flags that say how. None names a file, or another deployment.
const FLAGS: [&str; 28] = [
    "--all",
    "--one-way",
    "--jitter",
    "--preset",
    "--error",
    "--delay",
    "--disconnect",
    "--silence",
    "--after",
    "--operation",
    "--region",
    "--key",
    "--caller",
    "--share",
    "--service",
    "--skip",
    "--seed",
    "--requests",
    "--alternate",
    "--id",
    "--times",
    "--for",
    "--flap",
    "--nodes",
    "--witness",
    "--in",
    "--step",
    "--confirm",
];

/// A command of this program, without the program's name and the deployment's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Order(pub(crate) Vec<String>);

impl Order {
    /// Reads a form, or returns `None` if it orders nothing. The fields `order` hold the page's own
    /// words. Each field of the user, a `word` or a flag, becomes exactly one argument.
    pub(crate) fn of_form(form: &Form) -> Option<Result<Self, Refused>> {
        let command = format!("{} ", form.get("order")?);
        let own = form.all("order").flat_map(|text| text.split(' '));
        let mut words = Vec::from_iter(own.map(str::to_owned));
        let typed = form.pairs().filter(|(_, value)| !value.is_empty());
        let flags = typed.clone().filter(|(name, _)| name.starts_with("--"));
        words.extend(flags.map(|(name, value)| format!("{name}={value}")));
        let mut names = words.iter().filter_map(|word| word.split('=').next());
        let foreign = match COMMANDS
            .iter()
            .any(|it| command.starts_with(&format!("{it} ")))
        {
            true => names.find(|name| name.starts_with('-') && !FLAGS.contains(name)),
            false => Some(command.trim()),
        };
        if let Some(name) = foreign {
            return Some(Err(Refused(format!(
                "`{name}` is not available in the console"
            ))));
        }
        let operands = typed.filter(|(name, _)| *name == "word");
        let operands = Vec::from_iter(operands.map(|(_, value)| value.to_owned()));
        if operands.iter().any(|operand| operand.starts_with('-')) {
            words.push("--".into());
        }
        Some(Ok(Self([words, operands].concat())))
    }

    /// It is about a local cluster, which exists to be broken.
    pub(crate) fn is_fault(&self) -> bool {
        self.0.first().is_some_and(|word| word == "local")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_form(text: &str) -> Result<String, Refused> {
        let order = Order::of_form(&Form::parse(text.as_bytes())).unwrap()?;
        Ok(order.0.join("|"))
    }

    #[test]
    fn each_field_is_one_argument_and_never_a_flag() {
        for (form, words) in [
            (
                "order=local+delay+a+b&word=80ms&order=--one-way&--jitter=",
                "local|delay|a|b|--one-way|80ms",
            ),
            ("order=local+skew+a&word=-5m", "local|skew|a|--|-5m"),
            (
                "order=local+add-region&word=a+--witness",
                "local|add-region|a --witness",
            ),
            (
                "order=local+fail-calls&--key=on&--error=a+--after",
                "local|fail-calls|--key=on|--error=a --after",
            ),
        ] {
            assert_eq!(of_form(form).unwrap(), words);
        }
    }

    #[test]
    fn other_commands_and_flags_are_refused() {
        for form in [
            "order=local+down+--wipe",
            "order=local+killer+us-east-1",
            "order=local+kill+us-east-1&--data-dir=/",
            "order=local+latency&word=file",
            "order=local+latency+--preset+aws&order=-x",
        ] {
            assert!(of_form(form).is_err(), "{form}");
        }
    }
}
