//! Authentication by password, token or client certificate.

use crate::caller::{Caller, Identity, Proof};
use crate::objects::Objects;
use crate::passwords::{Passwords, stored_salt};
use crate::quotas::ByteQuotas;
use crate::throttle::Throttle;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millstream_metadata::access::{
    ANONYMOUS, Acl, AclFilter, Authorizer, CreateToken, DeleteToken, Outcome, Role, Token,
};
use millstream_metadata::features::LEVEL_OF_SAFE_DEFAULTS;
use millstream_metadata::{Command, Image};
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Runtime;
use millstream_sasl::jwt::Verifier;
use millstream_sasl::{Credential, Scram};
use millstream_task::Error;
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use ring::rand::{SecureRandom, SystemRandom};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

/// Prefix of the node's own tokens. Other bearer tokens are JWTs.
const TOKEN_PREFIX: &str = "mst_";
/// Prefix of the names of sessions that began at the OpenID provider. Their users have no password
/// on the node.
pub const OIDC_SESSION_PREFIX: &str = "oidc-";
/// Maximum number of passwords that are hashed at the same time.
const CONCURRENT_HASHES_MAX: usize = 2;

/// Services and options of [`Access`].
pub struct AccessConfig {
    pub runtime: Runtime,
    pub quorum: Quorum,
    pub authorizer: Authorizer,
    pub objects: Arc<Objects>,
    pub quotas: Arc<dyn ByteQuotas>,
    /// Verifier of JWTs (`sasl.oauthbearer.*`).
    pub jwts: Option<Arc<dyn Verifier>>,
    /// Set if the node's options require a login, even without users in the metadata.
    pub requires_login: bool,
    /// Lifetime of a session of the console.
    pub session_lifetime: Duration,
}

/// Authenticates the clients of one listener.
pub struct Access {
    pub(crate) config: AccessConfig,
    /// Name of the listener's protocol in the audit log.
    pub(crate) protocol: &'static str,
    pub(crate) passwords: Passwords,
    throttle: Mutex<Throttle>,
    hashing: Semaphore,
}

impl Access {
    /// # Errors
    /// The operating system has no random numbers.
    pub fn new(protocol: &'static str, config: AccessConfig) -> Result<Arc<Self>, Error> {
        let passwords = Passwords::new(config.authorizer.initial_users().clone())?;
        let hashing = Semaphore::new(CONCURRENT_HASHES_MAX);
        Ok(Arc::new(Self {
            config,
            protocol,
            passwords,
            throttle: Mutex::default(),
            hashing,
        }))
    }

    /// Returns whether the node has users. This changes when the first SCRAM credential is stored.
    #[must_use]
    pub fn needs_login(&self) -> bool {
        self.config.requires_login || !self.image().scram_credentials().is_empty()
    }

    /// Returns the anonymous caller, which has no rights while [`Self::needs_login`] is true.
    #[must_use]
    pub fn anonymous(self: &Arc<Self>, from: IpAddr) -> Caller {
        self.caller(ANONYMOUS, from, Proof::None)
    }

    /// Returns the caller with a verified client certificate of `principal`.
    #[must_use]
    pub fn certified(self: &Arc<Self>, principal: &str, from: IpAddr) -> Caller {
        self.caller(
            principal.strip_prefix("User:").unwrap_or(principal),
            from,
            Proof::Certificate,
        )
    }

    /// Authenticates a user by password.
    ///
    /// # Errors
    /// `Unauthorized` for a wrong name or password, `Throttled` after too many of them.
    pub async fn check_password(
        self: &Arc<Self>,
        user: &str,
        password: &str,
        from: IpAddr,
    ) -> Result<Caller, Error> {
        let (scram, credential) = self.passwords.any_credential(&self.image(), user);
        let fingerprint = self.passwords.fingerprint(&credential, password);
        if self.passwords.is_verified(&fingerprint) {
            return self.end_login(user, from, true);
        }
        self.begin_login(user, from)?;
        let _permit = self.hashing.acquire().await;
        // Other attempts may have failed during the wait.
        self.begin_login(user, from)?;
        let password = password.to_owned();
        let checked = credential.clone();
        let hashed = self
            .config
            .runtime
            .compute
            .run(async move { credential.has_password(scram, &password) })
            .await;
        let is_verified =
            hashed.map_err(|error| Error::new(ErrorKind::Unavailable, error.to_string()))?;
        if is_verified {
            self.passwords.remember(fingerprint);
        }
        // The password can have changed during the wait.
        let is_current = self.credential(scram, user) == checked;
        self.end_login(user, from, is_verified && is_current)
    }

    /// Checks that the client may try a password now.
    ///
    /// # Errors
    /// `Throttled` after too many failures.
    pub fn begin_login(&self, user: &str, from: IpAddr) -> Result<(), Error> {
        let wait = self
            .throttle
            .lock()
            .delay(user, from, self.config.runtime.clock.elapsed());
        if wait.is_zero() {
            return Ok(());
        }
        let message = format!(
            "too many logins from {from} have failed; try again in {} s",
            wait.as_secs() + 1
        );
        Err(Error::new(ErrorKind::Throttled, message))
    }

    /// Returns the SCRAM credential of a user. An unknown user gets a dummy credential that no
    /// password matches.
    #[must_use]
    pub fn credential(&self, scram: Scram, user: &str) -> Credential {
        self.passwords.credential(&self.image(), scram, user)
    }

    /// Concludes a login by password. The throttle applies again, so that parallel attempts reveal
    /// no more than sequential ones.
    ///
    /// # Errors
    /// The same as [`Self::check_password`].
    pub fn end_login(
        self: &Arc<Self>,
        user: &str,
        from: IpAddr,
        is_verified: bool,
    ) -> Result<Caller, Error> {
        self.begin_login(user, from)?;
        if is_verified {
            return Ok(self.caller(
                user,
                from,
                Proof::Password {
                    stored_salt: stored_salt(&self.image(), user),
                },
            ));
        }
        self.throttle
            .lock()
            .record_failure(user, from, self.config.runtime.clock.elapsed());
        // An unknown name may be a password that was typed into the wrong field.
        let name = if self.passwords.has_user(&self.image(), user) {
            user
        } else {
            ANONYMOUS
        };
        self.refuse_login(name, from, &format!("user:{name}"));
        Err(Error::new(
            ErrorKind::Unauthorized,
            "the user name or the password is wrong",
        ))
    }

    /// Audits a credential that was refused. `credential` names it without its secret.
    pub fn refuse_login(self: &Arc<Self>, user: &str, from: IpAddr, credential: &str) {
        let permissions = self.caller(user, from, Proof::None).permissions();
        permissions.audit(Outcome::LoginFailed, "login", credential);
    }

    /// Authenticates a session, an API token or a JWT.
    pub fn check_token(self: &Arc<Self>, secret: &str, from: IpAddr) -> Result<Caller, Error> {
        self.verify_token(secret, from).inspect_err(|_| {
            // Any other text may be a password, which its hash would help to guess.
            let credential = if secret.starts_with(TOKEN_PREFIX) {
                token_fingerprint(&digest(secret))
            } else {
                "token:other".to_owned()
            };
            self.refuse_login(ANONYMOUS, from, &credential);
        })
    }

    fn verify_token(self: &Arc<Self>, secret: &str, from: IpAddr) -> Result<Caller, Error> {
        if let Some(jwts) = self
            .config
            .jwts
            .as_ref()
            .filter(|_| !secret.starts_with(TOKEN_PREFIX))
        {
            if !self.is_enforced() {
                let message = "JWTs are accepted once the cluster has a role, an ACL or super.users; until then each would have all rights";
                return Err(Error::new(ErrorKind::Unauthorized, message));
            }
            let claims = jwts
                .verify(secret)
                .map_err(|error| Error::new(ErrorKind::Unauthorized, error.to_string()))?;
            return Ok(self.caller(
                &claims.user,
                from,
                Proof::Jwt {
                    expires_ms: claims.expires_ms,
                },
            ));
        }
        let Token {
            user,
            sha256,
            is_session,
            ..
        } = self.token(&digest(secret)).ok_or_else(expired)?;
        Ok(self.caller(&user, from, Proof::Token { sha256, is_session }))
    }

    /// Finds a valid token.
    pub fn token(&self, sha256: &str) -> Option<Token> {
        let image = self.image();
        let token = image.access().token(sha256, self.now_ms())?;
        let is_external = token.is_session && token.name.starts_with(OIDC_SESSION_PREFIX);
        let has_user = is_external || self.passwords.has_user(&image, &token.user);
        (has_user && !self.is_outdated(token)).then(|| token.clone())
    }

    /// Returns whether the token was issued for a password that the node's options no longer have.
    /// The controller removes the tokens of a stored password itself.
    pub fn is_outdated(&self, token: &Token) -> bool {
        let Token {
            user,
            sha256,
            password_stamp,
            ..
        } = token;
        password_stamp.is_some()
            && *password_stamp != self.passwords.stamp(&self.image(), user, sha256)
    }

    /// Stores the hash of a new token and returns its secret.
    pub async fn issue_token(&self, token: NewToken<'_>) -> Result<String, Error> {
        let secret = format!("{TOKEN_PREFIX}{}", random_text()?);
        self.store_token(token, digest(&secret)).await?;
        Ok(secret)
    }

    pub(crate) async fn store_token(
        &self,
        token: NewToken<'_>,
        sha256: String,
    ) -> Result<(), Error> {
        let NewToken {
            name,
            user,
            lifetime,
            is_session,
        } = token;
        let image = self.image();
        let is_replaced =
            |old: &Token| old.name == name && old.user == user && self.is_outdated(old);
        let has_outdated = image.access().tokens().any(is_replaced);
        if has_outdated {
            let deletion = DeleteToken {
                name: name.clone(),
                user: user.to_owned(),
            };
            self.ask(deletion).await?;
        }
        let password_stamp = if image.feature_level() >= LEVEL_OF_SAFE_DEFAULTS {
            self.passwords.stamp(&image, user, &sha256)
        } else {
            None
        };
        let created_ms = self.now_ms();
        let expires_ms = lifetime
            .map(|time| created_ms.saturating_add(time.as_millis().try_into().unwrap_or(i64::MAX)));
        let token = Token {
            name,
            user: user.to_owned(),
            sha256,
            created_ms,
            expires_ms,
            is_session,
            password_stamp,
        };
        self.ask(CreateToken(token)).await
    }

    /// Sends a command to the controller.
    pub async fn ask<C: Command>(&self, command: C) -> Result<C::Answer, Error> {
        self.config
            .quorum
            .ask(command)
            .await
            .map_err(|error| Error::new(error.kind(), error.to_string()))
    }

    pub fn image(&self) -> Arc<Image> {
        self.config.quorum.image()
    }

    pub fn now_ms(&self) -> i64 {
        self.config.runtime.clock.now().0
    }

    /// Returns the lifetime of a session of the console.
    pub fn session_lifetime(&self) -> Duration {
        self.config.session_lifetime
    }

    /// Returns whether the user has a password, in the metadata or in the options of any node.
    pub fn has_password(&self, user: &str) -> bool {
        let image = self.image();
        self.passwords.has_user(&image, user)
            || self.config.authorizer.is_initial_user(&image, user)
    }

    /// Returns whether the user has a password or a role of its own.
    pub fn has_user(&self, user: &str) -> bool {
        self.has_password(user) || self.image().access().role(user).is_some()
    }

    /// Returns the users in `sasl.users` and `sasl.users.file`.
    pub fn configured_users(&self) -> BTreeSet<String> {
        self.config.authorizer.initial_users().names()
    }

    /// Returns whether the user is one of [`Self::configured_users`].
    pub fn is_configured(&self, user: &str) -> bool {
        self.config.authorizer.initial_users().contains(user)
    }

    pub fn role(&self, user: &str) -> Option<Role> {
        self.config.authorizer.role(&self.image(), user)
    }

    /// Returns one of the `removed` ACLs without which a resource would be open to all users.
    pub fn last_protection(&self, removed: &AclFilter) -> Option<Acl> {
        self.config
            .authorizer
            .last_protection(&self.image(), removed)
    }

    /// Checks that the cluster can store roles and ACLs.
    pub fn require_authorizer(&self) -> Result<(), millstream_metadata::Error> {
        self.config.authorizer.require_available(&self.image())
    }

    /// Returns whether roles and ACLs apply. Until they do, every user has all rights.
    pub fn is_enforced(&self) -> bool {
        self.config.authorizer.is_enforced(&self.image())
    }

    /// Returns the caller for a `proof` that was verified already.
    pub fn caller(self: &Arc<Self>, user: &str, host: IpAddr, proof: Proof) -> Caller {
        Caller::new(
            self.clone(),
            Identity {
                user: user.to_owned(),
                host: host.to_canonical(),
                proof,
            },
        )
    }
}

/// A session or an API token to issue.
pub struct NewToken<'a> {
    pub name: String,
    pub user: &'a str,
    pub lifetime: Option<Duration>,
    pub is_session: bool,
}

pub(crate) fn expired() -> Error {
    Error::new(
        ErrorKind::Unauthorized,
        "the session or token has expired, was deleted or is unknown; log in again",
    )
}

/// Returns the start of a token's hash or the id of an access key. In the audit log, it connects the
/// use of a revoked token with its revocation.
#[must_use]
pub fn token_fingerprint(sha256: &str) -> String {
    format!("token:{sha256:.20}")
}

fn digest(secret: &str) -> String {
    hex::encode(Sha256::digest(secret))
}

/// Returns random bytes for secrets, for which the runtime's random numbers are not suitable.
pub fn random_bytes<const LEN: usize>() -> Result<[u8; LEN], Error> {
    let mut bytes = [0; LEN];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map(|()| bytes).map_err(|_| {
        Error::new(
            ErrorKind::Internal,
            "the operating system has no random numbers",
        )
    })
}

/// Returns 256 random bits as text that is safe in URLs and cookies.
pub fn random_text() -> Result<String, Error> {
    Ok(URL_SAFE_NO_PAD.encode(random_bytes::<32>()?))
}
