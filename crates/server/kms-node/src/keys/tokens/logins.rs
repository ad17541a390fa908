//! A token locks its user after a few wrong PINs. So the nodes of a Region log in one after the
//! other, and a PIN that was refused to one is sent by none, however often they restart.

use kms_crypto::{PassphraseCost, SealingKey, sha256};
use kms_engine::group::Group;
use kms_pkcs11::{Token, TokenError};
use kms_state::{Command, KeyStoreChange, Outcome, PinId, Proposal};
use std::{fs::File, io, path::PathBuf, time::Duration};
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use crate::host::data_dir;

/// How long a node waits for its turn, and how often it asks.
const TURN_DEADLINE: Duration = Duration::from_secs(5);
const TURN_PAUSE: Duration = Duration::from_millis(100);

/// How long a node that has lost its leader goes on trying to tell of a login.
const REPORT_DEADLINE: Duration = Duration::from_secs(600);

/// A PIN, as it is configured.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Pin {
    /// Of a custom key store, with the name that it got there.
    Stored(Zeroizing<String>, PinId),
    /// Of a node's configuration, with what else makes it another one.
    Configured(Zeroizing<String>, String),
}

impl Pin {
    fn text(&self) -> &str {
        let (Self::Stored(text, _) | Self::Configured(text, _)) = self;
        text
    }

    /// Stored for refused PINs only. These are often close to the right one, so that a guess costs
    /// what that of a passphrase does.
    async fn id(&self) -> Result<PinId, TokenError> {
        let (text, scope) = match self.clone() {
            Self::Stored(_, id) => return Ok(id),
            Self::Configured(text, scope) => (text, scope),
        };
        let salt = sha256(&[scope.as_bytes()])
            .first_chunk()
            .copied()
            .unwrap_or_default();
        let stretch =
            move || SealingKey::from_passphrase(&text, &salt, PassphraseCost::RECOMMENDED);
        let key = tokio::task::spawn_blocking(stretch).await.map_err(lost)?;
        Ok(key.map_err(lost)?.fingerprint())
    }
}

/// What is known of PINs that were refused.
pub(crate) struct Logins {
    pub(crate) group: Group,
    /// Has an empty file for each that this node has sent: a Region that is being founded has no
    /// log yet, and one may be out of reach just then.
    pub(crate) refused_here: PathBuf,
}

impl Logins {
    /// Sends the PIN, unless it is known to be wrong.
    pub(super) async fn login(&self, token: &Token, pin: &Pin) -> Result<(), TokenError> {
        if !self.group.applied().state.is_bootstrapped() {
            return self.send(token, pin, &[]).await;
        }
        let refused = self.begin(token.name()).await?;
        let outcome = self.send(token, pin, &refused).await;
        let end = KeyStoreChange::EndLogin {
            token: token.name().to_owned(),
            node: self.group.node(),
            refused: match outcome {
                Err(TokenError::WrongPin) => pin.id().await.ok(),
                _ => None,
            },
        };
        let proposal = self.proposal(end);
        if self.group.propose(proposal.clone()).await.is_err() {
            tracing::warn!(
                token = token.name(),
                "the result of a token login is not replicated to the other nodes yet"
            );
            let group = self.group.clone();
            tokio::spawn(async move { group.propose_within(proposal, REPORT_DEADLINE).await });
        }
        outcome
    }

    /// Waits for this node's turn; what the token has refused until then.
    async fn begin(&self, token: &str) -> Result<Vec<PinId>, TokenError> {
        let deadline = Instant::now() + TURN_DEADLINE;
        while Instant::now() < deadline {
            let begin = KeyStoreChange::BeginLogin {
                token: token.to_owned(),
                node: self.group.node(),
            };
            let committed = self
                .group
                .commit(self.proposal(begin))
                .await
                .map_err(lost)?;
            if committed.outcome == Outcome::Applied {
                let view = self.group.view_from(committed.index).await.map_err(lost)?;
                return Ok(view.state.refused_pins(token));
            }
            sleep(TURN_PAUSE).await;
        }
        Err(lost("another node is logging in"))
    }

    async fn send(&self, token: &Token, pin: &Pin, refused: &[PinId]) -> Result<(), TokenError> {
        // A disk that cannot be read may say that the PIN was refused.
        if !refused.is_empty() || self.refused_here.try_exists().map_err(lost)? {
            let id = pin.id().await?;
            if refused.contains(&id) || self.file(token, id).try_exists().map_err(lost)? {
                return Err(TokenError::WrongPin);
            }
        }
        let outcome = token.login(pin.text()).await;
        if outcome == Err(TokenError::WrongPin)
            && let Ok(id) = pin.id().await
            && let Err(error) = self.remember(token, id)
        {
            tracing::warn!(%error, "cannot record on disk that a PIN was rejected");
        }
        outcome
    }

    fn remember(&self, token: &Token, id: PinId) -> io::Result<()> {
        data_dir::private_dir(&self.refused_here).map_err(io::Error::other)?;
        File::create(self.file(token, id))?;
        File::open(&self.refused_here)?.sync_all()
    }

    fn file(&self, token: &Token, id: PinId) -> PathBuf {
        self.refused_here
            .join(hex::encode(sha256(&[&id, token.name().as_bytes()])))
    }

    fn proposal(&self, change: KeyStoreChange) -> Proposal {
        self.group.own_proposal(Command::KeyStore(Box::new(change)))
    }
}

fn lost(why: impl ToString) -> TokenError {
    TokenError::Lost(why.to_string())
}
