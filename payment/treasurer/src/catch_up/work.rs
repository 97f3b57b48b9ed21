//! Decides whether a run of catch-up has anything to change in the cluster. Pure.
//!
//! A catch-up may be repeated at any time. Changes need a second treasurer, so a run that finds no work only
//! gives the account.
//!
//! Not here: whether the records hold enough for that work (`doubts.rs`).

use payment::reconcile::recover::LogSurvey;
use payment::reconcile::statement::StatedPayments;
use payment::restored::Restored;

/// A reason to change the books, or the record of the restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// The build has not caught up yet, or the back end has not answered about every user.
    AskBackEnd,
    /// The payout log has opens, releases, orders, results or lapses that the books lack.
    ReplayLog,
    BookStatement,
    /// An earlier run could not tell which plan was in force, and this one can.
    ConfirmPlan,
    /// A payer has found that the back end disagrees with a purse.
    RepairPurse,
}

/// The facts of a run after it has read the records.
#[derive(Clone, Copy)]
pub(super) struct Situation<'a> {
    pub restored: &'a Restored,
    pub log: &'a LogSurvey,
    pub stated: Option<&'a StatedPayments>,
    /// True if this run cannot tell which plan was in force.
    pub doubts_plan: bool,
}

impl Situation<'_> {
    /// Lists the work of this run.
    pub fn work(&self) -> Vec<Work> {
        let Situation { restored, log, .. } = self;
        let conditions = [
            (Work::AskBackEnd, restored.awaits_back_end()),
            (Work::ReplayLog, log.missing.count > 0 || log.lost_opens > 0 || log.has_newer_orders),
            (Work::BookStatement, self.stated.is_some()),
            (Work::ConfirmPlan, restored.is_plan_in_doubt && !self.doubts_plan),
            (Work::RepairPurse, log.has_stopped_purse),
        ];
        conditions.into_iter().filter(|(_, is_due)| *is_due).map(|(work, _)| work).collect()
    }
}

#[cfg(test)]
mod tests {
    use ticket::id::BuildId;
    use world::UnixMs;

    use super::*;

    /// The parts of a [`Situation`].
    struct Case {
        restored: Restored,
        log: LogSurvey,
        stated: Option<StatedPayments>,
        doubts_plan: bool,
    }

    impl Case {
        /// Returns a build that has caught up completely, after a `change`.
        fn caught_up(change: impl FnOnce(&mut Case)) -> Case {
            let restored = Restored {
                format: 1,
                build: BuildId([7; 16]),
                event: "gala".to_owned(),
                saved_ms: UnixMs(100),
                restored_ms: UnixMs(200),
                took_opens: true,
                caught_up_ms: Some(UnixMs(300)),
                is_plan_in_doubt: false,
                unanswered_since_ms: None,
                may_lack_bank_files: false,
                paused: None,
            };
            let mut case = Case { restored, log: LogSurvey::default(), stated: None, doubts_plan: false };
            change(&mut case);
            case
        }

        fn situation(&self) -> Situation<'_> {
            Situation {
                restored: &self.restored,
                log: &self.log,
                stated: self.stated.as_ref(),
                doubts_plan: self.doubts_plan,
            }
        }
    }

    fn work(change: impl FnOnce(&mut Case)) -> Vec<Work> {
        Case::caught_up(change).situation().work()
    }

    #[test]
    fn a_build_that_has_caught_up_needs_no_work() {
        assert_eq!(work(|_| {}), []);
    }

    #[test]
    fn the_back_end_is_asked_until_it_has_answered_about_every_user() {
        assert_eq!(work(|case| case.restored.caught_up_ms = None), [Work::AskBackEnd]);
        assert_eq!(work(|case| case.restored.unanswered_since_ms = Some(UnixMs(200))), [Work::AskBackEnd]);
    }

    #[test]
    fn evidence_that_turns_up_later_is_booked() {
        assert_eq!(work(|case| case.log.missing.add(ticket::money::Fen::new(120))), [Work::ReplayLog]);
        assert_eq!(work(|case| case.log.has_newer_orders = true), [Work::ReplayLog]);
        assert_eq!(work(|case| case.stated = Some(StatedPayments::new())), [Work::BookStatement]);
        assert_eq!(work(|case| case.log.has_stopped_purse = true), [Work::RepairPurse]);
    }

    #[test]
    fn a_doubted_plan_is_confirmed_only_by_a_run_without_that_doubt() {
        let mut case = Case::caught_up(|case| case.restored.is_plan_in_doubt = true);
        assert_eq!(case.situation().work(), [Work::ConfirmPlan]);
        case.doubts_plan = true;
        assert_eq!(case.situation().work(), []);
    }
}
