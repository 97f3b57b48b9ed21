//! Carries one confirmed instruction out: runs its command until that is done, or has failed.
//!
//! Invariants: the confirmations are verified before every run, with the treasury's own keys. Nothing that a node says
//! starts a command. The nodes verify them again, and approve only the deed that they name.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin::error::{Context, ErrorKind, OpError, Reason, Result};
use admin::http::json_body;
use admin::security::approvals;
use admin::security::instruction::{Action, PlanInputs};
use admin::security::sign_in::{Confirmed, SignInRequest, secret_of};
use bytes::Bytes;
use http::Method;
use office::Backend;
use payment::balance::BalanceBook;
use payment::payout::store;
use serde_json::Value;
use ticket::control::{EventRecord, EventState};
use ticket::digest::Digest;
use ticket::id::BuildId;
use ticket::manifest::signature_path;
use tokio::time::{Instant, sleep};
use treasurer::build::BuildDir;
use world::backoff::Backoff;

use crate::clerk::{self, Ended, Run};
use crate::context::Desk;
use crate::downloads::Handover;
use crate::instructions::{self, Case, Dossier, Progress, State};
use crate::proposals::RESOURCE_KEY;
use crate::wish::Places;
use crate::{checks, downloads, keys};

pub(crate) const CASES: &str = "cases";
const LOOK_EVERY: Duration = Duration::from_secs(1);
const AGAIN_AFTER_MIN: Duration = Duration::from_secs(5);
const AGAIN_AFTER_MAX: Duration = Duration::from_secs(600);
/// The file in which an export's result waits until the store has its files.
const EXPORTED: &str = "exported.json";

struct Runner {
    desk: Arc<Desk>,
    case: Case,
    /// The folder for this instruction's files. It lasts through restarts.
    dir: PathBuf,
    /// The secret of its sign-in, which every treasury derives alike.
    secret: String,
}

/// Works on an instruction until it is done or has failed. It can be dropped at any moment.
pub(crate) async fn run(desk: Arc<Desk>, case: Case) {
    let dir = desk.work.join(CASES).join(&case.id);
    let secret = secret_of(&desk.papers.stamp(&["instruction", &case.id]));
    let runner = Runner { desk, case, dir, secret };
    let mut backoff = Backoff::new(AGAIN_AFTER_MIN, AGAIN_AFTER_MAX);
    loop {
        let error = match Box::pin(runner.attempt()).await {
            Ok(()) => return runner.conclude().await,
            Err(error) => error,
        };
        if let Some(request) = approvals::awaited(&error) {
            runner.report(State::AwaitsApproval, Some(&error)).await;
            if let Err(refusal) = approvals::wait(&runner.desk.remote.reader(), request).await {
                return runner.report(State::Failed, Some(&refusal)).await;
            }
        } else if error.is_transient() || error.reason() == Some(&Reason::Contended) {
            runner.report(State::Postponed, Some(&error)).await;
            runner.pause(backoff.next_pause()).await;
        } else {
            tracing::warn!(instruction = runner.case.id, "an instruction has failed: {error}");
            return runner.report(State::Failed, Some(&error)).await;
        }
    }
}

impl Runner {
    async fn attempt(&self) -> Result<()> {
        let Runner { desk, case, .. } = self;
        desk.papers.store().refresh().await?;
        let confirmations = case.confirmations(desk.treasurers());
        let signed = (case.head.statement.as_str(), case.instruction.asked_by.as_str());
        keys::check_confirmed(
            &desk.party,
            &keys::valid(&desk.papers)?,
            signed,
            &confirmations,
            desk.treasurers(),
        )?;
        let dossier = case.dossier(&desk.papers)?;
        if self.is_done().await? {
            return Ok(());
        }
        // A finish goes on for weeks under its approval. Anything else begins in time, or not at all.
        let is_finish = matches!(case.instruction.action, Action::Finish { .. });
        let has_begun = Case::open(&desk.papers, &case.id)?.progress.is_some();
        match case.statement.check_current(desk.cluster.disk_mark(), desk.now()) {
            Ok(()) => {
                self.sign_in(Confirmed { statement: case.head.statement.clone(), confirmations }).await?
            }
            Err(_) if is_finish && has_begun && case.statement.cluster == desk.cluster.disk_mark() => {}
            Err(outdated) => return Err(outdated),
        }
        self.report(State::Running, None).await;
        let out = self.dir.join("out");
        let Ended { printed, error } = self.run_command(&dossier, &out).await?;
        self.keep_files(&out, &printed).await?;
        error.map_or(Ok(()), Err)
    }

    /// Returns true if an event has ended that is older than this instruction, such as one that was cancelled.
    async fn was_launched_before(&self, event: &EventRecord) -> Result<bool> {
        let entries = BalanceBook::read(self.desk.remote.kv()).await?.entries_of(event.build);
        let times = entries.values().next().zip(self.case.confirmed.first());
        Ok(event.state == EventState::Ended
            && times.is_some_and(|(entry, asked)| entry.booked_ms < asked.at_ms))
    }

    /// Returns true if an earlier run has done the deed, of which a repetition would not know. Fails if another
    /// amendment has come first.
    async fn is_done(&self) -> Result<bool> {
        let desk = &self.desk;
        match &self.case.instruction.action {
            Action::Launch { plan, .. } => {
                let events = access::records::events(desk.remote.kv()).await?;
                let Some(event) = events.iter().rfind(|it| it.record.event == plan.event) else {
                    return Ok(false);
                };
                if self.was_launched_before(&event.record).await? {
                    return Ok(false);
                }
                self.has_plan(event.record.build, event.record.manifest, plan).await
            }
            Action::Amend { build, base, plan } => {
                let in_force = clerk::event_of(desk, *build).await?.manifest;
                if in_force == *base || self.has_plan(*build, in_force, plan).await? {
                    return Ok(false);
                }
                Err(OpError::new(ErrorKind::Conflict, "the event was amended since this request: ask again"))
            }
            Action::Export { .. } => {
                let Ok(printed) = std::fs::read(self.dir.join(EXPORTED)) else { return Ok(false) };
                let printed = serde_json::from_slice(&printed).context(ErrorKind::Other, EXPORTED)?;
                self.keep_files(&self.dir.join("out"), &printed).await.map(|()| true)
            }
            _ => Ok(false),
        }
    }

    async fn has_plan(&self, build: BuildId, manifest: Digest, plan: &PlanInputs) -> Result<bool> {
        let fetched = BuildDir::fetch(self.desk.papers.store(), build, manifest).await?;
        Ok(fetched.is_some_and(|fetched| PlanInputs::of(&fetched.manifest) == *plan))
    }

    async fn sign_in(&self, confirmed: Confirmed) -> Result<()> {
        let request =
            SignInRequest { secret: Digest::of(self.secret.as_bytes()), confirmed: Some(confirmed) };
        let connected = self.desk.remote.reader();
        let _: Value =
            connected.call_any(|_| false, Method::POST, "/v1/sign-ins", json_body(&request)?).await?;
        Ok(())
    }

    async fn run_command(&self, dossier: &Dossier, out: &Path) -> Result<Ended> {
        let Runner { desk, case, dir, secret } = self;
        if !dossier.folder.0.is_empty() {
            checks::require_sound(desk, &dossier.folder).await?;
        }
        std::fs::create_dir_all(out).context(ErrorKind::Other, out.display())?;
        dossier.folder.write_to(&desk.papers, dir).await?;
        let build = match dossier.wish.build() {
            Some(build) => clerk::directory(desk, build).await?,
            None => dir.join("build"),
        };
        let resource_key = desk.beside_cluster(RESOURCE_KEY);
        let places = Places { build: &build, uploads: dir, out, resource_key: &resource_key };
        let follows = matches!(case.instruction.action, Action::Launch { delay_ms: Some(_), .. });
        let reason = Some(&case.instruction.reason).filter(|reason| !reason.is_empty());
        let words =
            dossier.wish.command(&dossier.folder, &places, follows).optional("reason", reason).word("--yes");
        let run = Run::new(desk)?;
        tokio::select! {
            ended = run.finish(desk, &words, Some(secret)) => ended,
            never = self.show_steps(&run) => match never {},
        }
    }

    async fn show_steps(&self, run: &Run) -> Infallible {
        let mut shown = None;
        loop {
            sleep(LOOK_EVERY).await;
            let step = run.step();
            if step != shown {
                let progress = Progress { step: step.clone(), ..self.progress(State::Running) };
                // The next step or the outcome replaces it anyway.
                let _ = self.case.report(&self.desk.papers, &progress).await;
                shown = step;
            }
        }
    }

    /// Puts the files that the command has written among the event's downloads.
    async fn keep_files(&self, out: &Path, printed: &Value) -> Result<()> {
        let desk = &self.desk;
        match self.case.instruction.action {
            Action::Finish { build, .. } if printed["finished"] == true => {
                downloads::keep_all(desk, build, out, false).await
            }
            Action::Finish { build, .. }
                if printed["provisional"] == true || printed["report"].is_object() =>
            {
                downloads::keep_all(desk, build, out, true).await
            }
            Action::Export { build, .. } => {
                let (Some(number), Some(file)) = (printed["number"].as_u64(), printed["file"].as_str())
                else {
                    return Ok(());
                };
                std::fs::write(self.dir.join(EXPORTED), printed.to_string())
                    .context(ErrorKind::Other, EXPORTED)?;
                let file = Path::new(file);
                let extension = file.extension().unwrap_or_default().to_string_lossy();
                let name = format!("{}/orders-{number}.{extension}", downloads::BANK);
                let signature = (format!("{name}.sig"), &*signature_path(file));
                downloads::keep(desk, build, signature, false, None).await?;
                let number = u32::try_from(number).context(ErrorKind::Other, "reading the file's number")?;
                let handover = Handover { number, instruction: self.case.id.clone(), taken: None };
                downloads::keep(desk, build, (name, file), false, Some(handover)).await
            }
            _ => Ok(()),
        }
    }

    async fn conclude(&self) {
        self.report(State::Done, None).await;
        let signed_in = self.desk.remote.reader().with_token(Some(self.secret.clone()));
        let ended =
            signed_in.call_any::<Value>(|_| false, Method::POST, "/v1/sign-ins/end", Bytes::new()).await;
        if let Err(error) = ended {
            tracing::info!("the sign-in of an instruction is left to expire: {error}");
        }
        // The backup store has the build of a launch, and the files of any other command.
        let _ = std::fs::remove_dir_all(&self.dir);
        let changes_statements = matches!(
            self.case.instruction.action,
            Action::Transferred { .. } | Action::TakeBack { .. } | Action::PaidByHand { .. }
        );
        if let Some(build) = self.case.instruction.action.build().filter(|_| changes_statements) {
            downloads::start_writing(&self.desk, build);
        }
    }

    fn progress(&self, state: State) -> Progress {
        let last = Case::open(&self.desk.papers, &self.case.id).ok().and_then(|case| case.progress);
        Progress {
            awaits_finance: last.is_some_and(|last| last.awaits_finance),
            ..Progress::new(state, self.desk.now())
        }
    }

    /// Records the state. It waits for a store that is down, because a lost `Done` would repeat the command.
    async fn report(&self, state: State, error: Option<&OpError>) {
        let mut progress = self.progress(state);
        progress.error = error.map(|error| error.to_body().error);
        progress.awaits_finance |=
            matches!(error.and_then(OpError::reason), Some(Reason::WinnersUnpaid { .. }));
        while let Err(error) = self.case.report(&self.desk.papers, &progress).await {
            tracing::info!("cannot record the state of an instruction: {error}");
            sleep(AGAIN_AFTER_MIN).await;
        }
    }

    /// Returns true if some of the event's money is on hold; `None` if that is unknown.
    async fn has_held_money(&self) -> Option<bool> {
        let build = self.case.instruction.action.build()?;
        Some(0 < store::held_sums(self.desk.remote.kv(), build).await.ok()?.count)
    }

    /// Waits for this long, unless a treasurer asks for the next attempt, another instruction is done, or the last hold
    /// is lifted meanwhile.
    async fn pause(&self, time: Duration) {
        let since = self.desk.now();
        let until = Instant::now() + time;
        let is_news = |case: &Case| {
            let wanted = if case.id == self.case.id { State::Running } else { State::Done };
            case.progress.as_ref().is_some_and(|progress| progress.state == wanted && since <= progress.at_ms)
        };
        let waits_for_holds = self.has_held_money().await == Some(true);
        while Instant::now() < until
            && !instructions::all(&self.desk.papers).unwrap_or_default().iter().any(is_news)
        {
            if waits_for_holds && self.has_held_money().await == Some(false) {
                return;
            }
            sleep(LOOK_EVERY).await;
        }
    }
}
