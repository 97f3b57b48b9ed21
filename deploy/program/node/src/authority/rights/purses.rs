//! Checks who may send which command about a purse.
//!
//! ```text
//!   command            node      a treasurer, with a grant of his or her own for that build
//!   release                      release
//!   order              payer
//!   order for a file             export or import
//!   conclude           payer     import
//!   note               payer
//!   request            opener    needs none
//!   lapse                        lapse
//!   reduce                       close
//!   correct                      import; while payers may send, only to paid
//!   recover                      catch-up
//!   review             control
//! ```
//! Invariant: no node can release money, make an order for a file, close an order, correct a result, or let
//! money lapse.

use payment::payout::command::{Conclusion, PurseCommand};
use payment::payout::mandate::Scope;
use ticket::id::BuildId;
use world::subject::NodeRole::{Control, Opener, Payer};
use world::subject::PersonRole::Treasurer;
use world::subject::{NodeRole, Subject};

use super::permit;

/// The right that a treasurer needs for a command.
enum Treasurers {
    Never,
    Always,
    /// A grant in one of these scopes, and the command that asks for it.
    Granted(&'static [Scope], &'static str),
}

/// Returns what a command does, as words that follow "may not", and who may send it.
fn row(command: &PurseCommand) -> (&'static str, &'static [NodeRole], Treasurers) {
    use Treasurers::{Always, Granted, Never};
    match command {
        PurseCommand::Release(_) => {
            ("release credits", &[], Granted(&[Scope::Release], "reconcile run --release"))
        }
        PurseCommand::Order { by_file: false, .. } => ("make an order for the back end", &[Payer], Never),
        PurseCommand::Order { by_file: true, .. } => {
            ("make an order for a file", &[], Granted(&[Scope::Export, Scope::Import], "payout export"))
        }
        PurseCommand::Conclude { .. } => {
            ("conclude an order", &[Payer], Granted(&[Scope::Import], "payout import"))
        }
        PurseCommand::Note { .. } => ("change the note of a purse", &[Payer], Never),
        // People ask at the admin port, which journals it.
        PurseCommand::Review { .. } => ("hold a user or lift a hold", &[Control], Never),
        PurseCommand::Request(_) => ("ask for a payment", &[Opener], Always),
        PurseCommand::Lapse { .. } => ("let money lapse", &[], Granted(&[Scope::Lapse], "payout lapse")),
        PurseCommand::Recover(_) => ("recover orders", &[], Granted(&[Scope::CatchUp], "money catch-up")),
        PurseCommand::Reduce { .. } => ("close an order", &[], Granted(&[Scope::Close], "payout close")),
        PurseCommand::Correct { conclusion: Conclusion::Paid(_), .. } => (
            "correct a result",
            &[],
            Granted(&[Scope::Import, Scope::LatePayment], "payout import --correct"),
        ),
        PurseCommand::Correct { .. } => {
            ("correct a result", &[], Granted(&[Scope::Import], "payout import --correct"))
        }
    }
}

/// Refuses a command about a purse to a caller who may not send it. `grants` are the caller's own.
pub(super) fn check(command: &[u8], caller: &Subject, grants: &[(BuildId, Scope)]) -> Result<(), String> {
    let command = PurseCommand::decode(command).ok_or("this command about a purse cannot be read")?;
    let (what, nodes, treasurers) = row(&command);
    let people = (!matches!(treasurers, Treasurers::Never)).then_some(Treasurer);
    permit((nodes, people), caller, || what.to_owned())?;
    let (Subject::Person { .. }, Treasurers::Granted(scopes, asking)) = (caller, treasurers) else {
        return Ok(());
    };
    let is_of = |build: BuildId| match &command {
        PurseCommand::Release(release) => release.build == build,
        _ => command.purse().tag == build.tag(),
    };
    if grants.iter().any(|(build, scope)| scopes.contains(scope) && is_of(*build)) {
        return Ok(());
    }
    let fix = format!("request one with `hongbao {asking}`");
    Err(format!("{caller} may not {what}: that needs a grant for this build, which has not expired; {fix}"))
}
