//! The four delegation token APIs. They respond like a Kafka broker without a secret key for tokens
//! (KIP-48).

use crate::service::Call;
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenResponse,
    ExpireDelegationTokenResponse, RenewDelegationTokenResponse,
};
use millstream_metadata::access::{Operation, Resource, ResourceType};
use millstream_protocol::{ResponseError, StrBytes};

/// Principal name of unauthenticated clients.
const ANONYMOUS: &str = "ANONYMOUS";
const USER: &str = "User";
/// Timestamp in responses without a token.
const NEVER: i64 = -1;
/// First version with the requester in responses and the owner in requests (KIP-373).
const REQUESTER_SINCE: i16 = 3;

/// Unauthenticated clients never get a token.
fn refusal(call: &Call<'_>) -> ResponseError {
    match call.user {
        ANONYMOUS => ResponseError::DelegationTokenRequestNotAllowed,
        _ => ResponseError::DelegationTokenAuthDisabled,
    }
}

/// Timestamp in an error response. Kafka leaves it at 0 if it has no secret key, and returns -1
/// with all other errors.
const fn error_timestamp(refusal: ResponseError) -> i64 {
    if matches!(refusal, ResponseError::DelegationTokenAuthDisabled) {
        0
    } else {
        NEVER
    }
}

pub fn create_delegation_token(
    call: &Call<'_>,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let requester = (
        StrBytes::from_static_str(USER),
        StrBytes::from(call.user.to_owned()),
    );
    let owner = request.owner_principal_name.filter(|name| !name.is_empty());
    let (kind, name) = owner.map_or_else(
        || requester.clone(),
        |name| (request.owner_principal_type.unwrap_or_default(), name),
    );
    let owner = Resource {
        kind: ResourceType::User,
        name: &format!("{kind}:{name}"),
    };
    let may_create = || {
        (&kind, &name) == (&requester.0, &requester.1)
            || call.access.check(Operation::CreateTokens, owner).is_ok()
    };
    let refusal = match refusal(call) {
        ResponseError::DelegationTokenAuthDisabled if !may_create() => {
            ResponseError::DelegationTokenAuthorizationFailed
        }
        ResponseError::DelegationTokenAuthDisabled
            if request
                .renewers
                .iter()
                .any(|renewer| renewer.principal_type.as_str() != USER) =>
        {
            ResponseError::InvalidPrincipalType
        }
        refusal => refusal,
    };
    let response = CreateDelegationTokenResponse::default()
        .with_error_code(refusal.code())
        .with_principal_type(kind)
        .with_principal_name(name)
        .with_issue_timestamp_ms(error_timestamp(refusal))
        .with_expiry_timestamp_ms(error_timestamp(refusal))
        .with_max_timestamp_ms(error_timestamp(refusal));
    if call.version >= REQUESTER_SINCE {
        response
            .with_token_requester_principal_type(requester.0)
            .with_token_requester_principal_name(requester.1)
    } else {
        response
    }
}

pub fn renew_delegation_token(call: &Call<'_>) -> RenewDelegationTokenResponse {
    let refusal = refusal(call);
    RenewDelegationTokenResponse::default()
        .with_error_code(refusal.code())
        .with_expiry_timestamp_ms(error_timestamp(refusal))
}

pub fn expire_delegation_token(call: &Call<'_>) -> ExpireDelegationTokenResponse {
    let refusal = refusal(call);
    ExpireDelegationTokenResponse::default()
        .with_error_code(refusal.code())
        .with_expiry_timestamp_ms(error_timestamp(refusal))
}

pub fn describe_delegation_token(call: &Call<'_>) -> DescribeDelegationTokenResponse {
    DescribeDelegationTokenResponse::default().with_error_code(refusal(call).code())
}
