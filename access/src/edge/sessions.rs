//! Checks session tokens, and remembers the genuine ones.

use ticket::verifier::ANY_EVENT;

use super::*;

/// Verifier of session tokens, with a cache.
///
/// One node verifies a token's signature and countersigns it, and the other nodes accept the
/// countersignature. For clients that ignore it, each node also caches the tokens that it has verified.
/// Invalid tokens are not cached, so they cannot evict valid ones. Every access node can countersign, so
/// countersignatures are ignored once any node's keys are revoked.
pub(super) struct Sessions {
    cluster: String,
    countersigner: Countersigner,
    key_sets: Arc<SharedKeySets>,
    pub(super) genuine: Cache<Digest, Session>,
    /// Failures of tokens that were never found genuine.
    attempts: Mutex<AuthThrottle>,
    /// Failures of tokens that were genuine under a key which this node does not have. They are counted apart, so that
    /// a crowd whose key was retired does not keep its network from logging in again.
    rechecks: Mutex<AuthThrottle>,
}

impl Sessions {
    pub fn new(config: &EdgeConfig, key_sets: Arc<SharedKeySets>, kept_max: usize) -> Sessions {
        let throttle = || Mutex::new(AuthThrottle::new(BAD_TOKENS_MAX, BAD_TOKEN_EVERY));
        Sessions {
            cluster: config.cluster.clone(),
            countersigner: Countersigner::new(&config.shared_key.0, &config.cluster),
            key_sets,
            genuine: Cache::new(kept_max),
            attempts: throttle(),
            rechecks: throttle(),
        }
    }

    /// Returns the session that `token` proves, and the countersigned token if the signature had to be
    /// verified. Does not verify signatures for a `source` that has sent too many bad tokens.
    pub fn read(
        &self,
        token: &[u8],
        source: Source,
        known: &StatusSnapshot,
        (now, uptime): (UnixMs, Duration),
    ) -> Result<(Session, Option<String>), Rejection> {
        let key_sets = self.key_sets.current();
        let verifier = self.verifier(known, &key_sets, now)?;
        // A known session whose key is unknown goes back to its token: another node may have a newer key set, or the
        // issuer was added again with other settings.
        let verdict_on = |session: Session| match check_session(verifier, &session, known) {
            Err(Rejection::UnknownKey) => None,
            checked => Some(checked.map(|()| (session, None))),
        };
        let countersigned = if known.trusts { self.countersigner.read(token) } else { None };
        if let Some(verdict) = countersigned.and_then(verdict_on) {
            return verdict;
        }
        // Nodes may have had another key when they countersigned it.
        let token = std::str::from_utf8(token).map_err(|_| Rejection::Malformed("it is not text"))?;
        let token = without_countersignature(token);
        if JWT_LEN_MAX < token.len() {
            return Err(Rejection::TooLarge(token.len()));
        }
        let digest = Digest::of(token.as_bytes());
        let remembered = self.genuine.get(&digest);
        if let Some(verdict) = remembered.and_then(verdict_on) {
            return verdict;
        }
        let was_genuine = countersigned.or(remembered).is_some();
        let session = self.verify(&verifier, token, was_genuine, source, uptime)?;
        self.genuine.insert(digest, session);
        check_session(verifier, &session, known)?;
        Ok((session, Some(self.countersigner.countersign(token, &session))))
    }

    /// Countersigns the token that has proved `session`, unless it has a countersignature.
    pub fn countersign_bare(&self, token: &[u8], session: &Session) -> Option<String> {
        let token = std::str::from_utf8(token.trim_ascii()).ok()?;
        (without_countersignature(token) == token).then(|| self.countersigner.countersign(token, session))
    }

    /// Checks a token's signature, if `source` has attempts left.
    fn verify(
        &self,
        verifier: &Verifier<'_>,
        token: &str,
        was_genuine: bool,
        source: Source,
        uptime: Duration,
    ) -> Result<Session, Rejection> {
        let throttle = if was_genuine { &self.rechecks } else { &self.attempts };
        if !throttle.lock().begin(source, uptime) {
            return Err(if was_genuine { Rejection::UnknownKey } else { Rejection::Throttled });
        }
        let read = verifier.read(token);
        // An expired token is no failure either: nobody guessed it.
        if read.is_ok() || (was_genuine && read == Err(Rejection::KeyPending)) {
            throttle.lock().succeeded(source);
        }
        if matches!(read, Err(Rejection::KeyPending | Rejection::UnknownKey | Rejection::BadSignature)) {
            self.key_sets.want_refresh();
        }
        read
    }

    /// Checks that a genuine session is valid by what the store has shown.
    pub fn check(&self, session: &Session, known: &StatusSnapshot, now: UnixMs) -> Result<(), Rejection> {
        check_session(self.verifier(known, &self.key_sets.current(), now)?, session, known)
    }

    fn verifier<'a>(
        &'a self,
        known: &'a StatusSnapshot,
        key_sets: &'a KeySets,
        now: UnixMs,
    ) -> Result<Verifier<'a>, Rejection> {
        let record = known.sessions.as_deref().ok_or(Rejection::KeyPending)?;
        Ok(Verifier {
            record,
            key_sets,
            name_key: known.name_key.as_ref(),
            cluster: &self.cluster,
            event: known.event_tag,
            now,
        })
    }
}

/// Checks a genuine session. One for a past event stays valid while that event's tickets can be opened, and
/// [`Edge::check_shaker`] keeps it from shaking.
fn check_session(verifier: Verifier<'_>, session: &Session, known: &StatusSnapshot) -> Result<(), Rejection> {
    match verifier.check(session) {
        Err(Rejection::WrongEvent) if known.closing.contains(&session.event) => {
            Verifier { event: session.event, ..verifier }.check(session)
        }
        checked => checked,
    }
}

impl Edge {
    /// Refuses a shake to a session that is for another event than the active one. `event` is its tag.
    pub(crate) fn check_shaker(&self, event: u64) -> Result<(), Refusal> {
        if event == ANY_EVENT || [ANY_EVENT, event].contains(&self.node.status.load().event_tag) {
            return Ok(());
        }
        self.node.issuer.counters.token_rejected(&Rejection::WrongEvent);
        Err(UNAUTHORIZED)
    }
}

/// Returns the refusal for a rejected token. It tells the caller only what to do next.
pub(super) fn refusal_of(rejection: &Rejection) -> Refusal {
    match rejection {
        Rejection::Expired { .. } => TOKEN_EXPIRED,
        Rejection::Throttled => TOO_MANY_ATTEMPTS,
        Rejection::KeyPending | Rejection::NamesPending => KEY_PENDING,
        _ => UNAUTHORIZED,
    }
}
