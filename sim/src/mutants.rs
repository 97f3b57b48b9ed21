//! Presets: for each mutant, the kind of run in which an oracle can detect it.
//!
//! For example, a bug in lease checks shows only with consumers, and a missing sync only with power cuts. A
//! preset forces conditions that ordinary seeds also produce by chance, and adds no others.
//!
//! Invariant: a preset has amendments and moves only if it asks for them. The seed decides everything else.

use ticket::money::Fen;
use world::ZoneId;
use world::mutant::Mutant;

use crate::knobs::payouts::Payouts;
use crate::knobs::{HIGH_WATER_FAR, Knobs, Scenario};
use crate::schedule::derive::Mix;
use crate::schedule::{Class, Schedule};
use crate::topology::Topology;
use crate::week::steps::Step;

struct Preset {
    /// `None`: the seed chooses.
    scenario: Option<Scenario>,
    /// Fault classes, each with its minimum number of episodes per 30 seconds.
    faults: &'static [(Class, u32)],
    /// Sets the knobs that the mutant needs.
    adjust: fn(&mut Knobs),
    /// The steps, if the run is a week.
    week: &'static [Step],
}

impl Preset {
    fn new(scenario: Option<Scenario>, faults: &'static [(Class, u32)], adjust: fn(&mut Knobs)) -> Preset {
        Preset { scenario, faults, adjust, week: &[] }
    }

    fn week(week: &'static [Step]) -> Preset {
        Preset { week, ..Preset::new(Some(Scenario::Week), &[], as_drawn) }
    }
}

const ANY: Option<Scenario> = None;
const EVENT: Option<Scenario> = Some(Scenario::Event);
const QUEUE: Option<Scenario> = Some(Scenario::Queue);

fn as_drawn(_: &mut Knobs) {}

/// Sends all users to zone b, in the shortest slots that I14 judges.
fn crowd_in_b(knobs: &mut Knobs) {
    knobs.flow = None;
    knobs.safety_ms = 0;
    knobs.lengthen_slots();
    knobs.crowd_at = ZoneId::from_index(1);
}

/// Returns the faults of a mutant that random ones show too seldom.
pub(crate) fn schedule(mutant: Mutant) -> Option<Schedule> {
    let written = match mutant {
        // They must end just before a slot does.
        Mutant::BacklogIgnored => include_str!("../tests/faults/late-crowd.json"),
        // A leader must hear that it was deposed before the producer finds its successor.
        Mutant::UnknownIsSuccess => include_str!("../tests/faults/deposed-leaders.json"),
        // One settler has the whole backlog. Its batches fail together, and its acks arrive before their leases end.
        Mutant::OtherBatchAcked => include_str!("../tests/faults/settler-cut-off.json"),
        // Two zones must be sound and have called the third, which must lead a group.
        Mutant::FirewalledKeepsLeading => include_str!("../tests/faults/firewall.json"),
        _ => return None,
    };
    Some(serde_json::from_str(written).expect("a test plays this schedule"))
}

fn pay_at_once(knobs: &mut Knobs) {
    knobs.payouts = Payouts::PLAIN;
    // Users keep winning, so payers have work throughout.
    knobs.claims_per_user = 50;
}

/// Keeps several batches under way at each settler, and gives the payers two shards.
fn narrow(knobs: &mut Knobs) {
    pay_at_once(knobs);
    knobs.is_narrow = true;
    knobs.data_groups = 2;
}

/// Opens so many packets from the start that one settler needs seconds for the backlog, which nothing limits.
fn pile_up_opens(knobs: &mut Knobs) {
    narrow(knobs);
    knobs.packets = [250; 3];
    knobs.users = 60;
    knobs.high_water = HIGH_WATER_FAR;
    knobs.steered = false;
    knobs.flow = None;
    knobs.slots_at = None;
}

/// Lets the operator change the rules. I14 is then off, because it expects the planned pace.
fn steer(knobs: &mut Knobs) {
    knobs.steered = true;
    knobs.flow = None;
}

/// Gives users allowances, which they try to exceed in every zone. I14 expects users to win, so it is off.
fn give_allowances(knobs: &mut Knobs) {
    knobs.allowances = true;
    knobs.greedy_one_in = 1;
    knobs.flow = None;
}

fn preset(mutant: Mutant) -> Preset {
    use {Class as C, Mutant as M};
    match mutant {
        M::AckBeforeFsync | M::VoteNotDurable | M::LeaderRestored => {
            Preset::new(ANY, &[(C::Amnesia, 6)], as_drawn)
        }
        M::ElectionsRigid => Preset::new(QUEUE, &[(C::SlowSurvivors, 1)], as_drawn),
        M::ReadWithoutQuorum => Preset::new(ANY, &[(C::Partition, 6)], as_drawn),
        M::SnapshotNotFlushed => Preset::new(ANY, &[(C::PowerCut, 6), (C::Snapshot, 6)], as_drawn),
        M::CompareIgnored | M::DeleteForgotten => Preset::new(ANY, &[], as_drawn),
        M::ProposeUndecoded | M::UnknownStopsApplying | M::RawMoney | M::SenderIgnored => {
            Preset::new(ANY, &[], |knobs| knobs.hostile = true)
        }
        M::UnknownIsSuccess => Preset::new(QUEUE, &[], as_drawn),
        // `lease-not-fenced` disables the leader's check and the state machine's, because the first hides
        // the second.
        M::DedupSkipped | M::LeaseNotFenced | M::DeadLetterDropped => Preset::new(QUEUE, &[], as_drawn),
        M::AckBeforeRow | M::BootEpochReused | M::InsertOverwrites => {
            Preset::new(EVENT, &[(C::Crash, 6)], as_drawn)
        }
        // A claim must arrive while its answer is lost.
        M::RequestedLength => Preset::new(EVENT, &[(C::OneWay, 6), (C::Hold, 6)], Knobs::lengthen_slots),
        M::ClaimAllDue => Preset::new(EVENT, &[], Knobs::lengthen_slots),
        M::ClaimOverwrites => Preset::new(EVENT, &[(C::Zombie, 2), (C::Partition, 6)], as_drawn),
        // A zone must stall while it claims, be failed over, and resume before the others claim.
        M::ClaimNotFenced => {
            Preset::new(EVENT, &[(C::Zombie, 6)], |knobs| knobs.slots_at = Some(knobs.slots_to_the_end()))
        }
        M::KeyListIgnored => Preset::new(EVENT, &[], |knobs| knobs.revoked_key = true),
        M::PlanNotCompared | M::ProofIgnored | M::IdWithoutProof | M::OpeningsTaken => {
            Preset::new(EVENT, &[], |knobs| knobs.forged_packets = 3)
        }
        // Payers must be at work while requests to the bank get no answer.
        M::TimeoutIsRefusal | M::AbsentIsRefusal | M::NewIdOnRetry => {
            Preset::new(EVENT, &[(C::Bank, 8)], pay_at_once)
        }
        M::SendBeforeStore => Preset::new(EVENT, &[], pay_at_once),
        // Users beyond their limit leave packets unopened.
        M::InstantUnjudged => Preset::new(EVENT, &[], |knobs| {
            knobs.payouts.has_embezzler = true;
            knobs.claims_per_user = 3;
            knobs.greedy_one_in = 1;
        }),
        M::LimitIgnored => Preset::new(EVENT, &[], |knobs| {
            knobs.claims_per_user = 3;
            knobs.greedy_one_in = 1;
        }),
        M::LoweredLimitIgnored => Preset::new(EVENT, &[], |knobs| {
            steer(knobs);
            knobs.greedy_one_in = 1;
        }),
        M::LineIgnored => Preset::new(EVENT, &[(C::Surge, 30)], as_drawn),
        M::ChangeNotTold => Preset::new(EVENT, &[], |knobs| knobs.linked = true),
        M::TwoHoldersInZone | M::StaleRouteAccepted | M::LearnerCounted => {
            Preset::new(EVENT, &[], Knobs::move_groups)
        }
        M::RefundTwice => Preset::new(EVENT, &[], as_drawn),
        // `amend-ignores-claims` also disables the node's check that a slot has begun, which hides the store's.
        M::AmendIgnoresClaims | M::ClaimIgnoresAmendment => Preset::new(EVENT, &[], Knobs::amend),
        M::QuotaIgnored | M::TtlIgnored | M::OpensLast => Preset::new(EVENT, &[], |knobs| {
            steer(knobs);
            knobs.claims_per_user = 50;
        }),
        M::FilesIgnored => Preset::new(EVENT, &[], |knobs| {
            steer(knobs);
            knobs.linked = false;
        }),
        later => preset_of_operations(later),
    }
}

/// Returns the preset of a mistake that shows when an operator's steps come together.
fn preset_of_operations(mutant: Mutant) -> Preset {
    use Mutant as M;
    use Step::*;
    match mutant {
        M::ZoneNeedsEveryNode => {
            Preset::new(EVENT, &[(Class::NodesDown, 1)], |knobs| knobs.topology = Topology::uniform(2))
        }
        M::IslandStaysOpen => Preset::new(EVENT, &[(Class::Partition, 6)], as_drawn),
        M::FailoverKeepsLeaders | M::NobodyStepsIn => {
            Preset::new(EVENT, &[(Class::ForgottenFailover, 1)], as_drawn)
        }
        M::FirewalledKeepsLeading => Preset::new(EVENT, &[], as_drawn),
        M::AllowanceIgnored | M::AllowanceNotCountersigned => Preset::new(EVENT, &[], give_allowances),
        M::RangeAckedPastFailure => Preset::new(QUEUE, &[], as_drawn),
        M::EnqueueBeforeSync => Preset::new(QUEUE, &[(Class::Amnesia, 6)], as_drawn),
        M::OtherBatchAcked => Preset::new(EVENT, &[], pile_up_opens),
        M::DailyLimitPerShard => Preset::new(EVENT, &[], |knobs| {
            narrow(knobs);
            knobs.payouts.limits.daily = Some(Fen::new(8_000));
        }),
        M::CoresUnordered => Preset::week(&[Win, Follow]),
        M::GroupsShareCursor => Preset::new(EVENT, &[], narrow),
        M::OnePartitionErased => Preset::week(&[Win, Release, NextEvent, Finish, Delete]),
        M::RefundOverlooksBatch => Preset::week(&[AddNode, WinHalf, Straggle]),
        M::BacklogIgnored => Preset::new(EVENT, &[], crowd_in_b),
        // The failing orders are repeated while the snapshots are saved.
        M::BadPayeeHalts => Preset::week(&[
            FailPayees, FailPayees, WinHalf, Release, Snapshot, Snapshot, Snapshot, Win, Release,
        ]),
        M::RejectedSendsCount => {
            Preset::week(&[Limits, BlockPayees, Win, Release, WinHalf, Release, Win, Release])
        }
        M::UserLimitPerEvent => Preset::week(&[Limits, Win, Release, NextEvent, Win, Release]),
        // The event is deleted on the day of its last payment.
        M::DeletionForgetsDay => {
            Preset::week(&[Limits, WinHalf, Release, PayOff, NextEvent, Finish, Delete, Win, Release])
        }
        M::DeadlineIgnoresEvent => Preset::week(&[Win, Release, Day, Day, Win, Release]),
        M::LapseWhileOpen => Preset::week(&[WinHalf, ReleaseShort, Overdue, Win, Release, Lapse, Win]),
        M::IdentityUnchecked => Preset::week(&[HidePayments, Win, Release, OtherWallet]),
        M::RestoreForgetsAmendments => Preset::week(&[Snapshot, Amend, Win, Release, Restore, Win, Win, Win]),
        M::RestoreNotBehind => Preset::week(&[Snapshot, Win, Release, Restore, Win, Release]),
        M::BackEndNotAsked => Preset::week(&[Win, Snapshot, Release, Overdue, Restore, Export]),
        M::OrdersNotReplayed => {
            Preset::week(&[ByFile, Win, Snapshot, Release, Export, Import, Restore, Export])
        }
        M::EarlyHoldIgnored => Preset::week(&[Hold, Win, Release]),
        M::HeldOrderSent => Preset::week(&[FailPayees, Win, Release, Hold, Heal, Win, Release]),
        // Each of the two idle payers hides it once, by its own first look at the purses.
        M::UnholdWakesNobody => Preset::week(&[Hold, Win, Release, Unhold, Unhold, Unhold]),
        M::HoldsNotReplayed => Preset::week(&[Snapshot, Hold, Win, Release, Restore, Win, Release]),
        M::InstantUndelayed => Preset::week(&[FollowDelayed, FollowDelayed]),
        M::RefuseWaiting => Preset::week(&[HoldOrders, Win, Release]),
        M::ReturnStaysPaid => Preset::week(&[ByFile, Win, Release, Export, Import, Return, Import]),
        later => preset_of_cash(later),
    }
}

/// Returns the preset of a mistake that shows when an operator follows advice.
fn preset_of_cash(mutant: Mutant) -> Preset {
    use Mutant as M;
    use Step::*;
    Preset::week(match mutant {
        M::DepositPerRow => &[Advised, WinHalf, MoveRows],
        M::ExportRepeats => &[ByFile, WinHalf, Release, Export, Export],
        M::DepositCountedTwice => &[Advised, LaunchTwice, WinHalf],
        M::RestoreUnchecked => &[ByFile, WinHalf, Release, RestoreStale],
        M::HandPaymentsUnchecked => &[Advised, ByHand, WinHalf, NextEvent, Day, Day, RestoreStale],
        M::HandListHasHeld => &[Advised, ByHand, Win, Hold, Late, Advice],
        M::WayFromSettings => &[Advised, ByHand, WinHalf, Late, Advice, SwitchBackEnd],
        M::LapseAdvisedFirst => &[Advised, WinHalf, Release, Win, Late],
        M::ReturnOverwrites => &[Advised, WinHalf, Release, Month, Return, Import],
        M::TransferForgotten => &[Advised, WinHalf],
        M::FailedExportCounts => &[Advised, ByFile, WinHalf, FillDisk],
        M::HoldEndsWithEvent => &[HoldLasting, NextEvent, Win, Release],
        later => return preset_of_backups(later),
    })
}

/// Returns the preset of a mistake of the backup store, or of a restore.
fn preset_of_backups(mutant: Mutant) -> Preset {
    use Mutant as M;
    use Step::*;
    Preset::week(match mutant {
        M::StoreDownIgnored => &[Snapshot, WinHalf, Release, BreakStore],
        M::LogEntryOverwritten => &[WinHalf, Snapshot, Restore],
        M::OpensNotReplayed => &[Snapshot, Win, RestoreOldest],
        // The logged controls close the event too, unless it was amended after the snapshot.
        M::RefundedEventReopens => &[WinHalf, KeepTickets, Release, Snapshot, Amend, Finish, Restore],
        M::OpensBeforeCatchUp => &[WinHalf, KeepTickets, Release, Snapshot, Amend, Finish, RestoreEarlyOpens],
        M::ReleaseWithoutSnapshot => &[WinHalf, LoseLaunch],
        M::HoldsNotLogged => &[Snapshot, Win, HoldKeyless, RestoreOldest, Release],
        M::SharesAlike => &[LaunchFollowed, Standby, Unattended],
        // Payments would lead the catch-up to the lost packets.
        M::LanesUnread => &[LaunchFollowed, Standby, Hold, Unattended, RestoreOldest],
        M::HistoryUnverified => &[WinHalf, RollBackStore],
        M::KeyNotRotated => &[Revoke],
        M::StandingIgnored => &[WinHalf, Snapshot, Restore, ComeBack],
        M::LanesNotTakenOver => &[WinHalf, Snapshot, Restore],
        other => unreachable!("mutant {other} has no preset"),
    })
}

/// Returns the week that shows a mutant; no steps if another scenario does.
pub(crate) fn week(mutant: Mutant) -> &'static [Step] {
    preset(mutant).week
}

pub fn shape(mutant: Mutant, knobs: &mut Knobs) {
    let Preset { scenario, adjust, .. } = preset(mutant);
    knobs.scenario = scenario.unwrap_or(knobs.scenario);
    // Further nodes would take faults away from the voters, where most mutants are.
    knobs.topology = Topology::uniform(1);
    adjust(knobs);
}

pub(crate) fn stir(mutant: Mutant, mix: &mut Mix) {
    if matches!(
        mutant,
        Mutant::QuotaIgnored | Mutant::LineIgnored | Mutant::ElectionsRigid | Mutant::ZoneNeedsEveryNode
    ) {
        // A quota is judged only after seconds of calm, a surge needs a node that stays up, and survivors
        // have a deadline only without other faults.
        mix.clear();
    }
    for (class, episodes) in preset(mutant).faults {
        let intensity = mix.entry(*class).or_default();
        *intensity = (*episodes).max(*intensity);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_seeds_draw_the_sizes_of_every_preset() {
        for mutant in Mutant::ALL {
            let mut wanted = Knobs::for_preset(1);
            shape(*mutant, &mut wanted);
            let like = |seed| {
                let drawn = Knobs::derive(seed);
                drawn.revoked_key >= wanted.revoked_key
                    && drawn.forged_packets >= wanted.forged_packets.min(1)
                    && drawn.claims_per_user == wanted.claims_per_user
                    && drawn.slots_at.is_some() == wanted.slots_at.is_some()
                    && drawn.hostile >= wanted.hostile
                    && (drawn.greedy_one_in == wanted.greedy_one_in || wanted.greedy_one_in == 0)
            };
            assert!((0..5_000).any(like), "no seed draws the sizes of {mutant}");
        }
    }
}
