//! What cannot be undone asks first (invariant K5): it says what would be lost, and has a name
//! typed to accept that. One place for every command that an operator gives.

use clap::Args;
use std::{
    env,
    io::{self, BufRead, IsTerminal},
};

use crate::{
    AdminClient,
    admin_messages::{CostRequest, cost_request::Command},
    error::{ConfirmError, OperatorError},
};

/// Set to `1`, this environment variable confirms `local clock advance` and `local down --wipe`.
/// It confirms no other command, and none that is [unattended](ConfirmArgs::set_unattended).
pub const ASSUME_YES: &str = "MERIDIAN_LOCAL_ASSUME_YES";

/// What a command takes away that does not come back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cost {
    /// One sentence for each loss; none for a command that costs nothing.
    pub losses: Vec<String>,
    /// The name whose typing accepts them.
    pub name: String,
}

/// The flag of every command that may cost something.
#[derive(Debug, Clone, Default, Args)]
pub struct ConfirmArgs {
    /// Confirm a destructive command. Without this flag, the command prints what would be lost and
    /// the name to type.
    #[arg(long, value_name = "NAME")]
    confirm: Option<String>,
    #[arg(skip)]
    is_unattended: bool,
}

impl ConfirmArgs {
    /// For a program that does what somebody has written down, with the name in it.
    pub fn typed(name: impl ToString) -> Self {
        Self {
            confirm: Some(name.to_string()),
            is_unattended: true,
        }
    }

    /// For a command that a server runs for a client. That server's terminal and environment are
    /// not the client's, so only `--confirm` accepts a loss.
    pub fn set_unattended(&mut self) {
        self.is_unattended = true;
    }

    fn is_assumed(&self) -> bool {
        !self.is_unattended && env::var_os(ASSUME_YES).is_some_and(|value| value == "1")
    }

    /// Like [`Self::of`], but [`ASSUME_YES`] can replace the question. A wrong `--confirm` is
    /// refused even then.
    pub fn of_or_assumed(&self, cost: &Cost) -> Result<(), ConfirmError> {
        if self.confirm.is_none() && self.is_assumed() {
            for loss in &cost.losses {
                kms_os::say_err!("meridian: {loss}; accepted because {ASSUME_YES}=1");
            }
            return Ok(());
        }
        match self.of(cost) {
            Ok(_) => Ok(()),
            Err(error) if self.is_unattended => Err(error),
            Err(error) => Err(error.with_alternative(format!("set {ASSUME_YES}=1"))),
        }
    }

    /// Like [`Self::of_or_assumed`], for a cost that can change while the prompt is open.
    pub async fn of_current_or_assumed<
        E: From<ConfirmError>,
        F: Future<Output = Result<Cost, E>>,
    >(
        &self,
        mut query: impl FnMut() -> F,
    ) -> Result<(), E> {
        match self.confirm.is_some() || self.is_assumed() {
            true => Ok(self.of_or_assumed(&query().await?)?),
            false => confirm_until_unchanged(query, |cost| self.of_or_assumed(cost)).await,
        }
    }

    /// Returns the typed name for a command to a node. The node checks only that name, and not
    /// which losses were shown.
    pub async fn of_command(
        &self,
        client: &mut AdminClient,
        command: Command,
    ) -> Result<String, OperatorError> {
        self.of_command_and(client, command, &[]).await
    }

    /// Like [`Self::of_command`], in one question with losses that the Region does not know of.
    pub async fn of_command_and(
        &self,
        client: &mut AdminClient,
        command: Command,
        more: &[String],
    ) -> Result<String, OperatorError> {
        if let Some(typed) = &self.confirm {
            return Ok(typed.clone());
        }
        // Before the operator's signature is under anything.
        let query = || async {
            let command = Some(command.clone());
            let answer = client.clone().cost(CostRequest { command }).await;
            let cost = answer.map_err(OperatorError::Refused)?;
            Ok(Cost {
                losses: [&cost.losses, more].concat(),
                name: cost.name,
            })
        };
        confirm_until_unchanged(query, |cost| self.of(cost)).await
    }

    /// The typed name: from the flag, or now at a terminal. Empty when nothing is lost.
    pub fn of(&self, cost: &Cost) -> Result<String, ConfirmError> {
        let Cost { losses, name } = cost;
        if losses.is_empty() {
            return Ok(String::new());
        }
        let typed = match &self.confirm {
            Some(typed) => typed.clone(),
            None if !self.is_unattended && io::stdin().is_terminal() => ask(cost),
            None => {
                return Err(ConfirmError::Needed {
                    losses: losses.join(".\n"),
                    name: name.clone(),
                    alternative: None,
                });
            }
        };
        match typed == *name {
            true => Ok(typed),
            false => Err(ConfirmError::Other {
                typed,
                name: name.clone(),
            }),
        }
    }
}

impl ConfirmError {
    /// Makes the error of a missing confirmation name another way to confirm.
    #[must_use]
    pub fn with_alternative(mut self, advice: String) -> Self {
        if let Self::Needed { alternative, .. } = &mut self {
            *alternative = Some(advice);
        }
        self
    }
}

/// A prompt can stay open for hours, and its answer accepts only the losses that it showed.
async fn confirm_until_unchanged<T, E: From<ConfirmError>, F: Future<Output = Result<Cost, E>>>(
    mut query: impl FnMut() -> F,
    mut confirm: impl FnMut(&Cost) -> Result<T, ConfirmError>,
) -> Result<T, E> {
    let mut shown = query().await?;
    loop {
        let answer = confirm(&shown)?;
        if shown.losses.is_empty() {
            return Ok(answer);
        }
        let current = query().await?;
        if current == shown {
            return Ok(answer);
        }
        kms_os::say_err!(
            "What would be lost has changed since the prompt was shown. If it keeps changing, stop \
             the clients that change it, or pass --confirm {}.",
            current.name
        );
        shown = current;
    }
}

fn ask(cost: &Cost) -> String {
    for loss in &cost.losses {
        kms_os::say_err!("{loss}.");
    }
    kms_os::say::prompt(&format!("Type `{}` to confirm: ", cost.name));
    let mut line = String::new();
    // What cannot be read is no confirmation.
    let _ = io::stdin().lock().read_line(&mut line);
    line.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_loss_that_changes_during_the_prompt_is_confirmed_again() {
        let mut losses = ["1 key", "5 keys", "5 keys"].into_iter();
        let query = || {
            std::future::ready(Ok::<_, ConfirmError>(Cost {
                losses: vec![losses.next().unwrap().to_owned()],
                name: "eu-west-1".to_owned(),
            }))
        };
        let mut shown = Vec::new();
        let confirm = |cost: &Cost| {
            shown.extend(cost.losses.clone());
            Ok(())
        };
        confirm_until_unchanged(query, confirm).await.unwrap();
        assert_eq!(shown, ["1 key", "5 keys"]);
    }

    #[test]
    fn only_the_name_accepts_a_loss() {
        let cost = Cost {
            losses: vec!["2 keys are lost".to_owned()],
            name: "eu-west-1".to_owned(),
        };
        assert_eq!(
            ConfirmArgs::typed("eu-west-1").of(&cost).unwrap(),
            "eu-west-1"
        );
        let refused = ConfirmArgs::typed("eu-west-2").of(&cost).unwrap_err();
        assert!(refused.to_string().contains("`eu-west-2`"));
        let free = Cost {
            losses: Vec::new(),
            ..cost
        };
        assert_eq!(ConfirmArgs::default().of(&free).unwrap(), "");
    }
}
