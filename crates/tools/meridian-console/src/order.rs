//! Orders: what the page has done to a deployment is a command of this program, with the same
//! words, checks and answers as in a terminal. Only the commands below are taken.

use std::{fmt, time::Duration};

use crate::{
    deployment::{Deployment, Refused},
    form::Form,
};

/// A Region that comes in needs longest.
const LIMIT: Duration = Duration::from_secs(150);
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
const FLAGS: [&str; 27] = [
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
pub(crate) struct Order(Vec<String>);

impl Order {
    /// What a form orders: the fields `word` in their order, and flags by their names, of which
    /// those without a value are left out. None if it orders nothing.
    pub(crate) fn of_form(form: &Form) -> Option<Result<Self, Refused>> {
        let mut words = Vec::new();
        let mut flags = Vec::new();
        for (name, value) in form.pairs() {
            let value = value.split_whitespace().map(str::to_owned);
            match name {
                "word" => words.extend(value),
                flag if flag.starts_with("--") => {
                    let value: Vec<String> = value.collect();
                    if value.is_empty() {
                        continue;
                    }
                    flags.push(flag.to_owned());
                    // A box that is ticked.
                    flags.extend(value.into_iter().filter(|value| value != "on"));
                }
                _ => {}
            }
        }
        words.extend(flags);
        (!words.is_empty()).then(|| Self::of(words))
    }

    fn of(words: Vec<String>) -> Result<Self, Refused> {
        let text = words.join(" ");
        let is = |command: &str| text == command || text.starts_with(&format!("{command} "));
        if !COMMANDS.iter().any(|command| is(command)) {
            return Err(Refused(format!("`{text}` is not available in the console")));
        }
        let is_foreign = |word: &&String| {
            let begins = |rest: &str| !rest.starts_with(|c: char| c.is_ascii_digit());
            // `-5m` is a time.
            let is_flag = word.strip_prefix('-').is_some_and(begins);
            let name = word.split('=').next().unwrap_or_default();
            is_flag && !FLAGS.contains(&name)
        };
        match words.iter().find(is_foreign) {
            Some(word) => Err(Refused(format!("`{word}` is not available in the console"))),
            None => Ok(Self(words)),
        }
    }

    /// It is about a local cluster, which exists to be broken.
    pub(crate) fn is_fault(&self) -> bool {
        self.0.first().is_some_and(|word| word == "local")
    }

    /// Has it done; the answer is what a terminal would show.
    pub(crate) async fn give(&self, deployment: &dyn Deployment) -> Result<String, Refused> {
        self.within_limit(deployment.perform(self.0.clone()))
            .await?
    }

    /// Returns the text of `status --if-lost`, whatever its verdict.
    pub(crate) async fn forecast(deployment: &dyn Deployment) -> Result<String, Refused> {
        let order = Self(vec!["status".into(), "--if-lost".into()]);
        let mut program = deployment.program(&order.0)?;
        let output = order.within_limit(program.kill_on_drop(true).output());
        let output = output.await?.map_err(|error| Refused(error.to_string()))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match output.stdout.is_empty() {
            true => Err(Refused(text(&output.stderr))),
            false => Ok(text(&output.stdout)),
        }
    }

    async fn within_limit<T>(&self, work: impl Future<Output = T>) -> Result<T, Refused> {
        let late = |_| Refused(format!("`{self}` takes longer than {} s", LIMIT.as_secs()));
        tokio::time::timeout(LIMIT, work).await.map_err(late)
    }
}

/// As one would type it.
impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "meridian {}", self.0.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_form(text: &str) -> String {
        let order = Order::of_form(&Form::parse(text.as_bytes())).unwrap();
        order.map_or_else(|refused| refused.0, |order| order.to_string())
    }

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn a_form_becomes_a_command() {
        let delay = "word=local+delay&word=us-east-1+eu-west-1&word=80ms&--one-way=on&--jitter=";
        assert_eq!(
            of_form(delay),
            "meridian local delay us-east-1 eu-west-1 80ms --one-way"
        );
        assert_eq!(
            of_form("word=local+skew+eu-west-1&word=-5m"),
            "meridian local skew eu-west-1 -5m"
        );
        assert!(Order::of_form(&Form::parse(b"q=1")).is_none());
    }

    #[test]
    fn other_commands_and_flags_are_refused() {
        for text in [
            "local down --wipe",
            "local killer us-east-1",
            "local kill us-east-1 --data-dir /",
            "server --config x",
            "local latency --preset aws -x",
        ] {
            assert!(Order::of(words(text)).is_err(), "{text}");
        }
        assert!(Order::of(words("local kill us-east-1/leader")).is_ok());
    }
}
