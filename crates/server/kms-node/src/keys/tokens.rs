//! This node's sessions with PKCS#11 tokens: made when they are needed and again when they are
//! lost, and never with a PIN that was refused (docs/adr/0038).

mod logins;

pub(crate) use logins::{Logins, Pin};

use kms_pkcs11::{Operation, Reply, Token, TokenAddress, TokenError};
use std::{sync::Arc, time::Duration};
use tokio::{sync::Mutex, time::Instant};

/// For so long a failure is repeated to whoever asks, and the token is left alone.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// One token and one PIN.
pub(crate) struct Session {
    address: TokenAddress,
    pin: Pin,
    logins: Arc<Logins>,
    phase: Arc<Mutex<Phase>>,
}

enum Phase {
    Closed,
    Open(Arc<Token>),
    Failed(TokenError, Instant),
}

impl Session {
    /// Nothing is started yet.
    pub(crate) fn new(address: TokenAddress, pin: Pin, logins: Arc<Logins>) -> Arc<Self> {
        Arc::new(Self {
            address,
            pin,
            logins,
            phase: Arc::new(Mutex::new(Phase::Closed)),
        })
    }

    pub(crate) fn pin(&self) -> &Pin {
        &self.pin
    }

    /// Has the token do something; in a second session, if the first turns out to be lost.
    pub(crate) async fn run(self: &Arc<Self>, operation: &Operation) -> Reply {
        match self.run_once(operation).await {
            Err(TokenError::Lost(_)) => self.run_once(operation).await,
            reply => reply,
        }
    }

    async fn run_once(self: &Arc<Self>, operation: &Operation) -> Reply {
        let token = self.token().await?;
        let reply = token.run(operation.clone()).await;
        let (error, next) = match &reply {
            Ok(_) | Err(TokenError::InvalidCiphertext | TokenError::KeyNotFound) => return reply,
            Err(error @ TokenError::TimedOut) => {
                (error, Phase::Failed(error.clone(), Instant::now()))
            }
            // No pause: a token that is too full for one more key still decrypts.
            Err(error) => (error, Phase::Closed),
        };
        let mut phase = self.phase.lock().await;
        // Of many calls that meet one loss, the first ends the session, and none the next one.
        if matches!(&*phase, Phase::Open(open) if Arc::ptr_eq(open, &token)) {
            tracing::warn!(token = self.address.label, %error, "lost the session with the token");
            *phase = next;
        }
        reply
    }

    async fn token(self: &Arc<Self>) -> Result<Arc<Token>, TokenError> {
        let mut phase = self.phase.clone().lock_owned().await;
        match &*phase {
            Phase::Open(token) => return Ok(token.clone()),
            Phase::Failed(error, at)
                if *error == TokenError::WrongPin || at.elapsed() < RETRY_PAUSE =>
            {
                return Err(error.clone());
            }
            _ => {}
        }
        let session = self.clone();
        // A task of its own: a refusal has to be recorded, also when whoever asked has given up.
        let opening = tokio::spawn(async move {
            let opened = session.open().await.map(Arc::new);
            *phase = session.after(&opened, &phase);
            opened
        });
        opening
            .await
            .map_err(|error| TokenError::Lost(error.to_string()))?
    }

    async fn open(&self) -> Result<Token, TokenError> {
        let token = Token::attach(&self.address).await?;
        self.logins.login(&token, &self.pin).await?;
        Ok(token)
    }

    fn after(&self, opened: &Result<Arc<Token>, TokenError>, before: &Phase) -> Phase {
        let label = &self.address.label;
        match opened {
            Ok(token) => {
                tracing::info!(token = label, "logged in to the token");
                Phase::Open(token.clone())
            }
            Err(error) => {
                if !matches!(before, Phase::Failed(known, _) if known == error) {
                    tracing::warn!(token = label, %error, "cannot log in to the token");
                }
                Phase::Failed(error.clone(), Instant::now())
            }
        }
    }
}
