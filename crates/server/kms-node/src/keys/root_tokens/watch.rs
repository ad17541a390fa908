//! A node has each of its tokens open the root key file, at its start and again and again: that one
//! of two is lost has to be known before the other one is.

use futures::future::join_all;
use kms_engine::{bootstrap::is_founder, rounds::next_round};
use kms_pkcs11::TokenError;
use kms_rootkey::Opener;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{opening, secret_for};
use crate::{
    config::{NodeConfig, RootTokenConfig},
    keys::{
        root_keys::KeyFiles,
        tokens::{Logins, Pin, Session},
    },
    telemetry::metrics::{Page, whole},
};

/// How soon a lost token, a mended PIN or a file that was sealed anew is noticed.
const LOOK_EVERY: Duration = Duration::from_secs(3);

/// The tokens of a node's configuration.
pub(crate) struct RootTokens {
    files: Arc<KeyFiles>,
    logins: Arc<Logins>,
    /// What each did when it was last asked, by its label.
    outcomes: Mutex<BTreeMap<String, Result<(), TokenError>>>,
}

impl RootTokens {
    pub(crate) fn new(files: Arc<KeyFiles>, logins: Arc<Logins>) -> Self {
        Self {
            files,
            logins,
            outcomes: Mutex::default(),
        }
    }

    /// The labels of those that open the file.
    pub(crate) fn holding(&self) -> Vec<String> {
        let outcomes = self.outcomes.lock();
        let holding = outcomes.iter().filter(|(_, outcome)| outcome.is_ok());
        holding.map(|(label, _)| label.clone()).collect()
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        page.gauge(
            "meridian_root_key_tokens_failing",
            "Configured PKCS#11 tokens that cannot unlock the root key.",
            whole(self.alarms().len() as u64),
        );
    }

    /// One for each that does not.
    pub(crate) fn alarms(&self) -> Vec<String> {
        let alarm = |(label, outcome): (&String, &Result<(), TokenError>)| {
            let error = outcome.as_ref().err()?;
            let advice = match error {
                TokenError::WrongPin => {
                    "; nodes do not retry until the PIN or `pin_generation` changes"
                }
                _ => "",
            };
            Some(format!(
                "token `{label}` cannot unlock the root key: {error}{advice}"
            ))
        };
        self.outcomes.lock().iter().filter_map(alarm).collect()
    }

    /// Runs until it is dropped.
    pub(crate) async fn watch(self: Arc<Self>, config: NodeConfig) {
        // Nodes take turns through the Region's log. Before there is one, only its founder logs in.
        let group = &self.files.group;
        // The configuration was checked when the node started.
        let Ok(engine) = config.engine() else { return };
        if !config.bootstrap && !is_founder(&engine, group).await {
            let mut applied = group.watch_applied();
            let _ = applied
                .wait_for(|applied| applied.state.is_bootstrapped())
                .await;
        }
        let tokens = config.root_key.iter().flat_map(|root_key| &root_key.tokens);
        join_all(tokens.map(|token| self.watch_one(&config, token))).await;
        std::future::pending().await
    }

    async fn watch_one(&self, config: &NodeConfig, token: &RootTokenConfig) {
        let scope = format!(
            "{} {} {}",
            config.deployment, token.pin_generation, token.label
        );
        let mut session = None;
        loop {
            let outcome = self.open(token, &scope, &mut session).await;
            // A module may not see a token that has come back before it is loaded anew.
            if outcome == Err(TokenError::KeyNotFound) {
                session = None;
            }
            let before = self
                .outcomes
                .lock()
                .insert(token.label.clone(), outcome.clone());
            match &outcome {
                _ if before.as_ref() == Some(&outcome) => {}
                Ok(()) => tracing::info!(token = token.label, "the token can unlock the root key"),
                Err(error) => {
                    tracing::warn!(token = token.label, %error,
                        "the token cannot unlock the root key")
                }
            }
            next_round(LOOK_EVERY).await;
        }
    }

    async fn open(
        &self,
        token: &RootTokenConfig,
        scope: &str,
        session: &mut Option<Arc<Session>>,
    ) -> Result<(), TokenError> {
        let file = self
            .files
            .file_for_token(&token.label)
            .ok_or(TokenError::KeyNotFound)?;
        let secret = secret_for(&file, token)?;
        let pins = token.pins().map_err(TokenError::Module)?.into_iter();
        let pins: Vec<Pin> = pins.map(|pin| Pin::Configured(pin, scope.into())).collect();
        // The PINs before that of the current session have been refused.
        let current = session.as_ref().map(|session| session.pin());
        let refused = pins.iter().position(|pin| Some(pin) == current);
        for pin in pins.into_iter().skip(refused.unwrap_or(0)) {
            session.take_if(|session| *session.pin() != pin);
            let session = session
                .get_or_insert_with(|| Session::new(token.address(), pin, self.logins.clone()));
            let opener = match session.run(&opening(&secret)?).await {
                Err(TokenError::WrongPin) => continue,
                opened => Opener::Token(opened?),
            };
            return self.files.unlock(opener).await.map_err(TokenError::Module);
        }
        Err(TokenError::WrongPin)
    }
}
