//! State machine of a connection on a listener with SASL: Kafka's handshake, then tokens, then all
//! other requests until the session expires.
//!
//! ```text
//! Open --SaslHandshake--> Exchanging --SaslAuthenticate..--> In --SaslHandshake--> Exchanging again (KIP-368) ..
//!        version 0: tokens follow as bare frames             |
//!                                                            +-- session expired: only SaslHandshake
//! ```

use crate::{Credential, Error, Exchange, Mechanism, Scram, Step, Users};
use std::sync::Arc;

/// Minimum time between two reauthentications. An earlier attempt is answered as if no
/// reauthentication were needed, as in Kafka.
const REAUTHENTICATION_INTERVAL_MS_MIN: u64 = 1_000;

/// Authentication rules of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    /// Enabled mechanisms, in the order in which responses list them.
    pub mechanisms: Vec<Mechanism>,
    /// Duration of a session in milliseconds, or `None` for unlimited sessions.
    pub session_ms: Option<u64>,
}

/// A request with the fields that authentication needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request<'a> {
    /// ApiVersions, which is allowed before authentication.
    ApiVersions,
    /// The client selects a mechanism.
    Handshake {
        /// Version of the request. After version 0, tokens are bare frames.
        version: i16,
        mechanism: &'a str,
        /// Server's part of the nonce, which must be unpredictable.
        nonce: String,
    },
    /// SASL token.
    Authenticate(&'a [u8]),
    /// Any other request, by its API name.
    Other(&'a str),
}

/// Decision about a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The request proceeds to its handler.
    Pass,
    /// The mechanism is accepted, and tokens may follow.
    MechanismAccepted,
    /// The mechanism is not enabled. The response lists the enabled ones, and the connection
    /// closes.
    UnsupportedMechanism(String),
    /// The response contains this token, and the client must send another one.
    Challenge(Vec<u8>),
    /// The client is authenticated.
    Authenticated {
        /// Last token for the client.
        token: Vec<u8>,
        /// Duration of the session in milliseconds, or 0 for unlimited.
        session_ms: u64,
    },
    /// Authentication failed. The response contains the reason, and the connection closes.
    Failed {
        /// Message for the client.
        client_message: String,
        error: Error,
    },
    /// The client is already authenticated. The response is ILLEGAL_SASL_STATE, and the connection
    /// stays open.
    AlreadyAuthenticated,
    /// The request arrived in place of a token. The response is ILLEGAL_SASL_STATE, and the
    /// connection closes.
    UnexpectedRequest,
    /// The connection closes without a response, for this reason.
    Close(String),
}

/// Authentication state of one connection.
#[derive(Debug, Default)]
pub struct Conversation {
    stage: Stage,
    session: Option<Session>,
    /// Start of the last reauthentication.
    reauthenticated_at_ms: Option<u64>,
}

#[derive(Debug, Default)]
#[expect(
    clippy::large_enum_variant,
    reason = "a connection has one stage, which is never in a collection"
)]
enum Stage {
    /// No authentication is in progress.
    #[default]
    Idle,
    Exchanging {
        exchange: Exchange,
        bare: bool,
    },
    /// The client selected another mechanism than for its first authentication. Its next token is
    /// refused.
    WrongMechanism {
        chosen: Mechanism,
    },
    Failed,
}

#[derive(Debug)]
struct Session {
    user: Arc<str>,
    mechanism: Mechanism,
    expires_at_ms: Option<u64>,
    /// Credential of the password at the login; `None` for a bearer token.
    credential: Option<(Scram, Credential)>,
}

impl Conversation {
    /// Returns the authenticated user, if any.
    #[must_use]
    pub fn user(&self) -> Option<&Arc<str>> {
        self.session.as_ref().map(|session| &session.user)
    }

    /// Returns the authenticated user if its password was changed or deleted after the login.
    #[must_use]
    pub fn outdated_user(&self, users: &impl Users) -> Option<&str> {
        let session = self.session.as_ref()?;
        let (scram, credential) = session.credential.as_ref()?;
        (users.credential(*scram, &session.user) != *credential).then_some(&*session.user)
    }

    /// Returns whether the next frame is a token without Kafka's request header.
    #[must_use]
    pub const fn expects_bare_token(&self) -> bool {
        matches!(self.stage, Stage::Exchanging { bare: true, .. })
    }

    /// Decides about a request that arrived at `now_ms`.
    pub fn handle(
        &mut self,
        request: &Request<'_>,
        now_ms: u64,
        rules: &Rules,
        users: &impl Users,
    ) -> Verdict {
        match (request, &self.stage) {
            (_, Stage::Failed) => Verdict::Close("it was rejected".to_owned()),
            (
                Request::Handshake {
                    version,
                    mechanism,
                    nonce,
                },
                Stage::Idle,
            ) => {
                if !self.admit_handshake(now_ms) {
                    return self.unless_expired(now_ms, Verdict::AlreadyAuthenticated);
                }
                self.begin((*version, mechanism), nonce.clone(), rules)
            }
            (Request::Authenticate(token), Stage::Exchanging { .. }) => {
                self.token(token, now_ms, rules, users)
            }
            (Request::Authenticate(_), Stage::WrongMechanism { chosen }) => {
                let before = self
                    .session
                    .as_ref()
                    .map_or(*chosen, |session| session.mechanism);
                let error = Error::MechanismChanged {
                    before: before.name(),
                    after: chosen.name(),
                };
                self.fail(*chosen, error)
            }
            (Request::Authenticate(_), Stage::Idle) if self.session.is_some() => {
                self.unless_expired(now_ms, Verdict::AlreadyAuthenticated)
            }
            (Request::ApiVersions, Stage::Idle) if self.session.is_none() => Verdict::Pass,
            (Request::Other(_) | Request::ApiVersions, Stage::Idle) if self.session.is_some() => {
                self.unless_expired(now_ms, Verdict::Pass)
            }
            (Request::Other(api), Stage::Idle) => Verdict::Close(format!(
                "{api} arrived before authentication; expected SaslHandshake: does the client use security.protocol SASL_PLAINTEXT or SASL_SSL?"
            )),
            (Request::Handshake { .. } | Request::ApiVersions, _) => {
                self.stage = Stage::Failed;
                Verdict::UnexpectedRequest
            }
            (Request::Authenticate(_), Stage::Idle) => {
                Verdict::Close("a token arrived before SaslHandshake chose a mechanism".to_owned())
            }
            (request, _) => Verdict::Close(format!(
                "{} arrived during an authentication",
                name(request)
            )),
        }
    }

    /// Returns `verdict`, or closes the connection if its session has expired.
    fn unless_expired(&self, now_ms: u64, verdict: Verdict) -> Verdict {
        match &self.session {
            Some(Session {
                expires_at_ms: Some(ends),
                user,
                ..
            }) if now_ms > *ends => Verdict::Close(format!(
                "the session of {user} expired (connections.max.reauth.ms) without re-authentication"
            )),
            Some(_) | None => verdict,
        }
    }

    /// Returns whether a handshake starts an authentication. Unlimited sessions need no
    /// reauthentication.
    fn admit_handshake(&mut self, now_ms: u64) -> bool {
        let Some(session) = &self.session else {
            return true;
        };
        let is_unlimited = session.expires_at_ms.is_none();
        if is_unlimited
            || self
                .reauthenticated_at_ms
                .is_some_and(|last| now_ms.saturating_sub(last) < REAUTHENTICATION_INTERVAL_MS_MIN)
        {
            return false;
        }
        self.reauthenticated_at_ms = Some(now_ms);
        true
    }

    fn begin(&mut self, (version, name): (i16, &str), nonce: String, rules: &Rules) -> Verdict {
        let offered =
            Mechanism::from_name(name).filter(|mechanism| rules.mechanisms.contains(mechanism));
        let Some(mechanism) = offered else {
            self.stage = Stage::Failed;
            return Verdict::UnsupportedMechanism(name.to_owned());
        };
        self.stage = match &self.session {
            Some(session) if session.mechanism != mechanism => {
                Stage::WrongMechanism { chosen: mechanism }
            }
            Some(_) | None => Stage::Exchanging {
                exchange: Exchange::new(mechanism, nonce),
                bare: version == 0,
            },
        };
        Verdict::MechanismAccepted
    }

    fn token(&mut self, token: &[u8], now_ms: u64, rules: &Rules, users: &impl Users) -> Verdict {
        let Stage::Exchanging { exchange, .. } = &mut self.stage else {
            return Verdict::AlreadyAuthenticated;
        };
        let mechanism = exchange.mechanism();
        match exchange.step(token, users) {
            Ok(Step::Challenge(token)) => Verdict::Challenge(token),
            Ok(Step::Done { user, token }) => match &self.session {
                Some(session) if *session.user != *user => {
                    let error = Error::UserChanged {
                        before: session.user.to_string(),
                        after: user,
                    };
                    self.fail(mechanism, error)
                }
                Some(_) | None => {
                    let session_ms = rules
                        .session_ms
                        .into_iter()
                        .chain(exchange.lifetime_ms)
                        .min();
                    let expires_at_ms = session_ms.map(|lasts| now_ms.saturating_add(lasts));
                    self.session = Some(Session {
                        user: user.into(),
                        mechanism,
                        expires_at_ms,
                        credential: exchange.credential.take(),
                    });
                    self.stage = Stage::Idle;
                    Verdict::Authenticated {
                        token,
                        session_ms: session_ms.unwrap_or(0),
                    }
                }
            },
            Err(error) => self.fail(mechanism, error),
        }
    }

    fn fail(&mut self, mechanism: Mechanism, error: Error) -> Verdict {
        self.stage = Stage::Failed;
        Verdict::Failed {
            client_message: error.client_message(mechanism, self.session.is_some()),
            error,
        }
    }
}

const fn name<'a>(request: &Request<'a>) -> &'a str {
    match request {
        Request::ApiVersions => "ApiVersions",
        Request::Handshake { .. } => "SaslHandshake",
        Request::Authenticate(_) => "SaslAuthenticate",
        Request::Other(name) => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct NoUsers;

    impl Users for NoUsers {
        fn credential(&self, scram: Scram, user: &str) -> Credential {
            Credential::for_unknown_user(scram, user, b"secret")
        }

        fn has_password(&self, user: &str, password: &str) -> bool {
            password.strip_prefix("is ") == Some(user)
        }
    }

    struct Client {
        conversation: Conversation,
        rules: Rules,
        now_ms: u64,
    }

    impl Client {
        fn new(session_ms: Option<u64>) -> Self {
            let mechanisms = vec![Mechanism::Plain, Mechanism::Scram(Scram::Sha256)];
            Self {
                conversation: Conversation::default(),
                rules: Rules {
                    mechanisms,
                    session_ms,
                },
                now_ms: 50,
            }
        }

        fn sends(&mut self, request: &Request<'_>) -> Verdict {
            self.conversation
                .handle(request, self.now_ms, &self.rules, &NoUsers)
        }

        fn selects_mechanism(&mut self, version: i16, mechanism: &str) -> Verdict {
            self.sends(&Request::Handshake {
                version,
                mechanism,
                nonce: "nonce".into(),
            })
        }

        fn logs_in(&mut self, user: &str) -> Verdict {
            assert_eq!(
                self.selects_mechanism(1, "PLAIN"),
                Verdict::MechanismAccepted
            );
            self.sends(&Request::Authenticate(
                format!("\0{user}\0is {user}").as_bytes(),
            ))
        }
    }

    fn authenticated(session_ms: u64) -> Verdict {
        Verdict::Authenticated {
            token: Vec::new(),
            session_ms,
        }
    }

    #[test]
    fn only_sasl_and_api_versions_pass_before_authentication() {
        let mut client = Client::new(None);
        assert_eq!(client.sends(&Request::ApiVersions), Verdict::Pass);
        assert_eq!(client.sends(&Request::ApiVersions), Verdict::Pass);
        for request in [
            Request::Other("Metadata"),
            Request::Authenticate(b"\0a\0is a"),
        ] {
            assert!(
                matches!(Client::new(None).sends(&request), Verdict::Close(_)),
                "{request:?}"
            );
        }
        assert_eq!(
            client.selects_mechanism(1, "PLAIN"),
            Verdict::MechanismAccepted
        );
        assert!(matches!(
            client.sends(&Request::Other("Metadata")),
            Verdict::Close(_)
        ));
        assert_eq!(
            client.sends(&Request::Authenticate(b"\0a\0is a")),
            authenticated(0)
        );
        assert_eq!(client.conversation.user().map(|user| &**user), Some("a"));
        assert_eq!(client.sends(&Request::Other("Metadata")), Verdict::Pass);
        assert_eq!(client.sends(&Request::ApiVersions), Verdict::Pass);
    }

    #[test]
    fn a_failure_closes_the_connection() {
        let mut client = Client::new(None);
        assert_eq!(
            client.selects_mechanism(1, "SCRAM-SHA-512"),
            Verdict::UnsupportedMechanism("SCRAM-SHA-512".into())
        );
        assert!(matches!(
            client.selects_mechanism(1, "PLAIN"),
            Verdict::Close(_)
        ));
        let mut client = Client::new(None);
        assert_eq!(
            client.selects_mechanism(1, "PLAIN"),
            Verdict::MechanismAccepted
        );
        let client_message = "Authentication failed: Invalid username or password".to_owned();
        let failed = client.sends(&Request::Authenticate(b"\0a\0is b"));
        assert_eq!(
            failed,
            Verdict::Failed {
                client_message,
                error: Error::WrongPassword
            }
        );
        assert!(matches!(
            client.sends(&Request::Authenticate(b"\0a\0is a")),
            Verdict::Close(_)
        ));
        assert_eq!(client.conversation.user(), None);
    }

    #[test]
    fn failures_do_not_reveal_whether_a_user_exists() {
        let mut client = Client::new(None);
        assert_eq!(
            client.selects_mechanism(1, "SCRAM-SHA-256"),
            Verdict::MechanismAccepted
        );
        assert!(matches!(
            client.sends(&Request::Authenticate(b"n,,n=a,r=b")),
            Verdict::Challenge(_)
        ));
        let Verdict::Failed {
            client_message,
            error,
        } = client.sends(&Request::Authenticate(b"c=biws,r=bnonce,p=AAAA"))
        else {
            panic!("nobody is let in");
        };
        assert_eq!(error, Error::WrongProof);
        assert_eq!(
            client_message,
            "Authentication failed during authentication due to invalid credentials with SASL mechanism SCRAM-SHA-256"
        );
    }

    #[test]
    fn bare_tokens_follow_a_handshake_of_version_0() {
        let mut client = Client::new(None);
        assert!(!client.conversation.expects_bare_token());
        assert_eq!(
            client.selects_mechanism(0, "PLAIN"),
            Verdict::MechanismAccepted
        );
        assert!(client.conversation.expects_bare_token());
        assert_eq!(
            client.sends(&Request::Authenticate(b"\0a\0is a")),
            authenticated(0)
        );
        assert!(!client.conversation.expects_bare_token());
    }

    #[test]
    fn an_expired_session_accepts_only_a_handshake() {
        let mut client = Client::new(Some(10_000));
        assert_eq!(client.logs_in("a"), authenticated(10_000));
        client.now_ms += 10_000;
        assert_eq!(client.sends(&Request::Other("Produce")), Verdict::Pass);
        client.now_ms += 1;
        let Verdict::Close(reason) = client.sends(&Request::Other("Produce")) else {
            panic!("it is over")
        };
        assert!(reason.contains("the session of a expired"), "{reason}");
        assert_eq!(client.logs_in("a"), authenticated(10_000));
        assert_eq!(client.sends(&Request::Other("Produce")), Verdict::Pass);
    }

    #[test]
    fn reauthentication_keeps_user_and_mechanism() {
        let mut client = Client::new(Some(10_000));
        assert_eq!(client.logs_in("a"), authenticated(10_000));
        let Verdict::Failed { client_message, .. } = client.logs_in("b") else {
            panic!("another user")
        };
        assert_eq!(
            client_message,
            "Cannot change principals during re-authentication from User.a: User.b"
        );
        let mut client = Client::new(Some(10_000));
        assert_eq!(client.logs_in("a"), authenticated(10_000));
        assert_eq!(
            client.selects_mechanism(1, "SCRAM-SHA-256"),
            Verdict::MechanismAccepted
        );
        let Verdict::Failed { client_message, .. } =
            client.sends(&Request::Authenticate(b"n,,n=a,r=b"))
        else {
            panic!("another mechanism");
        };
        assert!(
            client_message.starts_with("SASL mechanism 'SCRAM-SHA-256' requested by client"),
            "{client_message}"
        );
    }

    #[test]
    fn a_session_without_expiry_cannot_reauthenticate() {
        let mut client = Client::new(None);
        assert_eq!(client.logs_in("a"), authenticated(0));
        client.now_ms += 10_000;
        assert_eq!(
            client.selects_mechanism(1, "PLAIN"),
            Verdict::AlreadyAuthenticated
        );
        assert_eq!(
            client.selects_mechanism(1, "GSSAPI"),
            Verdict::AlreadyAuthenticated
        );
        assert_eq!(client.sends(&Request::Other("Produce")), Verdict::Pass);
    }

    #[test]
    fn reauthentication_accepts_bare_tokens() {
        let mut client = Client::new(Some(10_000));
        assert_eq!(client.logs_in("a"), authenticated(10_000));
        assert_eq!(
            client.selects_mechanism(0, "PLAIN"),
            Verdict::MechanismAccepted
        );
        assert!(client.conversation.expects_bare_token());
        assert_eq!(
            client.sends(&Request::Authenticate(b"\0a\0is a")),
            authenticated(10_000)
        );
    }

    #[test]
    fn a_request_in_place_of_a_token_is_unexpected() {
        for session_ms in [None, Some(10_000)] {
            let mut client = Client::new(session_ms);
            if session_ms.is_some() {
                client.logs_in("a");
            }
            assert_eq!(
                client.selects_mechanism(1, "PLAIN"),
                Verdict::MechanismAccepted
            );
            assert_eq!(
                client.selects_mechanism(1, "PLAIN"),
                Verdict::UnexpectedRequest
            );
            assert!(
                matches!(
                    client.sends(&Request::Authenticate(b"\0a\0is a")),
                    Verdict::Close(_)
                ),
                "that was the end"
            );
        }
        let mut client = Client::new(None);
        assert_eq!(
            client.selects_mechanism(1, "PLAIN"),
            Verdict::MechanismAccepted
        );
        assert_eq!(
            client.sends(&Request::ApiVersions),
            Verdict::UnexpectedRequest
        );
        let mut client = Client::new(None);
        assert!(matches!(
            client.sends(&Request::Authenticate(b"\0a\0is a")),
            Verdict::Close(_)
        ));
        assert_eq!(
            client.selects_mechanism(1, "PLAIN"),
            Verdict::MechanismAccepted
        );
        assert!(
            matches!(client.sends(&Request::Other("Produce")), Verdict::Close(_)),
            "it is not read at all"
        );
    }

    #[test]
    fn immediate_reauthentication_is_ignored() {
        let mut client = Client::new(Some(10_000));
        assert_eq!(client.logs_in("a"), authenticated(10_000));
        assert_eq!(
            client.sends(&Request::Authenticate(b"\0a\0is a")),
            Verdict::AlreadyAuthenticated
        );
        assert_eq!(client.logs_in("a"), authenticated(10_000));
        client.now_ms += 999;
        assert_eq!(
            client.selects_mechanism(1, "PLAIN"),
            Verdict::AlreadyAuthenticated
        );
        client.now_ms += 1;
        assert_eq!(client.logs_in("a"), authenticated(10_000));
        assert_eq!(client.sends(&Request::Other("Produce")), Verdict::Pass);
    }
}
