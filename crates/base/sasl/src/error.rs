//! Authentication errors.

use crate::Mechanism;

/// Reason for a failed authentication. For some reasons the client gets Kafka's message. For the
/// others it gets a generic message, because the details would reveal which users exist.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// PLAIN token without a user name.
    #[error("Authentication failed: username not specified")]
    NoUser,
    /// PLAIN token without a password.
    #[error("Authentication failed: password not specified")]
    NoPassword,
    /// PLAIN token with an unknown user or a wrong password.
    #[error("Authentication failed: Invalid username or password")]
    WrongPassword,
    /// The authorization id differs from the user name.
    #[error(
        "Authentication failed: Client requested an authorization id that is different from username"
    )]
    AuthorizationIdMismatch,
    /// The token is malformed for the mechanism.
    #[error("a {} token can't be read: {what}", mechanism.name())]
    Token {
        mechanism: Mechanism,
        /// Expected content.
        what: &'static str,
    },
    /// The nonce in the client's final message differs from the one in the challenge.
    #[error("the nonce of the client's proof is not the server's nonce")]
    Nonce,
    /// SCRAM proof of an unknown user or a wrong password.
    #[error("unknown user, or the proof does not match the password")]
    WrongProof,
    /// OAUTHBEARER with a token that is not valid.
    #[error(transparent)]
    Bearer(crate::jwt::Error),
    /// The client sent more tokens than the mechanism has.
    #[error("an extra token arrived after the last one")]
    ExtraToken,
    /// Reauthentication with another user.
    #[error("Cannot change principals during re-authentication from User.{before}: User.{after}")]
    UserChanged {
        /// User of the first authentication.
        before: String,
        /// User of this authentication.
        after: String,
    },
    /// Reauthentication with another mechanism.
    #[error(
        "SASL mechanism '{after}' requested by client is not supported for re-authentication of mechanism '{before}'"
    )]
    MechanismChanged {
        /// Mechanism of the first authentication.
        before: &'static str,
        /// Requested mechanism.
        after: &'static str,
    },
}

impl Error {
    /// Returns the message for the client.
    #[must_use]
    pub fn client_message(&self, mechanism: Mechanism, is_reauthentication: bool) -> String {
        match self {
            Self::NoUser
            | Self::NoPassword
            | Self::WrongPassword
            | Self::AuthorizationIdMismatch
            | Self::UserChanged { .. }
            | Self::MechanismChanged { .. } => self.to_string(),
            Self::Bearer(_) => crate::oauth::INVALID_TOKEN.to_owned(),
            Self::Token { .. } | Self::Nonce | Self::WrongProof | Self::ExtraToken => {
                let during = if is_reauthentication {
                    "re-authentication"
                } else {
                    "authentication"
                };
                let name = mechanism.name();
                format!(
                    "Authentication failed during {during} due to invalid credentials with SASL mechanism {name}"
                )
            }
        }
    }
}
