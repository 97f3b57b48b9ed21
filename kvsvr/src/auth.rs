//! Authentication: tokens, passwords, and the author of a request.
//!
//! Invariant: a token is valid on every member, without asking another, for as long as the user's
//! password stays, authentication stays enabled, and a day at most.

mod token;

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

/// Metadata keys of a token: of gRPC clients, and of those that come through a gateway.
const TOKEN_KEYS: [&str; 2] = ["token", "authorization"];
/// Lifetime of a token. etcd's simple tokens last while they are used; these cannot be prolonged,
/// so they last long. Clients that authenticate again by themselves do not notice.
const TOKEN_TTL: Duration = Duration::from_secs(24 * 3_600);
/// Passwords hashed at once; the others wait. Each takes a core for a while, and a caller who guesses
/// passwords must not take all of them.
const HASHES_AT_ONCE: usize = 2;
/// Logins of one address that may fail at once.
const FAILED_LOGINS_MAX: u32 = 50;
/// Time after which another one may.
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

    /// Returns the author of a request with this metadata; an unnamed one while authentication is
    /// not enabled.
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

    /// Checks the request's author, and reads what `check` wants, on the state that this member has applied.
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
        // Logins count as failed from their turn on, not while they wait: many honest ones may come at once.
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
        let key = token_key(&meta).ok_or_else(|| Status::internal("the token key is missing"))?;
        let expires_ms = self.clock.now().plus(TOKEN_TTL).0;
        let token = Token { user: name.to_owned(), password_revision: user.password_revision, expires_ms };
        Ok(token.sign(&key))
    }

    /// Returns the hash of a password, in the form etcd keeps. As there, a password may be longer
    /// than the 72 bytes that count.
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
    done.map_err(|error| Status::internal(format!("hashing a password: {error}")))
}

fn token_key(meta: &StoredAuth) -> Option<[u8; 32]> {
    meta.token_key.as_ref().try_into().ok()
}
