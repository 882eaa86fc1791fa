//! Token exchange of one authentication, from the first token to the user name or an error.

use crate::message::{ClientFinal, ClientFirst};
use crate::{Bearer, Credential, Error, Mechanism, Scram, jwt, oauth};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// Port to the known users.
pub trait Users {
    /// Returns the user's credential, or [`Credential::for_unknown_user`] for an unknown user.
    fn credential(&self, scram: Scram, user: &str) -> Credential;

    /// Returns whether the user has this password. The duration must be the same for an unknown
    /// user.
    fn has_password(&self, user: &str, password: &str) -> bool;

    /// Returns the owner of a bearer token.
    ///
    /// # Errors
    /// The token is not valid. Without an identity provider, every token is refused.
    fn bearer(&self, _token: &str) -> Result<Bearer, jwt::Error> {
        Err(jwt::Error::UnknownKey)
    }
}

/// Result of a token.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// The client must respond to this token.
    Challenge(Vec<u8>),
    /// The client is authenticated.
    Done {
        user: String,
        /// Last token for the client.
        token: Vec<u8>,
    },
}

/// Token exchange of one authentication.
#[derive(Debug)]
pub struct Exchange {
    mechanism: Mechanism,
    state: State,
    /// User name that the client sent before the SASL exchange, as in PostgreSQL's startup message.
    user: Option<String>,
    /// Time until the accepted bearer token expires.
    pub(crate) lifetime_ms: Option<u64>,
    /// Credential of the password that the client has to prove.
    pub(crate) credential: Option<(Scram, Credential)>,
}

#[derive(Debug)]
enum State {
    /// No token has arrived yet. Contains the server's part of the nonce.
    Initial {
        nonce: String,
    },
    /// The SCRAM challenge was sent.
    Challenged(Challenged),
    /// The refusal of a bearer token was sent.
    Refused(Error),
    Finished,
}

#[derive(Debug)]
struct Challenged {
    scram: Scram,
    user: String,
    credential: Credential,
    header: Vec<u8>,
    /// The client's part of the nonce, followed by the server's.
    nonce: String,
    /// Length of the client's part of `nonce`.
    client_nonce_len: usize,
    /// RFC 5802's `AuthMessage` up to the client's final message: the client's first message
    /// without its header, a comma, the challenge, and a comma.
    auth_message: String,
}

impl Exchange {
    /// Starts an exchange. `nonce` must be unpredictable and consist of printable ASCII without
    /// commas.
    #[must_use]
    pub const fn new(mechanism: Mechanism, nonce: String) -> Self {
        Self {
            mechanism,
            state: State::Initial { nonce },
            user: None,
            lifetime_ms: None,
            credential: None,
        }
    }

    /// Starts a SCRAM exchange as PostgreSQL runs it: the name in the first message is ignored, and
    /// the client may announce that it supports channel binding.
    #[must_use]
    pub fn for_user(scram: Scram, nonce: String, user: String) -> Self {
        Self {
            user: Some(user),
            ..Self::new(Mechanism::Scram(scram), nonce)
        }
    }

    #[must_use]
    pub const fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Processes the client's next token. The exchange ends with the first error.
    ///
    /// # Errors
    /// The reason for the failed authentication.
    pub fn step(&mut self, token: &[u8], users: &impl Users) -> Result<Step, Error> {
        match (
            self.mechanism,
            std::mem::replace(&mut self.state, State::Finished),
        ) {
            (Mechanism::Plain, State::Initial { .. }) => {
                let step = plain(token, users)?;
                if let Step::Done { user, .. } = &step {
                    self.credential = Some((Scram::Sha256, users.credential(Scram::Sha256, user)));
                }
                Ok(step)
            }
            (Mechanism::Scram(scram), State::Initial { nonce }) => {
                let message = ClientFirst::parse(scram, token, self.user.as_deref())?;
                let (challenge, challenged) = start_scram(scram, message, &nonce, users)?;
                self.credential = Some((scram, challenged.credential.clone()));
                self.state = State::Challenged(challenged);
                Ok(Step::Challenge(challenge))
            }
            (_, State::Challenged(challenged)) => challenged.finish(token),
            (Mechanism::OAuthBearer, State::Initial { .. }) => self.bearer(token, users),
            (_, State::Refused(error)) => Err(error),
            (_, State::Finished) => Err(Error::ExtraToken),
        }
    }

    fn bearer(&mut self, message: &[u8], users: &impl Users) -> Result<Step, Error> {
        match oauth::authenticate(message, users) {
            Ok(Bearer { user, lifetime_ms }) => {
                // A lifetime of 0 ms would tell the client that the session never expires.
                self.lifetime_ms = Some(lifetime_ms.max(1));
                Ok(Step::Done {
                    user,
                    token: Vec::new(),
                })
            }
            Err(error @ Error::Bearer(_)) => {
                self.state = State::Refused(error);
                Ok(Step::Challenge(oauth::INVALID_TOKEN.into()))
            }
            Err(error) => Err(error),
        }
    }
}

/// `[authzid] NUL user NUL password`
fn plain(token: &[u8], users: &impl Users) -> Result<Step, Error> {
    let wrong = |what| Error::Token {
        mechanism: Mechanism::Plain,
        what,
    };
    let text = std::str::from_utf8(token).map_err(|_| wrong("it is not UTF-8"))?;
    let parts: Vec<&str> = text.split('\0').collect();
    let [authorization, user, password] = parts[..] else {
        return Err(wrong("expected three texts separated by NUL"));
    };
    if user.is_empty() {
        return Err(Error::NoUser);
    }
    if password.is_empty() {
        return Err(Error::NoPassword);
    }
    if !users.has_password(user, password) {
        return Err(Error::WrongPassword);
    }
    if !authorization.is_empty() && authorization != user {
        return Err(Error::AuthorizationIdMismatch);
    }
    Ok(Step::Done {
        user: user.to_owned(),
        token: Vec::new(),
    })
}

fn start_scram(
    scram: Scram,
    first: ClientFirst<'_>,
    nonce: &str,
    users: &impl Users,
) -> Result<(Vec<u8>, Challenged), Error> {
    if first
        .authorization
        .as_ref()
        .is_some_and(|other| !other.is_empty() && *other != first.user)
    {
        return Err(Error::AuthorizationIdMismatch);
    }
    let credential = users.credential(scram, &first.user);
    let client_nonce_len = first.nonce.len();
    let nonce = format!("{}{nonce}", first.nonce);
    let challenge = format!(
        "r={nonce},s={},i={}",
        STANDARD.encode(&credential.salt),
        credential.iterations
    );
    let auth_message = format!("{},{challenge},", first.bare);
    let header = first.header.as_bytes().to_vec();
    let challenged = Challenged {
        scram,
        user: first.user,
        credential,
        header,
        nonce,
        client_nonce_len,
        auth_message,
    };
    Ok((challenge.into_bytes(), challenged))
}

impl Challenged {
    fn finish(self, token: &[u8]) -> Result<Step, Error> {
        let last = ClientFinal::parse(self.scram, token)?;
        if !self.matches_nonce(last.nonce) {
            return Err(Error::Nonce);
        }
        if last.header != self.header {
            let what = "c= is not the header of the first message";
            return Err(Error::Token {
                mechanism: Mechanism::Scram(self.scram),
                what,
            });
        }
        let auth_message = self.auth_message + last.without_proof;
        let signature =
            self.credential
                .verify_proof(self.scram, auth_message.as_bytes(), &last.proof);
        let signature = signature.ok_or(Error::WrongProof)?;
        Ok(Step::Done {
            user: self.user,
            token: format!("v={}", STANDARD.encode(signature)).into_bytes(),
        })
    }

    /// Returns whether the client's final message repeats the nonce of the challenge.
    ///
    /// librdkafka before 2.6.1 sends its own part twice (confluentinc/librdkafka#4895), and
    /// Debian's kcat is linked with such a version. That form is accepted too: it still contains
    /// the server's whole part, and the proof covers the message as it was sent.
    fn matches_nonce(&self, sent: &str) -> bool {
        let repeated = sent.strip_suffix(self.nonce.as_str());
        repeated.is_some_and(|before| {
            before.is_empty() || before == &self.nonce[..self.client_nonce_len]
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::num::NonZeroU32;

    /// Known users: `user` with the password `pencil`, salted as in RFC 7677.
    struct Rfc;

    impl Users for Rfc {
        fn credential(&self, scram: Scram, user: &str) -> Credential {
            if user != "user" {
                return Credential::for_unknown_user(scram, user, b"secret");
            }
            let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
            Credential::from_password(scram, "pencil", salt, NonZeroU32::new(4_096).unwrap())
        }

        fn has_password(&self, user: &str, password: &str) -> bool {
            (user, password) == ("user", "pencil")
        }
    }

    const NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const FIRST: &[u8] = b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    const CHALLENGE: &str =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    const FINAL: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                         p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";

    fn scram(scram: Scram) -> Exchange {
        Exchange::new(Mechanism::Scram(scram), NONCE.to_owned())
    }

    #[test]
    fn the_example_of_rfc_7677_succeeds() {
        let mut exchange = scram(Scram::Sha256);
        assert_eq!(
            exchange.step(FIRST, &Rfc),
            Ok(Step::Challenge(CHALLENGE.into()))
        );
        let token = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=".to_vec();
        assert_eq!(
            exchange.step(FINAL.as_bytes(), &Rfc),
            Ok(Step::Done {
                user: "user".into(),
                token
            })
        );
        assert_eq!(
            exchange.step(FINAL.as_bytes(), &Rfc),
            Err(Error::ExtraToken)
        );
    }

    /// Returns the final message of a client with that password. `prefix` precedes the nonce in it.
    fn client_final(
        scram: Scram,
        bare: &str,
        challenge: &str,
        (password, prefix): (&str, &str),
    ) -> String {
        let mut parts = challenge.split(',').map(|part| &part[2..]);
        let nonce = parts.next().unwrap();
        let salt = parts.next().unwrap();
        let iterations = parts.next().unwrap();
        let salt = STANDARD.decode(salt).unwrap();
        let salted = scram.salted_password(password, &salt, iterations.parse().unwrap());
        let client_key = scram.hmac(&salted, b"Client Key");
        let without_proof = format!("c=biws,r={prefix}{nonce}");
        let auth_message = format!("{bare},{challenge},{without_proof}");
        let signature = scram.hmac(&scram.hash(&client_key), auth_message.as_bytes());
        let proof: Vec<u8> = client_key
            .iter()
            .zip(&signature)
            .map(|(key, signature)| key ^ signature)
            .collect();
        format!("{without_proof},p={}", STANDARD.encode(proof))
    }

    fn log_in(mechanism: Scram, user: &str, password: &str) -> Result<Step, Error> {
        log_in_with(mechanism, user, password, "")
    }

    /// Runs an authentication with `prefix` before the nonce of the final message.
    fn log_in_with(
        mechanism: Scram,
        user: &str,
        password: &str,
        prefix: &str,
    ) -> Result<Step, Error> {
        let mut exchange = scram(mechanism);
        let bare = format!("n={user},r=abc");
        let Step::Challenge(challenge) = exchange.step(format!("n,,{bare}").as_bytes(), &Rfc)?
        else {
            panic!("a challenge is due");
        };
        let challenge = String::from_utf8(challenge).unwrap();
        exchange.step(
            client_final(mechanism, &bare, &challenge, (password, prefix)).as_bytes(),
            &Rfc,
        )
    }

    #[test]
    fn only_the_right_password_is_accepted() {
        for mechanism in Scram::ALL {
            assert!(
                matches!(log_in(mechanism, "user", "pencil"), Ok(Step::Done { user, .. }) if user == "user")
            );
            for (user, password) in [
                ("user", "pencils"),
                ("user", ""),
                ("nobody", "pencil"),
                ("nobody", ""),
            ] {
                assert_eq!(
                    log_in(mechanism, user, password),
                    Err(Error::WrongProof),
                    "{user} {password}"
                );
            }
        }
    }

    #[test]
    fn librdkafka_before_2_6_1_repeats_its_nonce_and_logs_in() {
        for mechanism in Scram::ALL {
            assert!(matches!(
                log_in_with(mechanism, "user", "pencil", "abc"),
                Ok(Step::Done { .. })
            ));
            assert_eq!(
                log_in_with(mechanism, "user", "pencils", "abc"),
                Err(Error::WrongProof)
            );
            for prefix in ["a", "abcabc", "xyz", "bc"] {
                assert_eq!(
                    log_in_with(mechanism, "user", "pencil", prefix),
                    Err(Error::Nonce),
                    "{prefix}"
                );
            }
        }
    }

    #[test]
    fn a_changed_nonce_header_or_proof_is_refused() {
        for (from, to, expected) in [
            ("r=rOpr", "r=xOpr", "nonce"),
            ("c=biws", "c=eSws", "c= is not"),
            ("p=dHzb", "p=eHzb", "proof"),
            (
                "p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
                "p=dHzb",
                "proof",
            ),
        ] {
            let mut exchange = scram(Scram::Sha256);
            exchange.step(FIRST, &Rfc).unwrap();
            let error = exchange
                .step(FINAL.replace(from, to).as_bytes(), &Rfc)
                .unwrap_err();
            assert!(
                error.to_string().contains(expected),
                "{from} -> {to}: {error}"
            );
        }
        let other_authorization_id = scram(Scram::Sha256).step(b"n,a=root,n=user,r=a", &Rfc);
        assert_eq!(other_authorization_id, Err(Error::AuthorizationIdMismatch));
    }

    #[test]
    fn a_plain_token_has_three_fields() {
        let step = |token: &[u8]| Exchange::new(Mechanism::Plain, String::new()).step(token, &Rfc);
        let done = Ok(Step::Done {
            user: "user".into(),
            token: Vec::new(),
        });
        assert_eq!(step(b"\0user\0pencil"), done);
        assert_eq!(step(b"user\0user\0pencil"), done);
        for (token, error) in [
            (&b"\0user\0pen"[..], Error::WrongPassword),
            (b"\0other\0pencil", Error::WrongPassword),
            (b"\0\0pencil", Error::NoUser),
            (b"\0user\0", Error::NoPassword),
            (b"root\0user\0pencil", Error::AuthorizationIdMismatch),
        ] {
            assert_eq!(step(token), Err(error), "{token:?}");
        }
        for token in [
            &b""[..],
            b"user",
            b"\0user",
            b"\0user\0pencil\0",
            b"\0\xff\0x",
        ] {
            assert!(
                matches!(
                    step(token),
                    Err(Error::Token {
                        mechanism: Mechanism::Plain,
                        ..
                    })
                ),
                "{token:?}"
            );
        }
    }
}
