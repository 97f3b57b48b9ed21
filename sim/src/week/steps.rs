//! The steps of a week, and the week that a seed draws.
//!
//! Invariant: any list of steps is a week. A step that finds nothing to do is skipped, and the seed chooses its
//! particulars, such as the payees or the zone.

use std::fmt;
use std::ops::RangeInclusive;

use clap::ValueEnum;
use rand::RngExt;
use rand::seq::IndexedRandom;
use world::rng::Stream;

use crate::knobs::{Purpose, stream};

const EPISODES_PER_WEEK: RangeInclusive<u32> = 5..=9;
/// One episode in this many is about the backup store or the treasury.
const STORE_EPISODE_ONE_IN: u32 = 4;
/// One episode in this many is followed by work on the machines.
const MAINTENANCE_ONE_IN: u32 = 12;
const MAINTENANCE: [Step; 2] = [Step::Update, Step::ReplaceMachine];
/// One episode in this many is followed by damage to the store.
const DAMAGE_ONE_IN: u32 = 10;
const DAMAGE: [Step; 2] = [Step::DamageStore, Step::RollBackStore];
/// One episode in this many is followed by a revocation, or by a stale restore.
const MISHAP_ONE_IN: u32 = 10;
const MISHAPS: [Step; 2] = [Step::Revoke, Step::RestoreStale];
/// After one in this many episodes with a restore, the old cluster comes back.
const COME_BACK_ONE_IN: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Step {
    /// All week, the back end is `file`.
    ByFile,
    /// All week, the wallet has daily limits, in total and for each user.
    Limits,
    /// The cluster begins without a back end, so finance pays by hand.
    ByHand,
    /// The operator ends events only by following advice, and I18 judges the cash.
    Advised,
    /// As `next-event`, but the treasury follows the new event.
    LaunchFollowed,
    /// Users win in a followed event, and the treasury must pay them without the operator.
    Unattended,
    /// A followed event's budget rises, and that is taken back just before a new follower asks for its grant.
    UndoAtStart,
    /// A second treasury starts, and takes a share of the winners.
    Standby,
    /// The older treasury is lost with its disk. The standby or a new machine goes on.
    KillTreasury,
    /// The store is down while users win, some are held, and a treasurer tries to release.
    BreakStore,
    /// One object of the store is altered or deleted, and a machine that has read it must mend it.
    DamageStore,
    /// Users win and are released. The store is put back from an earlier copy, and a new machine appends to that.
    RollBackStore,
    /// `tls revoke`. Users win and are released, and the revoked person's laptop must not read that.
    Revoke,
    /// The store is copied, and users win and are paid. Then everything is lost, and the copy is restored.
    RestoreStale,
    /// The cluster that the last restore has replaced starts again in a slot, and must issue and pay nothing.
    ComeBack,
    /// From now on, some writes to the store get no answer.
    FlakyStore,
    /// `payout hold` for half of the users, on a machine without the store's key.
    HoldKeyless,
    /// All disks are lost after ten calm seconds; `backup restore` of the oldest snapshot that has every event.
    RestoreOldest,
    /// An event is launched and lost before any snapshot has it. Launching its build again must be refused.
    LoseLaunch,
    /// For each event, the operator runs the advised commands until one has to wait.
    Advice,
    /// Sixteen days pass.
    Late,
    /// Time passes until the next month, and finance files its tax returns.
    Month,
    /// The cluster gets a wallet or, if it has one, the back end `file`. Finance files the archives away.
    SwitchBackEnd,
    /// The next advised export cannot write its file.
    FillDisk,
    /// From now on, commands are killed at random moments, and repeated.
    Interrupt,
    /// A node loses its power during the next amendment, release, hold, export, import, catch-up or finish.
    Crash,
    /// Time passes until a slot has released all packets, and users win them.
    Win,
    /// Users win in the middle of a slot.
    WinHalf,
    /// Users win a ticket each, and do not open it.
    KeepTickets,
    /// Half of the apps open their tickets again.
    Reopen,
    /// A day passes.
    Day,
    /// Days pass until the daily limits have let payers pay all that is released.
    PayOff,
    /// Time passes until a day after the next deadline.
    Overdue,
    /// The event is closed, and the next one is activated.
    NextEvent,
    /// `event launch` is repeated, with the inputs from which the event began.
    Relaunch,
    /// The next event is launched with a mistyped deposit, cancelled, and launched again with the true ones.
    LaunchTwice,
    /// Finance builds the next event from another budget, and does not activate it.
    Abandon,
    /// The event is amended.
    Amend,
    /// An amendment moves a part of a sponsor's row to a new one.
    MoveRows,
    /// The newest amendment is taken back.
    Undo,
    /// A sponsor is stopped, or a stopped one is resumed.
    StopSponsor,
    /// `reconcile run --credit`.
    Credit,
    /// `reconcile run --release`.
    Release,
    /// A first release, with a deadline in an hour.
    ReleaseShort,
    /// `reconcile run --follow --until`: the treasury pays while users win, and ends in time.
    Follow,
    /// As `follow`, with `--delay 30m`. Some users are held during the delay.
    FollowDelayed,
    /// One treasurer, whom nobody approves, tries to begin the event now and to end the time for reviews.
    Rush,
    /// `payout hold` for half of the users.
    Hold,
    /// `payout hold --lasting` for half of the users.
    HoldLasting,
    /// `payout unhold` for half of the held users.
    Unhold,
    /// `payout pause`.
    Pause,
    /// `resume` and `payout resume`.
    Resume,
    /// `payout extend`, by two days.
    Extend,
    /// `payout export`. The bank pays the file, except to payees in trouble.
    Export,
    /// `payout import` of the bank's answers.
    Import,
    /// A payment comes back.
    Return,
    /// The bank pays an order that it had refused.
    PayLate,
    /// `payout lapse`.
    Lapse,
    /// `payout close`.
    CloseOrders,
    /// The wallet answers 500 to some payees' orders.
    FailPayees,
    /// The wallet pays some payees, and then answers 500.
    HidePayments,
    /// The wallet calls some accounts frozen.
    BlockPayees,
    /// The wallet takes only small orders for some payees.
    CapPayees,
    /// The wallet holds some payees' orders as waiting, and pays them in the end.
    HoldOrders,
    /// All payees' troubles end; `payout retry`.
    Heal,
    /// For a while, payers run with the URL of another wallet.
    OtherWallet,
    /// The wallet gets a new URL; `payout readdress`.
    MoveWallet,
    /// `backup save`.
    Snapshot,
    /// All disks are lost; `backup restore` of the last `snapshot` if that has every event, or else of the newest one.
    Restore,
    /// As `restore`, but apps open their last tickets before the cluster has caught up.
    RestoreEarlyOpens,
    /// `node add`.
    AddNode,
    /// `node remove`.
    RemoveNode,
    /// The zones are drained and restarted in turn, as by `cluster apply`.
    Update,
    /// A voter gets an empty machine, and then its votes and files, as by `cluster apply`.
    ReplaceMachine,
    /// A zone is killed; `zone failover`.
    FailOver,
    /// That zone starts again; `zone restore`.
    ZoneBack,
    /// The oldest event is closed, paid and refunded.
    Finish,
    /// As `finish`, but the refund begins while an open is held up between an added node and the queue.
    Straggle,
    /// `event archive` and `event delete` for a finished event, after midnight if the command asks for that.
    Delete,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().expect("every step has a name").get_name())
    }
}

/// Writes steps as `--steps` takes them.
pub fn list(steps: &[Step]) -> String {
    steps.iter().map(ToString::to_string).collect::<Vec<String>>().join(",")
}

/// Steps that belong together, with their weights.
const EPISODES: &[(u32, &[Step])] = {
    use Step::*;
    &[
        (5, &[Win, Release]),
        (2, &[WinHalf, Release]),
        (1, &[Win]),
        (1, &[WinHalf, Credit]),
        (2, &[Follow]),
        (1, &[FollowDelayed]),
        (1, &[FollowDelayed, Rush]),
        (2, &[Hold, WinHalf, Release]),
        (2, &[Unhold]),
        (1, &[FailPayees, WinHalf, Release, Hold, Heal]),
        (1, &[Hold, Unhold, Restore, Win, Release]),
        (1, &[FailOver, Hold, WinHalf, Release, Unhold, ZoneBack]),
        (1, &[Day]),
        (2, &[NextEvent, Rush, WinHalf, Release]),
        (1, &[Abandon, NextEvent, Snapshot]),
        (2, &[Relaunch]),
        (4, &[Amend, Win, Release]),
        (1, &[Amend, Undo]),
        (1, &[Amend, Snapshot, Undo]),
        (1, &[StopSponsor]),
        (1, &[Pause, WinHalf, Release]),
        (1, &[Resume]),
        (1, &[Extend]),
        (1, &[Export]),
        (1, &[Export, Import, Return, Import]),
        (1, &[BlockPayees, WinHalf, Release, Export, Import, PayLate]),
        (1, &[Overdue, CloseOrders, Export]),
        (1, &[Overdue, Lapse]),
        (2, &[FailPayees, WinHalf, Release]),
        (1, &[HidePayments, WinHalf, Release, OtherWallet]),
        (1, &[CapPayees, Win, Release, CloseOrders]),
        (1, &[HoldOrders, WinHalf, Release]),
        (1, &[Heal]),
        (3, &[Interrupt]),
        (3, &[Crash]),
        (1, &[MoveWallet]),
        (1, &[Snapshot]),
        (3, &[Restore]),
        (2, &[Restore, Reopen]),
        (1, &[KeepTickets, RestoreEarlyOpens]),
        (1, &[AddNode, WinHalf]),
        (1, &[AddNode, WinHalf, RemoveNode]),
        (1, &[FailOver, WinHalf, Release, ZoneBack]),
        (1, &[Finish]),
        (1, &[AddNode, Straggle]),
        (1, &[NextEvent, Snapshot, Finish, Delete]),
        (1, &[Win, Release, PayOff, NextEvent, Finish, Delete]),
    ]
};

const BACK_ENDS: [Option<Step>; 4] = [None, None, Some(Step::Limits), Some(Step::ByFile)];

/// Beginnings of a week. Each has winners.
const OPENINGS: &[(u32, &[Step])] = {
    use Step::*;
    &[
        (3, &[Snapshot, WinHalf, Release]),
        (2, &[WinHalf, Snapshot]),
        (2, &[WinHalf, Release]),
        (2, &[WinHalf, Release, Snapshot]),
        (1, &[WinHalf, ReleaseShort, Snapshot]),
    ]
};

/// The episodes around an operator who follows advice.
const ADVISED_EPISODES: &[(u32, &[Step])] = {
    use Step::*;
    &[
        (3, &[Win]),
        (3, &[WinHalf, Release]),
        (1, &[Follow]),
        (1, &[FollowDelayed]),
        (2, &[Amend, Win]),
        (3, &[MoveRows, Win]),
        (1, &[Amend, Undo]),
        (2, &[LaunchTwice, WinHalf]),
        (1, &[Snapshot, WinHalf, Release, Restore]),
        (1, &[NextEvent, Day, Day, RestoreStale]),
        (1, &[Hold, WinHalf]),
        (2, &[HoldLasting, NextEvent, WinHalf, Release]),
        (2, &[Unhold]),
        (1, &[Pause, Advice, Resume]),
        (1, &[FailPayees, WinHalf, Release]),
        (1, &[BlockPayees, WinHalf, Release]),
        (1, &[HidePayments, WinHalf, Release]),
        (1, &[HoldOrders, WinHalf, Release]),
        (1, &[Heal]),
        (3, &[NextEvent, WinHalf, Day, Advice]),
        (2, &[Late, Advice]),
        (2, &[Day, Advice]),
        (2, &[Advice, Month, Return, Import]),
        (2, &[SwitchBackEnd]),
        (1, &[Late, Advice, Day, Advice, SwitchBackEnd, NextEvent, WinHalf]),
        (2, &[FillDisk]),
        (2, &[Interrupt]),
        (1, &[Crash]),
    ]
};

const ADVISED_BACK_ENDS: [Option<Step>; 5] =
    [None, None, Some(Step::Limits), Some(Step::ByFile), Some(Step::ByHand)];

const ADVISED_OPENINGS: &[(u32, &[Step])] = &[(1, &[Step::WinHalf]), (2, &[Step::WinHalf, Step::Release])];

/// The episodes about the backup store and the treasury.
const STORE_EPISODES: &[(u32, &[Step])] = {
    use Step::*;
    &[
        (2, &[LaunchFollowed, Unattended]),
        (2, &[LaunchFollowed, Unattended, KillTreasury]),
        (2, &[LaunchFollowed, Standby, Unattended, KillTreasury]),
        (1, &[LaunchFollowed, Unattended, Amend, Unattended]),
        (1, &[LaunchFollowed, UndoAtStart]),
        (1, &[LaunchFollowed, Unattended, BreakStore, Unattended]),
        (2, &[LaunchFollowed, Unattended, Restore, Unattended]),
        (1, &[Standby]),
        (1, &[KillTreasury]),
        (2, &[BreakStore, Release]),
        (1, &[BreakStore, RestoreOldest, Release]),
        (2, &[FlakyStore]),
        (2, &[HoldKeyless, RestoreOldest, Win, Release]),
        (2, &[WinHalf, RestoreOldest]),
        (1, &[Amend, Win, Release, RestoreOldest]),
        (1, &[Snapshot, Finish, RestoreOldest]),
        (2, &[LoseLaunch, NextEvent, Snapshot]),
    ]
};

const ADVISED_STORE_EPISODES: &[(u32, &[Step])] = {
    use Step::*;
    &[
        (2, &[LaunchFollowed, Unattended]),
        (1, &[Standby]),
        (1, &[KillTreasury]),
        (1, &[BreakStore]),
        (1, &[FlakyStore]),
        (1, &[HoldKeyless, WinHalf, KeepTickets]),
    ]
};

fn choose(episodes: &[(u32, &'static [Step])], chance: &mut Stream) -> &'static [Step] {
    let (_, drawn) = episodes.choose_weighted(chance, |(weight, _)| *weight).expect("weights are positive");
    drawn
}

/// Returns the week of a seed. The operator of an even one follows advice.
pub fn draw(seed: u64) -> Vec<Step> {
    let chance = &mut stream(seed, Purpose::Week, 0);
    let is_advised = seed.is_multiple_of(2);
    let (back_ends, openings, episodes) = match is_advised {
        true => (&ADVISED_BACK_ENDS[..], ADVISED_OPENINGS, ADVISED_EPISODES),
        false => (&BACK_ENDS[..], OPENINGS, EPISODES),
    };
    let store_chance = &mut stream(seed, Purpose::Week, 2);
    let maintenance_chance = &mut stream(seed, Purpose::Week, 4);
    let damage_chance = &mut stream(seed, Purpose::Week, 5);
    let mishap_chance = &mut stream(seed, Purpose::Week, 6);
    let store_episodes = if is_advised { ADVISED_STORE_EPISODES } else { STORE_EPISODES };
    let mut steps = Vec::from_iter(is_advised.then_some(Step::Advised));
    steps.extend(back_ends.choose(chance).copied().flatten());
    for episode in 0..=chance.random_range(EPISODES_PER_WEEK) {
        let choices = if episode == 0 { openings } else { episodes };
        let is_about_store = episode > 0 && store_chance.random_ratio(1, STORE_EPISODE_ONE_IN);
        let drawn =
            if is_about_store { choose(store_episodes, store_chance) } else { choose(choices, chance) };
        steps.extend_from_slice(drawn);
        if maintenance_chance.random_ratio(1, MAINTENANCE_ONE_IN) {
            steps.extend(MAINTENANCE.choose(maintenance_chance));
        }
        if damage_chance.random_ratio(1, DAMAGE_ONE_IN) {
            steps.extend(DAMAGE.choose(damage_chance));
        }
        if mishap_chance.random_ratio(1, MISHAP_ONE_IN) {
            steps.extend(MISHAPS.choose(mishap_chance));
        }
        if drawn.contains(&Step::Restore) && mishap_chance.random_ratio(1, COME_BACK_ONE_IN) {
            steps.push(Step::ComeBack);
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_draw_every_step() {
        let drawn: Vec<Step> = (0..1_000).flat_map(draw).collect();
        for step in Step::value_variants() {
            assert!(drawn.contains(step), "{step}");
        }
    }
}
