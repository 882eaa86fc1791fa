//! Client authentication: runs each connection's SASL conversation against the known users.

use crate::Error;
use crate::service::Broker;
use bytes::{BufMut, Bytes, BytesMut};
use futures::future::{BoxFuture, FutureExt};
use kafka_protocol::messages::{
    ApiVersionsResponse, SaslAuthenticateResponse, SaslHandshakeResponse,
};
use millstream_metadata::Image;
use millstream_metadata::access::{ANONYMOUS, Outcome};
use millstream_net::{Answer, ConnectionContext, Part};
use millstream_protocol::{ApiKey, Request, RequestKind, ResponseError, StrBytes};
use millstream_runtime::Clock;
use millstream_sasl::jwt::{self, Verifier};
use millstream_sasl::{
    Bearer, Conversation, Credential, InitialUsers, Request as SaslRequest, Rules, Scram, Users,
    Verdict,
};
use millstream_telemetry::catalogue::AUTHENTICATIONS;
use parking_lot::Mutex;
use ring::rand::{SecureRandom, SystemRandom};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// SASL settings: the listeners that require or accept authentication.
#[derive(Debug, Clone, Default)]
pub struct Sasl {
    /// Authentication rules by listener name.
    pub listeners: BTreeMap<String, Rules>,
}

/// Authentication state of the broker.
pub(crate) struct Authentication {
    listeners: BTreeMap<String, Rules>,
    tokens: Option<Arc<dyn Verifier>>,
    conversations: Mutex<HashMap<u64, Arc<Mutex<Conversation>>>>,
}

/// Decision about a request before it reaches its handler.
pub(crate) enum Admission<'a> {
    /// The request proceeds, with the connection's user if it has one.
    Proceed(Option<Arc<str>>),
    /// The request gets this response instead.
    Answer(BoxFuture<'a, Answer>),
}

/// Encoding of the response to a verdict. It matches the encoding of the request.
enum ResponseEncoding<'a> {
    Request(&'a Request),
    /// Tokens after a version 0 handshake have no header, and neither do their responses.
    Bare,
}

/// Credential lookup in one metadata image.
struct Lookup<'a> {
    initial_users: &'a InitialUsers,
    tokens: Option<&'a dyn Verifier>,
    clock: &'a dyn Clock,
    image: Arc<Image>,
}

impl Lookup<'_> {
    /// Returns whether the metadata has a credential of the user. A stored credential replaces the
    /// initial password for all mechanisms.
    fn is_stored(&self, user: &str) -> bool {
        Scram::ALL
            .into_iter()
            .any(|scram| self.image.scram_credential(user, scram).is_some())
    }
}

impl Users for Lookup<'_> {
    fn credential(&self, scram: Scram, user: &str) -> Credential {
        let stored = self
            .image
            .scram_credential(user, scram)
            .map(|credential| (**credential).clone());
        stored.unwrap_or_else(|| {
            if self.is_stored(user) {
                self.initial_users.decoy_credential(scram, user)
            } else {
                self.initial_users.credential(scram, user)
            }
        })
    }

    fn has_password(&self, user: &str, password: &str) -> bool {
        self.initial_users.has_password(user, password) && !self.is_stored(user)
    }

    fn bearer(&self, token: &str) -> Result<Bearer, jwt::Error> {
        let claims = self.tokens.ok_or(jwt::Error::UnknownKey)?.verify(token)?;
        let lifetime_ms =
            u64::try_from(claims.expires_ms.saturating_sub(self.clock.now().0)).unwrap_or(0);
        Ok(Bearer {
            user: claims.user,
            lifetime_ms,
        })
    }
}

impl Authentication {
    pub(crate) fn new(sasl: Sasl, tokens: Option<Arc<dyn Verifier>>) -> Self {
        Self {
            listeners: sasl.listeners,
            tokens,
            conversations: Mutex::default(),
        }
    }

    pub(crate) fn forget(&self, connection: u64) {
        self.conversations.lock().remove(&connection);
    }

    fn conversation(&self, connection: u64) -> Arc<Mutex<Conversation>> {
        self.conversations
            .lock()
            .entry(connection)
            .or_default()
            .clone()
    }
}

impl Broker {
    /// Lets a client log in on a listener without SASL, once the node has users. Without a login it
    /// has only the rights that were granted to [`ANONYMOUS`].
    pub(crate) fn offer_login(&self, connection: &ConnectionContext, frame: &Bytes) {
        if api_of(frame) == Some(ApiKey::SaslHandshake)
            && connection.principal.strip_prefix("User:") == Some(ANONYMOUS)
            && self
                .authentication
                .listeners
                .contains_key(&*connection.listener)
            && self.authorizer.requires_login(&self.image())
        {
            connection.authentication.begin();
        }
    }

    /// Returns the reason to close a connection whose password was changed or deleted.
    pub(crate) fn outdated_login(&self, connection: &ConnectionContext) -> Option<String> {
        if !connection.authentication.is_needed() || self.authorizer.policy().allows_outdated_logins
        {
            return None;
        }
        let users = self.users();
        let conversation = self.authentication.conversation(connection.id);
        let conversation = conversation.lock();
        let user = conversation.outdated_user(&users)?;
        Some(format!(
            "the password of {user} was changed or deleted after its login"
        ))
    }

    /// Checks a frame by its first bytes, before it is decoded.
    pub(crate) fn before_decoding<'a>(
        &'a self,
        connection: &'a ConnectionContext,
        frame: &Bytes,
    ) -> Option<BoxFuture<'a, Answer>> {
        let conversation = self.authentication.conversation(connection.id);
        let (is_bare, is_known) = {
            let conversation = conversation.lock();
            (
                conversation.expects_bare_token(),
                conversation.user().is_some(),
            )
        };
        if is_bare {
            let verdict = self.decide(connection, &conversation, &SaslRequest::Authenticate(frame));
            return Some(self.respond(connection, verdict, &ResponseEncoding::Bare));
        }
        let api = api_of(frame);
        let login_apis = [
            ApiKey::ApiVersions,
            ApiKey::SaslHandshake,
            ApiKey::SaslAuthenticate,
        ];
        if is_known || api.is_some_and(|api| login_apis.contains(&api)) {
            return None;
        }
        let name = api.map_or_else(|| "an unknown request".to_owned(), |api| format!("{api:?}"));
        let verdict = self.decide(connection, &conversation, &SaslRequest::Other(&name));
        Some(self.respond(connection, verdict, &ResponseEncoding::Bare))
    }

    /// Decides whether a decoded request proceeds to its handler.
    pub(crate) fn admit<'a>(
        &'a self,
        connection: &'a ConnectionContext,
        request: &Request,
    ) -> Admission<'a> {
        let conversation = self.authentication.conversation(connection.id);
        let sasl_request = match &request.body {
            RequestKind::ApiVersions(_) => SaslRequest::ApiVersions,
            RequestKind::SaslHandshake(body) => match nonce() {
                Ok(nonce) => SaslRequest::Handshake {
                    version: request.version,
                    mechanism: &body.mechanism,
                    nonce,
                },
                Err(error) => {
                    return Admission::Answer(
                        futures::future::ready(Answer::Close(error.to_string())).boxed(),
                    );
                }
            },
            RequestKind::SaslAuthenticate(body) => SaslRequest::Authenticate(&body.auth_bytes),
            _ => SaslRequest::Other("a request"),
        };
        match self.decide(connection, &conversation, &sasl_request) {
            // The handlers of SASL requests report that authentication was not needed.
            Verdict::Pass | Verdict::AlreadyAuthenticated => {
                match self.outdated_login(connection) {
                    Some(reason) => {
                        Admission::Answer(futures::future::ready(Answer::Close(reason)).boxed())
                    }
                    None => Admission::Proceed(conversation.lock().user().cloned()),
                }
            }
            verdict => Admission::Answer(self.respond(
                connection,
                verdict,
                &ResponseEncoding::Request(request),
            )),
        }
    }

    fn users(&self) -> Lookup<'_> {
        Lookup {
            initial_users: self.authorizer.initial_users(),
            tokens: self.authentication.tokens.as_deref(),
            clock: &*self.runtime.clock,
            image: self.image(),
        }
    }

    fn decide(
        &self,
        connection: &ConnectionContext,
        conversation: &Mutex<Conversation>,
        sasl_request: &SaslRequest<'_>,
    ) -> Verdict {
        let Some(rules) = self.authentication.listeners.get(&*connection.listener) else {
            return Verdict::Close(format!(
                "the listener {} has no authentication rules",
                connection.listener
            ));
        };
        let now_ms = u64::try_from(self.runtime.clock.elapsed().as_millis()).unwrap_or(u64::MAX);
        let users = self.users();
        let verdict = conversation
            .lock()
            .handle(sasl_request, now_ms, rules, &users);
        if let Verdict::Failed { error, .. } = &verdict {
            let resource = format!("listener:{} {error}", connection.listener);
            self.permissions(&users.image, connection, ANONYMOUS).audit(
                Outcome::LoginFailed,
                "SaslAuthenticate",
                &resource,
            );
        }
        let outcome = match &verdict {
            Verdict::Authenticated { .. } => "success",
            Verdict::Failed { .. } | Verdict::UnsupportedMechanism(_) => "failed",
            Verdict::Pass
            | Verdict::MechanismAccepted
            | Verdict::Challenge(_)
            | Verdict::AlreadyAuthenticated
            | Verdict::UnexpectedRequest
            | Verdict::Close(_) => return verdict,
        };
        self.metrics
            .counter(&AUTHENTICATIONS, &[&connection.listener, outcome])
            .inc();
        verdict
    }

    fn respond<'a>(
        &'a self,
        connection: &'a ConnectionContext,
        verdict: Verdict,
        encoding: &ResponseEncoding<'_>,
    ) -> BoxFuture<'a, Answer> {
        let mechanisms = || {
            let rules = self.authentication.listeners.get(&*connection.listener);
            let offered = rules.into_iter().flat_map(|rules| &rules.mechanisms);
            SaslHandshakeResponse::default()
                .with_mechanisms(offered.map(|one| one.name().into()).collect())
        };
        let refusal = match verdict {
            Verdict::Close(reason) => return futures::future::ready(Answer::Close(reason)).boxed(),
            Verdict::MechanismAccepted => {
                return futures::future::ready(encoding.answer(mechanisms())).boxed();
            }
            Verdict::Pass | Verdict::AlreadyAuthenticated => {
                return futures::future::ready(Answer::NoReply).boxed();
            }
            Verdict::UnexpectedRequest => {
                return futures::future::ready(encoding.illegal_state()).boxed();
            }
            Verdict::Challenge(token) => {
                return futures::future::ready(encoding.token(token, 0)).boxed();
            }
            Verdict::Authenticated { token, session_ms } => {
                connection.authentication.done();
                return futures::future::ready(encoding.token(token, session_ms)).boxed();
            }
            Verdict::UnsupportedMechanism(mechanism) => {
                let answer =
                    mechanisms().with_error_code(ResponseError::UnsupportedSaslMechanism.code());
                (
                    encoding.answer(answer),
                    format!("the SASL mechanism {mechanism:?} is not in sasl.enabled.mechanisms"),
                )
            }
            Verdict::Failed {
                client_message,
                error,
            } => {
                let answer = SaslAuthenticateResponse::default()
                    .with_error_code(ResponseError::SaslAuthenticationFailed.code())
                    .with_error_message(Some(StrBytes::from_string(client_message)));
                (
                    encoding.answer(answer),
                    format!("the client was rejected: {error}"),
                )
            }
        };
        self.refuse_later(refusal).boxed()
    }

    /// Sends the response after a delay and closes the connection, which slows down password
    /// guessing (`connection.failed.authentication.delay.ms`).
    async fn refuse_later(&self, (answer, reason): (Answer, String)) -> Answer {
        let shutdown = self.runtime.tasks.shutdown();
        tokio::select! {
            biased;
            () = shutdown.requested() => {}
            () = self.runtime.clock.sleep(self.settings.failed_authentication_delay) => {}
        }
        match answer {
            Answer::Reply(parts) => Answer::Last(parts, reason),
            Answer::NoReply | Answer::Last(..) | Answer::Close(_) => Answer::Close(reason),
        }
    }
}

impl ResponseEncoding<'_> {
    fn answer<T: Into<millstream_protocol::ResponseKind>>(&self, body: T) -> Answer {
        let ResponseEncoding::Request(request) = self else {
            return Answer::NoReply;
        };
        match millstream_protocol::encode_kind(
            &body.into(),
            request.version,
            request.correlation_id,
        ) {
            Ok(frame) => Answer::Reply(vec![Part::Bytes(frame)]),
            Err(error) => Answer::Close(error.to_string()),
        }
    }

    /// Response to a request that arrives in place of a SASL token.
    fn illegal_state(&self) -> Answer {
        let code = ResponseError::IllegalSaslState.code();
        let reason = "it arrived during an authentication";
        let answer = match self {
            ResponseEncoding::Request(Request {
                body: RequestKind::SaslHandshake(_),
                ..
            }) => self.answer(SaslHandshakeResponse::default().with_error_code(code)),
            ResponseEncoding::Request(_) => {
                self.answer(ApiVersionsResponse::default().with_error_code(code))
            }
            ResponseEncoding::Bare => Answer::NoReply,
        };
        match answer {
            Answer::Reply(parts) => Answer::Last(parts, reason.to_owned()),
            Answer::NoReply | Answer::Last(..) | Answer::Close(_) => {
                Answer::Close(reason.to_owned())
            }
        }
    }

    fn token(&self, token: Vec<u8>, session_ms: u64) -> Answer {
        match self {
            ResponseEncoding::Request(request) => {
                let session_ms = i64::try_from(session_ms).unwrap_or(i64::MAX);
                let answer = SaslAuthenticateResponse::default().with_auth_bytes(token.into());
                self.answer(if request.version >= 1 {
                    answer.with_session_lifetime_ms(session_ms)
                } else {
                    answer
                })
            }
            ResponseEncoding::Bare => {
                let mut frame = BytesMut::with_capacity(4 + token.len());
                frame.put_u32(u32::try_from(token.len()).unwrap_or(u32::MAX));
                frame.put_slice(&token);
                Answer::Reply(vec![Part::Bytes(frame.freeze())])
            }
        }
    }
}

fn api_of(frame: &Bytes) -> Option<ApiKey> {
    let key = frame.first_chunk::<2>()?;
    ApiKey::try_from(i16::from_be_bytes(*key)).ok()
}

/// Returns a random nonce of printable characters without commas, as SCRAM requires.
fn nonce() -> Result<String, Error> {
    // The runtime's random numbers are not suitable for secrets.
    let mut bytes = [0_u8; 24];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| Error::Random)?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}
