//! SaslHandshake and SaslAuthenticate from clients that do not need them, because their listener
//! offers no authentication or they are already authenticated. All other SASL requests are
//! handled before dispatch, in `authentication.rs`.

use kafka_protocol::messages::{SaslAuthenticateResponse, SaslHandshakeResponse};
use millstream_protocol::ResponseError;

pub fn unexpected_handshake() -> SaslHandshakeResponse {
    SaslHandshakeResponse::default().with_error_code(ResponseError::IllegalSaslState.code())
}

pub fn unexpected_authenticate() -> SaslAuthenticateResponse {
    let message = "unexpected authentication: the listener does not use SASL, or the client is already authenticated";
    SaslAuthenticateResponse::default()
        .with_error_code(ResponseError::IllegalSaslState.code())
        .with_error_message(Some(message.into()))
}
