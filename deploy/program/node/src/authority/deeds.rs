//! The commands that need two treasurers ("deeds"), and what each acts on.
//!
//! To add one, give it a variant of [`Proposal`], an arm in `recognise` and one in [`Judge::judge`], and its
//! figures in `details.rs`. Its endpoint must write only if the record still has the version that the request names.
//!
//! Invariants: a deed's sentence names everything that it acts on. A request proceeds without an approval
//! only if it cannot change anything: it names an outdated version, or asks for what is already so. That lets
//! a caller repeat a command whose response was lost.
//!
//! Not here: the life of an approval (`approvals.rs`).

use std::collections::BTreeSet;
use std::time::Duration;

use access::records::{self, Versioned};
use admin::api::{Accept, EventRequest, KeysRequest, Letters, Stake, Step};
use admin::error::{ErrorKind, OpError, Result};
use admin::event::amendment::{AmendRequest, ReinstateRequest, words};
use admin::http::json_body;
use admin::money::delay;
use admin::money::payout::{PayoutRequest, PayoutStep};
use admin::security::accepted::Accepted;
use admin::security::journal::Outcome;
use admin::security::keys;
use admin::security::people::{MoneyRequest, MoneyStep, PersonRequest};
use admin::text::{local_time, rfc3339, span};
use axum::body::Bytes;
use kvsvr::api::Kv;
use payment::balance::booking::line_of;
use payment::ledger::AccountKind;
use payment::refund::accounts;
use payment::restored::{Restored, restored_key};
use ticket::amendment::Changes;
use ticket::control::{EventRecord, EventState, encode};
use ticket::digest::Digest;
use ticket::edition::Edition;
use ticket::id::{BuildId, KeyId};
use ticket::login::IssuerSettings;
use ticket::manifest::Manifest;
use ticket::money::Fen;
use ticket::sessions::SessionKey;
use world::UnixMs;
use world::subject::Subject;

use crate::approvals::{self, Deed, DeedEnd};
use crate::authority::people;
use crate::authority::proposal::Proposal;
use crate::authority::start::EarlyStart;
use crate::deletion;
use crate::event::{record, succession};
use crate::logins::sessions;
use crate::payouts::balances::{Bookkeeper, Plans};
use crate::payouts::cash;
use crate::payouts::mandates::Mandates;
use crate::payouts::rules::Asker;

/// Time for the figures of a deed. Figures that cannot be had hold nothing up.
const FIGURES_WITHIN: Duration = Duration::from_secs(1);
/// A revision that no record has. A request that names it can change nothing.
const NO_REVISION: i64 = -1;

/// Returns the packets of an edition: those under some data keys, or all.
pub(crate) type Worth = Box<dyn Fn(Edition, Option<&BTreeSet<KeyId>>) -> Result<Stake> + Send + Sync>;

/// Returns the manifest of an edition, and the digest of its file.
pub(crate) type Manifests = Box<dyn Fn(Edition) -> Result<(Manifest, Digest)> + Send + Sync>;

/// The node's knowledge of builds.
pub(crate) struct Builds {
    pub worth: Worth,
    pub manifest: Manifests,
}

impl Plans for Builds {
    fn load(&self, edition: Edition) -> Result<(Manifest, Digest)> {
        (self.manifest)(edition)
    }
}

#[cfg(test)]
impl Builds {
    /// Returns builds of this worth that have no amendments.
    pub fn worth(worth: Worth) -> Builds {
        Builds { worth, manifest: Box::new(|_| Err(OpError::new(ErrorKind::NotFound, "no manifest"))) }
    }
}

/// Conditions under which a proposal proceeds to its endpoint.
#[derive(Default)]
pub(crate) struct Verdict {
    /// Deed that has to be approved first.
    pub deed: Option<Deed>,
    /// Replacement for the caller's request, tied to the state that was judged.
    pub request: Option<Bytes>,
}

pub(crate) struct Judge<'j> {
    pub kv: &'j dyn Kv,
    pub builds: &'j Builds,
    pub payouts: &'j Mandates,
    pub asker: &'j str,
    /// Holder of the asker's certificate, if the connection names one.
    pub holder: Option<&'j Subject>,
    /// True if the asker is the treasury, which makes no requests.
    pub is_treasury: bool,
    pub now: UnixMs,
}

impl Judge<'_> {
    pub(super) fn bookkeeper(&self) -> Bookkeeper<'_> {
        Bookkeeper { kv: self.kv, plans: self.builds, now: self.now }
    }

    /// Decides what a second treasurer has to approve.
    pub async fn judge(&self, proposal: Proposal) -> Result<Verdict> {
        let deed = match proposal {
            Proposal::Event(request) => return self.change_event(request).await,
            Proposal::StartEarly(early) => return start_early(*early),
            Proposal::Delay { build, set_ms, delay_ms } => {
                return self.change_delay(build, set_ms, delay_ms).await;
            }
            Proposal::ActivateKeys(build, request) => return self.activate_keys(build, request).await,
            Proposal::AddTreasurer(request) => return self.add_treasurer(request).await,
            Proposal::Payout(request) => return self.change_payouts(request).await,
            Proposal::Amend(request) => return self.amend(request).await,
            Proposal::Reinstate(request) => return self.reinstate(request).await,
            Proposal::Agenda(request) => Box::pin(self.agenda(&request)).await?.map(|(deed, _)| deed),
            Proposal::Activate(request) => {
                let EventRecord { event, scheme, .. } = &request.event;
                self.activate(event, scheme, request.event.edition(), &request.accept).await?
            }
            Proposal::Credit { build, accepted, pending } => Some(credit(build, &accepted, pending)),
            Proposal::Delete(build, request) => {
                let sentence = deletion::sentence(self.kv, build, &request, self.now).await?;
                // A build is deleted only once, so there is no version to name.
                sentence.map(|sentence| Deed { sentence, figures: None, end: DeedEnd::Write { version: 0 } })
            }
            Proposal::Book(build, fact) => {
                let sentence = match line_of(&fact) {
                    Some(line) => Box::pin(self.bookkeeper().judge(build, &line)).await?,
                    None => cash::judge(self.kv, build, &fact, self.bookkeeper().now)
                        .await?
                        .map(|booking| booking.sentence),
                };
                // An entry is written only once.
                sentence.map(|sentence| Deed { sentence, figures: None, end: DeedEnd::Write { version: 0 } })
            }
            Proposal::ReplaceRecoveryKey(withdrawal) => (!withdrawal.is_done(self.kv).await?).then(|| Deed {
                sentence: withdrawal.sentence(),
                figures: None,
                end: DeedEnd::Write { version: 0 },
            }),
            Proposal::Vouch(build) => vouch(self.kv, build).await?,
            Proposal::Purge(letters) => Some(purge(letters)),
            Proposal::AddSessionKey { id, key, revision } => {
                self.add_session_key(&id, &key, revision).await?
            }
            Proposal::AddIssuer { id, issuer, revision } => self.add_issuer(&id, &issuer, revision).await?,
        };
        Ok(Verdict { deed, request: None })
    }

    /// Judges an activation. Its request names no version, because a build can begin only once.
    pub(super) async fn activate(
        &self,
        event: &str,
        scheme: &str,
        edition: Edition,
        accept: &BTreeSet<Accept>,
    ) -> Result<Option<Deed>> {
        let build = edition.build;
        let replaced = records::event(self.kv).await?;
        let version = match &replaced {
            None => 0,
            Some(active) if active.record.build == build => return Ok(None),
            Some(last) if matches!(last.record.state, EventState::Closed | EventState::Ended) => {
                last.revision
            }
            Some(active) => return Err(succession::not_closed(&active.record)),
        };
        let worth = (self.builds.worth)(edition, None)?;
        let mut sentence = format!("activate event {event} (build {build}, scheme {scheme}) with {worth}");
        if let Some(closed) = replaced.map(|last| last.record).filter(|last| last.state == EventState::Closed)
        {
            sentence.push_str(&format!(", so that event {} can never reopen", closed.event));
        }
        for accepted in accept {
            sentence.push_str(match accepted {
                Accept::Seeded => ", although its keys follow from a seed",
                Accept::PastSlots => ", although some of its slots are over",
                Accept::HistoryKey => ", on the asker's word that history.key was replaced",
            });
        }
        Ok(Some(Deed { sentence, figures: None, end: DeedEnd::Write { version } }))
    }

    /// Judges an amendment, or its withdrawal. The sentence names the manifest, which holds every change.
    pub(super) async fn amend(&self, mut request: AmendRequest) -> Result<Verdict> {
        let active = records::event(self.kv).await?.ok_or_else(OpError::no_active_event)?.record;
        let version = active.steering.version;
        if request.is_done(&active) || request.build != active.build {
            // It can change nothing, also if the event changes before the endpoint looks.
            request.version = u64::MAX;
            return Ok(Verdict { deed: None, request: Some(json_body(&request)?) });
        }
        if request.version != version {
            return Err(record::changed_meanwhile());
        }
        let (manifest, _) = (self.builds.manifest)(request.edition())?;
        let changes = Some(words::request_lines(&manifest, request.undo, &request.reason).join("; "));
        // Statements print the reason why published terms got worse, so it must not change after the approval.
        let binds_reason = manifest.organiser().is_some()
            && changes_of(&manifest, request.undo).is_some_and(|changes| !changes.reductions().is_empty());
        let AmendRequest { build, amendment, manifest, undo, reason, .. } = request;
        let verb = if undo { "take back" } else { "apply" };
        let event = &active.event;
        let mut sentence =
            format!("{verb} amendment {amendment} of event {event} (build {build}, manifest {manifest})");
        if binds_reason {
            sentence.push_str(&format!(", for the reason {reason:?}"));
        }
        let deed =
            Deed { sentence, figures: changes, end: DeedEnd::Write { version: version.cast_signed() } };
        Ok(Verdict { deed: Some(deed), request: None })
    }

    /// Judges the return to the plan that a lost cluster ran last.
    async fn reinstate(&self, mut request: Box<ReinstateRequest>) -> Result<Verdict> {
        let active = records::event(self.kv).await?.ok_or_else(OpError::no_active_event)?.record;
        if request.is_done(&active) || request.version != active.steering.version {
            request.version = u64::MAX;
            return Ok(Verdict { deed: None, request: Some(json_body(&request)?) });
        }
        let end = DeedEnd::Write { version: request.version.cast_signed() };
        let deed = Deed { sentence: request.sentence(), figures: Some(request.figures()), end };
        Ok(Verdict { deed: Some(deed), request: None })
    }

    async fn change_event(&self, mut request: EventRequest) -> Result<Verdict> {
        let active = record::meant(self.kv, &request).await?.record;
        request.build.get_or_insert(active.build);
        if active.steering.version < request.version {
            return Err(record::changed_meanwhile());
        }
        let is_current = request.event == active.event
            && request.build == Some(active.build)
            && request.version == active.steering.version;
        let Some(sentence) = event_sentence(&active, &request.step).filter(|_| is_current) else {
            return Ok(Verdict { deed: None, request: Some(json_body(&request)?) });
        };
        let version = request.version.cast_signed();
        // A grace counts from the moment of the command, so a repeated close would prolong it.
        if active.state == EventState::Closed
            && matches!(request.step, Step::Close { .. })
            && approvals::used_at(self.kv, self.asker, &sentence, self.now).await? == Some(version - 1)
        {
            request.step = Step::Close { grace_ms: None };
            return Ok(Verdict { deed: None, request: Some(json_body(&request)?) });
        }
        let figures = self.describe_unopened(active.edition()).await;
        let deed = Deed { sentence, figures, end: DeedEnd::Write { version } };
        Ok(Verdict { deed: Some(deed), request: Some(json_body(&request)?) })
    }

    /// Says what a build is worth, and how much of that is in packets that nobody has opened.
    pub(super) async fn describe_unopened(&self, edition: Edition) -> Option<String> {
        let worth = (self.builds.worth)(edition, None).ok()?;
        let left = self.unopened(edition.build).await?;
        Some(format!("the build holds {worth}; {left} yuan were unopened at the time of the request"))
    }

    /// Reads the money in packets that nobody has opened; `None` if the books do not answer in time.
    pub(super) async fn unopened(&self, build: BuildId) -> Option<Fen> {
        let (books, _) =
            tokio::time::timeout(FIGURES_WITHIN, accounts(self.kv, build.tag())).await.ok()?.ok()?;
        let mut escrow = books.iter().filter(|(account, _)| account.kind == AccountKind::Escrow);
        let left = escrow.try_fold(0_i64, |sum, (_, fen)| sum.checked_add(fen))?;
        Some(Fen::new(left.try_into().ok()?))
    }

    /// Judges the return of revoked keys. The sentence names the list, so that no later revocation is undone.
    async fn activate_keys(&self, build: BuildId, mut request: KeysRequest) -> Result<Verdict> {
        let list = keys::show(self.kv, build).await?;
        let seen = *request.revision.get_or_insert(list.revision);
        let is_revoked = !list.revoked.is_disjoint(&request.keys) || !list.nodes.is_disjoint(&request.nodes);
        let mut deed = None;
        if is_current(seen, list.revision)? && is_revoked {
            let edition = records::edition_of(self.kv, build).await?;
            // A node may claim any packet.
            let worth = match request.nodes.is_empty() {
                true => (self.builds.worth)(edition, Some(&request.keys))?.to_string(),
                false => format!("at most {}", (self.builds.worth)(edition, None)?),
            };
            let names = keys::names(&request.keys, &request.nodes);
            let sentence = format!(
                "put the revoked keys {names} of build {build} back into use (key list {seen}); they cover \
                 {worth}"
            );
            deed = Some(Deed { sentence, figures: None, end: DeedEnd::Write { version: seen } });
        }
        Ok(Verdict { deed, request: Some(json_body(&request)?) })
    }

    async fn change_payouts(&self, mut request: PayoutRequest) -> Result<Verdict> {
        // These steps only end a grant, or use one.
        if matches!(request.step, PayoutStep::Finish { .. } | PayoutStep::Adopt(_)) {
            return Ok(Verdict::default());
        }
        let asker = Asker::new(self.asker, self.holder);
        let (sentence, version) = self.payouts.judge(&request, asker, self.now).await?;
        let is_current = is_current(request.revision.unwrap_or(version), version)?;
        let sentence = sentence.filter(|_| is_current);
        // A grant that still lasts now may have expired when the endpoint looks, at the same revision.
        request.revision = Some(if sentence.is_some() { version } else { NO_REVISION });
        let figures = request
            .shorter_delay_ms
            .map(|delay_ms| format!("and shorten the time for reviews to {}", span(delay_ms)));
        let deed = sentence.map(|sentence| Deed { sentence, figures, end: DeedEnd::Write { version } });
        Ok(Verdict { deed, request: Some(json_body(&request)?) })
    }

    /// Judges a new time for reviews. One treasurer can lengthen it.
    async fn change_delay(&self, build: BuildId, set_ms: UnixMs, delay_ms: u64) -> Result<Verdict> {
        let Versioned { record: before_ms, revision } = delay::in_cluster(self.kv, build).await?;
        let deed = (delay_ms < before_ms).then(|| Deed {
            sentence: format!(
                "shorten the time for reviews of build {build} from {} to {}",
                span(before_ms),
                span(delay_ms)
            ),
            figures: None,
            end: DeedEnd::Write { version: revision },
        });
        let step = MoneyStep::Delay { set_ms, delay_ms, revision: Some(revision) };
        // The guard has read the reason already.
        let request = MoneyRequest { build, step, reason: String::new() };
        Ok(Verdict { deed, request: Some(json_body(&request)?) })
    }

    async fn add_session_key(&self, id: &str, key: &SessionKey, seen: i64) -> Result<Option<Deed>> {
        let sessions = sessions::report(self.kv).await?;
        if !is_current(seen, sessions.revision)? || sessions.record.keys.get(id) == Some(key) {
            return Ok(None);
        }
        let SessionKey { key, issuer } = key;
        let issuer = issuer.as_ref().map(|issuer| format!(" for issuer {issuer:?}")).unwrap_or_default();
        let sentence = format!("add session key {id:?} ({key}){issuer}, whose holder can act as any user");
        Ok(Some(Deed { sentence, figures: None, end: DeedEnd::Write { version: seen } }))
    }

    async fn add_issuer(&self, id: &str, issuer: &IssuerSettings, seen: i64) -> Result<Option<Deed>> {
        let sessions = sessions::report(self.kv).await?;
        let is_there = sessions.record.issuers.get(id).is_some_and(|known| known.settings() == issuer);
        if !is_current(seen, sessions.revision)? || is_there {
            return Ok(None);
        }
        // The digest stands for what the words leave out, such as the keys themselves.
        let digest = Digest::of(&encode(issuer));
        let keys = &issuer.keys;
        let sentence =
            format!("let login service {id:?} act as any user: {issuer}, keys {keys} (digest {digest})");
        Ok(Some(Deed { sentence, figures: None, end: DeedEnd::Write { version: seen } }))
    }

    async fn add_treasurer(&self, mut request: PersonRequest) -> Result<Verdict> {
        people::check_name(&request.name)?;
        let people = people::all(self.kv).await?;
        // The first treasurer has nobody to ask.
        if people::treasurers(&people) == 0 {
            return Ok(Verdict::default());
        }
        let PersonRequest { name, token, days, .. } = &request;
        let sentence =
            format!("make {name} a treasurer for {days} days, with the token whose digest is {token}");
        let known = people.get(name);
        let version = known.map_or(people::UNKNOWN_REVISION, |known| known.revision);
        let used_at = approvals::used_at(self.kv, self.asker, &sentence, self.now).await?;
        let is_done = known.is_some_and(|known| people::is_as_requested(&known.record, &request));
        // The days count from the moment of the command, so a repeated one would prolong the token.
        if let Some(earlier) = used_at.filter(|earlier| is_done && *earlier < version) {
            request.revision = Some(earlier);
            return Ok(Verdict { deed: None, request: Some(json_body(&request)?) });
        }
        let seen = *request.revision.get_or_insert(version);
        let deed = Deed { sentence, figures: None, end: DeedEnd::Write { version } };
        Ok(Verdict { deed: is_current(seen, version)?.then_some(deed), request: Some(json_body(&request)?) })
    }
}

/// Judges an early start. Its time is a figure that the approval binds, because a repeated command may name a later one.
fn start_early(early: EarlyStart) -> Result<Verdict> {
    let EarlyStart { mut request, event, slot, start_ms, approved_ms } = early;
    let build = *request.build.get_or_insert(event.build);
    let is_current =
        request.event == event.event && build == event.build && request.version == event.steering.version;
    let deed = is_current.then(|| Deed {
        sentence: format!(
            "begin event {} (build {build}) with slot {slot}, before its approved start of {}",
            event.event,
            rfc3339(approved_ms)
        ),
        figures: Some(format!(
            "at {} or later; operators can then bring the other slots forward as far",
            local_time(start_ms, &event.timezone)
        )),
        end: DeedEnd::Write { version: request.version.cast_signed() },
    });
    Ok(Verdict { deed, request: Some(json_body(&request)?) })
}

/// Returns what an amendment changes, or what taking it back does.
fn changes_of(manifest: &Manifest, undo: bool) -> Option<Changes> {
    let changes = &manifest.amendment()?.changes;
    Some(if undo { changes.reversed() } else { changes.clone() })
}

/// Returns true if a request names the revision that a record has, and false if it names one that is gone.
/// `Conflict` for one that is still to come: nobody can judge what the request would do then.
fn is_current(seen: i64, revision: i64) -> Result<bool> {
    if revision < seen {
        let message =
            format!("the request names revision {seen}, but the record has {revision}: repeat the command");
        return Err(OpError::new(ErrorKind::Conflict, message));
    }
    Ok(seen == revision)
}

/// Says what a step does to an event. `None` if it changes nothing in this state, or needs only one person
/// there.
pub(super) fn event_sentence(active: &EventRecord, step: &Step) -> Option<String> {
    let event = format!("event {} (build {})", active.event, active.build);
    match (step, active.state) {
        (_, EventState::Ended) | (Step::Close { grace_ms: None }, EventState::Closed) => None,
        (Step::Close { grace_ms }, _) => Some(match grace_ms.unwrap_or(active.open_grace_ms) {
            0 => format!("close {event} and leave winners no time to open their packets"),
            grace_ms => format!("close {event} and leave winners {} to open their packets", span(grace_ms)),
        }),
        (Step::Resume, EventState::Closed) => Some(format!("reopen {event}")),
        (Step::End, EventState::Closed) => Some(format!("end {event} for good and refund what is left")),
        _ => None,
    }
}

fn credit(build: BuildId, accepted: &Accepted, pending: Stake) -> Deed {
    let findings = accepted.lines();
    let mut sentence = approvals::credit_of(build);
    if !findings.is_empty() {
        sentence.push_str(&format!(", in spite of these findings: {}", findings.join(", ")));
    }
    let figures = Some(format!("the requester counted {pending} at the time of the request"));
    Deed { sentence, figures, end: DeedEnd::PeersPort }
}

/// Records a step of a treasurer's machine. A credit's success spends its approval; after any other outcome, the
/// command can be repeated.
pub(crate) async fn conclude(books: Bookkeeper<'_>, by: &str, request: &MoneyRequest) -> Result<()> {
    let Bookkeeper { kv, now, .. } = books;
    match &request.step {
        MoneyStep::Credited(end) if end.outcome == Outcome::Done => {
            approvals::end_credit(kv, by, request.build, now).await
        }
        MoneyStep::Delay { set_ms, delay_ms, revision } => {
            delay::store(kv, request.build, *set_ms, *delay_ms, *revision).await
        }
        MoneyStep::Refunded(end) if end.outcome == Outcome::Done => {
            cash::date_refund(kv, request.build, now).await?;
            Box::pin(books.follow(request.build)).await
        }
        MoneyStep::Book(fact) => match line_of(fact) {
            Some(line) => Box::pin(books.book(request.build, &line)).await,
            None => cash::book(kv, request.build, fact, now).await,
        },
        _ => Ok(()),
    }
}

async fn vouch(kv: &dyn Kv, build: BuildId) -> Result<Option<Deed>> {
    let stopped =
        records::get::<Restored>(kv, &restored_key(build)).await?.filter(|it| it.record.holds_event());
    let edition = records::edition_of(kv, build).await?;
    let sentence =
        format!("go on after a restore, on the asker's word that plan {edition} was last in force");
    Ok(stopped.map(|stopped| Deed {
        sentence,
        figures: None,
        end: DeedEnd::Write { version: stopped.revision },
    }))
}

fn purge(Letters { digest, stake }: Letters) -> Deed {
    let sentence = format!("{}, so that {stake} are never paid", approvals::purge_of(digest));
    Deed { sentence, figures: None, end: DeedEnd::PeersPort }
}
