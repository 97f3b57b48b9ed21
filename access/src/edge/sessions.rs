//! Checks session tokens, and remembers the genuine ones.

use super::*;

/// Sessions whose tokens were found genuine: a user who shakes a hundred times has the signature checked once, at one
/// node, whose countersignature the others know. For clients that do not use it, each node remembers the tokens that it
/// has checked. Those that are not genuine are not kept: they must not be able to push others out.
/// All access nodes can countersign, so that counts for nothing once the keys of any node are revoked.
pub(super) struct Sessions {
    cluster: String,
    countersigner: Countersigner,
    pub(super) genuine: Cache<Digest, Session>,
    proxies: BTreeSet<Source>,
    attempts: Mutex<AuthThrottle>,
}

impl Sessions {
    pub fn new(config: &EdgeConfig, kept_max: usize) -> Sessions {
        let attempts = Mutex::new(AuthThrottle::new(BAD_TOKENS_MAX, BAD_TOKEN_EVERY));
        let (cluster, proxies) = (config.cluster.clone(), config.proxies.clone());
        let countersigner = Countersigner::new(&config.shared_key.0, &cluster);
        Sessions { cluster, countersigner, genuine: Cache::new(kept_max), proxies, attempts }
    }

    /// Returns the session that `token` proves, unless `source` has sent too many bad ones; and the countersigned token
    /// if the signature had to be checked.
    pub fn read(
        &self,
        token: &[u8],
        source: Source,
        known: &StatusSnapshot,
        (now, uptime): (UnixMs, Duration),
    ) -> Result<(Session, Option<String>), Refusal> {
        let valid = |session: Session, renewed| check(&session, known, now).map(|()| (session, renewed));
        if known.trusts
            && let Some(session) = self.countersigner.read(token)
        {
            return valid(session, None);
        }
        // Nodes may have had another key when they countersigned it.
        let token = without_countersignature(std::str::from_utf8(token).map_err(|_| UNAUTHORIZED)?);
        if JWT_LEN_MAX < token.len() {
            return Err(UNAUTHORIZED);
        }
        let digest = Digest::of(token.as_bytes());
        if let Some(session) = self.genuine.get(&digest) {
            return valid(session, None);
        }
        if !self.proxies.contains(&source) && !self.attempts.lock().begin(source, uptime) {
            return Err(TOO_MANY_ATTEMPTS);
        }
        let session = known.sessions.as_ref().and_then(|sessions| sessions.read(token, &self.cluster, now));
        let session = session.ok_or(UNAUTHORIZED)?;
        // Also if it is over: nobody guessed it.
        self.attempts.lock().succeeded(source);
        self.genuine.insert(digest, session);
        valid(session, Some(self.countersigner.countersign(token, &session)))
    }
}

/// Checks that a genuine session is valid by what the store has shown.
pub(super) fn check(session: &Session, known: &StatusSnapshot, now: UnixMs) -> Result<(), Refusal> {
    if session.expires <= now {
        return Err(TOKEN_EXPIRED);
    }
    let sessions = known.sessions.as_ref();
    let is_valid = sessions.is_some_and(|sessions| sessions.vouches_for(session, known.event_tag, now));
    if is_valid { Ok(()) } else { Err(UNAUTHORIZED) }
}
