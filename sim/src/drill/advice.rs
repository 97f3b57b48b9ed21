//! Turns what the drill's operator did into the commands to type on the day.
//!
//! Invariant: a command that changes something is listed only if the run carried it out. Rejected commands,
//! and the failover of a healthy zone, appear only in the timeline.

use serde::{Deserialize, Serialize};
use world::ZoneId;

use super::Drill;
use super::lanes::{Condition, Spell};
use crate::history::{OPERATOR_CLIENT, OperatorHistory};
use crate::schedule::{Change, Class, Order};

/// Command to type, and the situation that calls for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub when: String,
    /// Line for a shell. `build` stands for the event's build directory.
    pub command: String,
}

impl Step {
    /// Returns two lines for a shell: the situation as a comment, and the command.
    pub fn with_comment(&self) -> String {
        format!("# {}\n{}\n", self.when, self.command)
    }
}

/// Commands that show a class of faults, with what they show.
const LOOKS: [(Class, &str, &str); 3] = [
    (Class::Bank, "To see why payouts wait", "payout status"),
    (Class::Backlog, "To see how many opens wait for settlement", "queue stats"),
    (Class::Clock, "To see whose clock is wrong", "doctor"),
];

/// The build directories that the steps name: `build`, and a new one for each amendment.
#[derive(Default)]
struct Directories {
    /// Those of the amendments in force, oldest first.
    amendments: Vec<String>,
    made: u32,
}

impl Directories {
    fn in_force(&self) -> String {
        self.amendments.last().map_or("build", String::as_str).to_owned()
    }

    /// Names the directory of the next amendment, which is then in force.
    fn add(&mut self) -> String {
        self.made += 1;
        self.amendments.push(format!("amended-{}", self.made));
        self.in_force()
    }
}

/// Returns the steps of a run, in order. `spells` are the conditions of its zones.
pub fn steps(drill: &Drill, commands: &OperatorHistory, spells: &[Spell]) -> Vec<Step> {
    let mut steps = vec![
        step("At the first alert, to see which nodes serve", "status"),
        step("To see whether packets go out", "slot list"),
    ];
    let occurs = |class: Class| drill.schedule.faults.iter().any(|fault| fault.kind.row().class == class);
    steps.extend(LOOKS.iter().filter(|(class, ..)| occurs(*class)).map(|(_, when, words)| step(when, words)));
    let mut failed_over: Vec<ZoneId> = Vec::new();
    let mut directories = Directories::default();
    let mut last = None;
    for op in commands.ops().iter().filter(|op| op.client == OPERATOR_CLIENT) {
        let order = op.call.order;
        let Some(reply) = op.reply() else { continue };
        if last.replace(order) == Some(order) && !matches!(order, Order::Amend(_) | Order::Undo) {
            continue;
        }
        match order {
            Order::Failover(zone) if failed_over.contains(&zone) => continue,
            Order::Failover(zone) => {
                failed_over.push(zone);
                let at_ms = op.invoked.at_ms;
                // Force was needed if the nodes judged that the zone serves users. Dead nodes are no reason for it.
                if is_up(spells, zone, at_ms) || (reply.was_forced && has_only_nodes_down(drill, zone, at_ms))
                {
                    continue;
                }
            }
            Order::Restore(zone) if !failed_over.contains(&zone) => continue,
            Order::Restore(zone) => failed_over.retain(|other| *other != zone),
            _ => {}
        }
        steps.push(of_order(order, reply.was_forced, &mut directories));
    }
    // The run restores the remaining zones when all faults have ended.
    steps.extend(failed_over.into_iter().map(|zone| of_order(Order::Restore(zone), false, &mut directories)));
    let reconcile = format!("reconcile run --build {}", directories.in_force());
    steps.push(step("After the last slot, to check the books", &reconcile));
    if let Some(cluster) = &drill.cluster {
        let target = format!(" {}", quoted(&format!("--cluster={}", cluster.scale.file)));
        steps.iter_mut().for_each(|step| step.command.push_str(&target));
    }
    steps
}

fn step(when: &str, words: &str) -> Step {
    Step { when: when.to_owned(), command: format!("hongbao {words}") }
}

fn is_up(spells: &[Spell], zone: ZoneId, at_ms: u64) -> bool {
    let mut now =
        spells.iter().filter(|spell| spell.zone == zone && (spell.from_ms..spell.to_ms).contains(&at_ms));
    now.all(|spell| spell.condition == Condition::Up)
}

/// Returns true if the zone has faults at this time, and each only stops or stalls single nodes.
fn has_only_nodes_down(drill: &Drill, zone: ZoneId, at_ms: u64) -> bool {
    let nodes = drill.scene().nodes_of(zone);
    let current = drill.schedule.faults.iter().filter(|fault| (fault.from_ms..fault.to_ms).contains(&at_ms));
    let mut own = current.filter(|fault| nodes.iter().any(|node| fault.hits(*node))).peekable();
    own.peek().is_some() && own.all(|fault| fault.silences() && !nodes.iter().all(|node| fault.hits(*node)))
}

fn of_order(order: Order, was_forced: bool, directories: &mut Directories) -> Step {
    match order {
        Order::Failover(zone) => {
            let (still, force) = if was_forced { (" but still serves", " --force") } else { ("", "") };
            step(
                &format!(
                    "When zone {zone} has failed{still}: send its users elsewhere at the balancer, then"
                ),
                &format!("{order}{force} --reason 'zone {zone} has failed'"),
            )
        }
        Order::Restore(zone) => {
            step(&format!("When `hongbao status` shows that zone {zone} serves again"), &order.to_string())
        }
        Order::Advised(zone) => step(&format!("To see what zone {zone} needs"), &order.to_string()),
        Order::Revoke(key) => step(
            &format!("When data key {key} has leaked"),
            &format!("{order} --reason 'the key has leaked'"),
        ),
        Order::Replace(node) => step(
            &format!("When {node} runs on an empty disk"),
            &format!("{order} --reason 'the disk has failed'"),
        ),
        Order::Push(_) => step(
            "When nodes lack the build's files",
            &format!("deploy push --build {}", directories.in_force()),
        ),
        Order::Activate(_) => step("When the new build is pushed", "deploy activate --build build"),
        Order::Amend(changes) => {
            let carry_over = if changes.contains(Change::CarryOver) { " --carry-over" } else { "" };
            let inputs = format!("--budget budget.csv --script script.toml{carry_over}");
            let base = directories.in_force();
            let out = directories.add();
            step(
                "When the budget or the script has changed",
                &format!("{order} --build {base} {inputs} --out {out}"),
            )
        }
        Order::Undo => {
            let undone = directories.in_force();
            directories.amendments.pop();
            step("When the amendment was a mistake", &format!("{order} --build {undone}"))
        }
        Order::Stop(sponsor) => {
            step(&format!("When sponsor {sponsor} must stop at once"), &order.to_string())
        }
        Order::Resume(sponsor) => step(&format!("When sponsor {sponsor} may go on"), &order.to_string()),
    }
}

/// Quotes a word for a shell, unless it needs no quotes.
pub fn quoted(word: &str) -> String {
    let is_plain = |sign: char| sign.is_alphanumeric() || "-_./=:+,@".contains(sign);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::lanes::lanes;
    use crate::drill::parse_for;
    use crate::history::{OperatorCall, OperatorReply, Outcome};
    use crate::oracle::testing::{node, played};
    use crate::schedule::Expect;

    /// Zone b is down throughout.
    const DRILL: &str = r#"
        title = "T"
        fault = [{ at = "0 s", kind = "power-cut", where = ["b"] }]"#;

    fn done(order: Order, was_forced: bool) -> (u32, OperatorCall, Outcome<OperatorReply>) {
        let reply = OperatorReply { changed: true, was_forced, said: String::new() };
        (OPERATOR_CLIENT, OperatorCall { order, expect: Expect::Any }, Outcome::Done(reply))
    }

    fn lines(commands: &OperatorHistory) -> Vec<String> {
        let drill = parse_for(DRILL, None).expect("a drill");
        let spells = lanes(&drill.schedule, &drill.scene(), drill.setting.ends_ms);
        steps(&drill, commands, &spells).into_iter().map(|step| step.command).collect()
    }

    fn zone_lines(commands: &OperatorHistory) -> Vec<String> {
        lines(commands).into_iter().filter(|line| line.starts_with("hongbao zone")).collect()
    }

    #[test]
    fn a_repeated_failover_is_listed_once_and_is_followed_by_its_restore() {
        let failover = || done(Order::Failover(node("b1").zone()), false);
        let expected = ["hongbao zone failover b --reason 'zone b has failed'", "hongbao zone restore b"];
        assert_eq!(zone_lines(&played([failover(), failover()])), expected);
    }

    #[test]
    fn each_step_names_the_directory_in_force() {
        let amend = Order::Amend(vec![Change::Join].into());
        let lines = lines(&played([amend, amend, Order::Undo].map(|order| done(order, false))));
        let expected = [
            "hongbao deploy amend --build amended-1 --budget budget.csv --script script.toml --out amended-2",
            "hongbao deploy amend --undo --build amended-2",
            "hongbao reconcile run --build amended-1",
        ];
        assert_eq!(lines[lines.len() - expected.len()..], expected);
    }

    #[test]
    fn forcing_the_failover_of_a_zone_with_a_dead_node_is_not_recommended() {
        let text = DRILL.replace(r#"["b"]"#, r#"["b2"]"#) + "\nevent.nodes_per_zone = 2";
        let drill = parse_for(&text, None).expect("a drill");
        let spells = lanes(&drill.schedule, &drill.scene(), drill.setting.ends_ms);
        let steps = steps(&drill, &played([done(Order::Failover(node("b1").zone()), true)]), &spells);
        assert!(steps.iter().all(|step| !step.command.contains("failover")), "{steps:?}");
    }

    #[test]
    fn mistakes_are_not_recommended() {
        let (client, call, _) = done(Order::Failover(node("b1").zone()), false);
        let rejected = (client, call, Outcome::Refused("a guard".to_owned()));
        let of_a_healthy_zone = done(Order::Failover(node("a1").zone()), true);
        assert_eq!(zone_lines(&played([rejected, of_a_healthy_zone])), ["hongbao zone restore a"]);
    }
}
