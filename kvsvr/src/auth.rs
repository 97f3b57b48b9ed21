//! Authentication: issues tokens, hashes passwords, and identifies the author of a request.
//!
//! Passwords are hashed with bcrypt, as in etcd, on the node that receives them and off the serving threads.
//! The key that signs tokens is generated when authentication is enabled and is part of the replicated state.
//! Anyone who can read a disk or a snapshot can therefore sign tokens, but could read the data anyway.
//!
//! Invariant: every member can verify a token without asking another. A token is valid for at most a day, and
//! only while its user exists, the password is unchanged and authentication stays enabled.
//!
//! A lagging follower may accept a token whose password has just changed. A write with that token carries an
//! old auth revision and is rejected. A serializable read may see what the user could read before the change.

pub(crate) mod token;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::Status;
use tonic::metadata::MetadataMap;
use world::Clock;
use world::net::{AuthThrottle, Source};

use self::token::Token;
use crate::control_port::ControlPort;
use crate::machine::control::access::Access;
use crate::machine::control::{Fault, auth};
use crate::outcome::CallError;
use crate::wire::*;

/// Metadata keys that may carry a token: the first from gRPC clients, the second from gateways.
const TOKEN_KEYS: [&str; 2] = ["token", "authorization"];
/// Lifetime of a token. Using an etcd simple token extends it; these tokens cannot be extended, so they last
/// long. Clients that log in again automatically do not notice the difference.
const TOKEN_TTL: Duration = Duration::from_secs(24 * 3_600);
/// Maximum number of passwords that are hashed at once. Each hash occupies a core, and a caller who guesses
/// passwords must not occupy all cores.
const HASHES_AT_ONCE: usize = 2;
/// Burst of failed logins that one address is allowed.
const FAILED_LOGINS_MAX: u32 = 50;
/// Interval at which an address is allowed one more failed login.
const FAILED_LOGIN_EVERY: Duration = Duration::from_secs(1);
/// Rounds of bcrypt, as a power of two; etcd's default.
const BCRYPT_COST: u32 = if cfg!(fuzzing) { 4 } else { 10 };

#[derive(Clone)]
pub(crate) struct Authenticator {
    port: ControlPort,
    clock: Arc<dyn Clock>,
    hashing: Arc<Semaphore>,
    logins: Arc<Mutex<AuthThrottle>>,
}

impl Authenticator {
    pub(crate) fn new(port: ControlPort, clock: Arc<dyn Clock>) -> Authenticator {
        let logins = AuthThrottle::new(FAILED_LOGINS_MAX, FAILED_LOGIN_EVERY);
        let hashing = Arc::new(Semaphore::new(HASHES_AT_ONCE));
        Authenticator { port, clock, hashing, logins: Arc::new(Mutex::new(logins)) }
    }

    /// Returns the author of a request with this metadata. The author is anonymous while authentication is
    /// disabled.
    pub(crate) fn author(&self, metadata: &MetadataMap) -> Result<Author, Status> {
        let sent = TOKEN_KEYS.iter().find_map(|key| metadata.get(*key));
        let (true, Some(sent)) = (self.port.read(auth::is_enabled)?, sent) else {
            return Ok(Author::default());
        };
        let meta = self.port.read(auth::meta)?;
        let invalid = || CallError::Refused(Refusal::InvalidAuthToken).status();
        let text = sent.to_str().map_err(|_| invalid())?;
        let text = text.strip_prefix("Bearer ").unwrap_or(text);
        let key = token_key(&meta).ok_or_else(invalid)?;
        let token = Token::verify(text, &key, self.clock.now().0).ok_or_else(invalid)?;
        let user = self.port.read(|view| auth::user(view, &token.user))?;
        if user.is_none_or(|user| user.password_revision != token.password_revision) {
            return Err(invalid());
        }
        Ok(Author { user: token.user, auth_revision: meta.revision })
    }

    /// Authenticates the request and runs `check` on the state that this member has applied.
    pub(crate) fn check<R>(
        &self,
        metadata: &MetadataMap,
        check: impl FnOnce(&Access<'_>) -> Result<R, Fault>,
    ) -> Result<R, Status> {
        let author = self.author(metadata)?;
        Ok(self.port.read(|view| check(&Access::of(view, &author)?))?)
    }

    /// Returns a token if the password is the user's. An address from which many logins failed has to wait.
    pub(crate) async fn authenticate(
        &self,
        name: &str,
        password: String,
        source: Source,
    ) -> Result<String, Status> {
        self.port.group.read_barrier_anywhere().await.map_err(CallError::from)?;
        let refused = |refusal| CallError::Refused(refusal).status();
        let meta = self.port.read(auth::meta)?;
        if !meta.enabled {
            return Err(refused(Refusal::AuthNotEnabled));
        }
        // A login counts as failed from the start of its turn, not while it waits, because many valid logins
        // may arrive at once.
        let turn = self.turn().await;
        if !self.logins.lock().begin(source, self.clock.uptime()) {
            return Err(CallError::Overloaded("too many logins failed".to_owned()).status());
        }
        let user = self.port.read(|view| auth::user(view, name))?;
        let user = user.ok_or_else(|| refused(Refusal::AuthFailed))?;
        if user.no_password {
            return Err(Status::unknown(
                "auth: authentication failed, password was given for no password user",
            ));
        }
        let hash = user.password_hash;
        let same = hashed(turn, move || bcrypt::verify(password, &hash)).await?;
        if !same.unwrap_or(false) {
            return Err(refused(Refusal::AuthFailed));
        }
        self.logins.lock().succeeded(source);
        let key = token_key(&meta)
            .ok_or_else(|| Status::internal("cannot sign a token: the auth store has no signing key"))?;
        let expires_ms = self.clock.now().plus(TOKEN_TTL).0;
        let token = Token { user: name.to_owned(), password_revision: user.password_revision, expires_ms };
        Ok(token.sign(&key))
    }

    /// Hashes a password in etcd's format. As in etcd, a password may be longer than 72 bytes, but only the
    /// first 72 count.
    pub(crate) async fn hash_password(&self, password: String) -> Result<String, Status> {
        let hashed = hashed(self.turn().await, move || bcrypt::hash(password, BCRYPT_COST)).await?;
        hashed.map_err(|error| Status::unknown(format!("bcrypt: {error}")))
    }

    async fn turn(&self) -> SemaphorePermit<'_> {
        self.hashing.acquire().await.expect("the turns are never closed")
    }
}

async fn hashed<R: Send + 'static>(
    _turn: SemaphorePermit<'_>,
    work: impl FnOnce() -> R + Send + 'static,
) -> Result<R, Status> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| Status::internal(format!("cannot hash the password: {error}")))
}

fn token_key(meta: &StoredAuth) -> Option<[u8; 32]> {
    meta.token_key.as_ref().try_into().ok()
}
