use cryptoki::error::{Error, RvError};
use serde::{Deserialize, Serialize};

/// Why a token has not done what it was asked. Never holds a PIN.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TokenError {
    /// The library does not load, lacks a mechanism, or refuses in a way that trying again does not
    /// mend.
    #[error("{0}")]
    Module(String),
    /// No slot has a token with the label.
    #[error("the token is not present")]
    NoToken,
    /// Session, device or process are gone; a new [`Token`](crate::Token) may do.
    #[error("the session was lost: {0}")]
    Lost(String),
    /// The library hangs, and its process is ended.
    #[error("the PKCS#11 module did not respond")]
    TimedOut,
    /// The token counts these, and locks its user after a few.
    #[error("the PIN was rejected")]
    WrongPin,
    /// Or has one try left, which is kept for a person.
    #[error("the token's user is locked, or has one PIN attempt left")]
    UserLocked,
    /// No PIN was ever set.
    #[error("the token's user PIN is not initialized")]
    UserNotFound,
    /// The token lets in one at a time.
    #[error("another user is logged in")]
    UserLoggedIn,
    /// No secret key has the label.
    #[error("the token does not have the key")]
    KeyNotFound,
    /// Whatever is wrong with it (E3).
    #[error("cannot decrypt the ciphertext")]
    InvalidCiphertext,
}

impl TokenError {
    /// Returns `true` if the token responded, but cannot perform the operation.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Module(_) | Self::InvalidCiphertext | Self::KeyNotFound
        )
    }
}

impl From<Error> for TokenError {
    fn from(error: Error) -> Self {
        use RvError as Rv;
        let Error::Pkcs11(code, function) = error else {
            return Self::Module(error.to_string());
        };
        let said = format!("C_{function:?} returned {code:?}");
        match code {
            Rv::PinIncorrect | Rv::PinInvalid | Rv::PinLenRange | Rv::PinExpired => Self::WrongPin,
            Rv::PinLocked => Self::UserLocked,
            Rv::UserPinNotInitialized => Self::UserNotFound,
            Rv::UserAnotherAlreadyLoggedIn | Rv::UserTooManyTypes => Self::UserLoggedIn,
            Rv::SessionClosed
            | Rv::SessionHandleInvalid
            | Rv::UserNotLoggedIn
            | Rv::DeviceError
            | Rv::DeviceRemoved
            | Rv::TokenNotPresent
            | Rv::CryptokiNotInitialized
            | Rv::OperationActive => Self::Lost(said),
            _ => Self::Module(said),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cryptoki::context::Function;

    #[test]
    fn neither_a_failed_login_nor_a_lost_session_is_a_refusal() {
        use TokenError::{Lost, Module, UserLocked, UserLoggedIn, UserNotFound, WrongPin};
        let text = |code| format!("C_Login returned {code}");
        for (code, expected) in [
            (RvError::PinIncorrect, WrongPin),
            (RvError::PinExpired, WrongPin),
            (RvError::PinLocked, UserLocked),
            (RvError::UserPinNotInitialized, UserNotFound),
            (RvError::UserAnotherAlreadyLoggedIn, UserLoggedIn),
            (RvError::DeviceRemoved, Lost(text("DeviceRemoved"))),
            (RvError::UserNotLoggedIn, Lost(text("UserNotLoggedIn"))),
            (RvError::ArgumentsBad, Module(text("ArgumentsBad"))),
        ] {
            let error = TokenError::from(Error::Pkcs11(code, Function::Login));
            assert_eq!(error, expected);
            assert_eq!(error.is_refusal(), code == RvError::ArgumentsBad);
        }
    }
}
