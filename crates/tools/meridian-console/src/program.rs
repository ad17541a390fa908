//! Runs the program's own queries, so that a page shows the report that a terminal would.

use serde::de::DeserializeOwned;
use std::time::Duration;

use crate::deployment::{Deployment, Refused};

/// Adding a Region takes longest.
const TIME_LIMIT: Duration = Duration::from_secs(150);

/// Returns the JSON report of a command, whatever its verdict, and its standard error.
pub(crate) async fn query<T: DeserializeOwned>(
    deployment: &dyn Deployment,
    words: &[String],
) -> Result<(T, String), Refused> {
    let mut program = deployment.program(&[words, &["--json".into()]].concat())?;
    let output = limited(program.kill_on_drop(true).output()).await?;
    let output = output.map_err(|error| Refused(error.to_string()))?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    match serde_json::from_slice(&output.stdout) {
        Ok(report) => Ok((report, stderr)),
        Err(error) if stderr.is_empty() => Err(Refused(error.to_string())),
        Err(_) => Err(Refused(stderr)),
    }
}

pub(crate) async fn limited<T>(work: impl Future<Output = T>) -> Result<T, Refused> {
    let late = |_| Refused(format!("it did not end within {TIME_LIMIT:?}"));
    tokio::time::timeout(TIME_LIMIT, work).await.map_err(late)
}

/// Returns the line that runs the command on this deployment in a shell.
pub(crate) fn command_line(deployment: &dyn Deployment, words: &[String]) -> String {
    let flags_end = words.iter().take_while(|word| *word != "--").count();
    let (flags, operands) = words.split_at(flags_end);
    let flags = [flags, &deployment.flags()].concat();
    // Only a value that looks like a flag needs the `=`, which would be shown in quotes.
    let flags = flags.iter().flat_map(|word| match word.split_once('=') {
        Some((name, value)) if name.starts_with("--") && !value.starts_with('-') => {
            vec![name, value]
        }
        _ => vec![word.as_str()],
    });
    format!(
        "meridian {}",
        shell_words::join(flags.chain(operands.iter().map(String::as_str)))
    )
}
