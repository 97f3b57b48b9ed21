//! The command that hongbao advises next, as data. Programs and the simulator follow it; people read the message.
//!
//! Invariant: advice never consents to anything. It has no `--yes`, `--force` or `--accept`, and no reason.
//!
//! Not here: the caller's directories and cluster, which `shell::hint` adds.

use std::fmt;

use serde::{Deserialize, Serialize};
use ticket::control::{EventRecord, EventState};
use ticket::id::BuildId;
use world::UnixMs;

use crate::text::{closing_name, shell_word};

/// A command to run next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Next {
    pub command: Command,
    /// The build whose directory the command takes as `--build`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub build: Option<BuildId>,
    /// The words that follow the command, unquoted.
    #[serde(default)]
    pub arguments: Vec<String>,
    /// The time before which the command would cut an event short.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_before_ms: Option<UnixMs>,
}

/// Declares [`Command`], so that each command's words stand once.
macro_rules! commands {
    ($($variant:ident = $words:literal,)+) => {
        /// A command that can be advised. Its name in JSON is its words on the command line.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Command {
            $(#[serde(rename = $words)] $variant,)+
        }

        impl Command {
            pub const ALL: &[Command] = &[$(Command::$variant,)+];

            /// Returns the words that follow `hongbao`.
            pub fn words(self) -> &'static str {
                match self {
                    $(Command::$variant => $words,)+
                }
            }
        }
    };
}

commands! {
    Approve = "approve",
    DeployPush = "deploy push",
    EventArchive = "event archive",
    EventDelete = "event delete",
    EventFinish = "event finish",
    MoneyCatchUp = "money catch-up",
    MoneyCheck = "money check",
    PayoutClose = "payout close",
    PayoutExport = "payout export",
    PayoutExtend = "payout extend",
    PayoutImport = "payout import",
    PayoutLapse = "payout lapse",
    PayoutReaddress = "payout readdress",
    PayoutReroute = "payout reroute",
    PayoutStatus = "payout status",
    QueuePeek = "queue peek",
    ReconcileRun = "reconcile run",
    RefundRun = "refund run",
    RefundShow = "refund show",
    Resume = "resume",
    Status = "status",
    ZoneRestore = "zone restore",
}

impl Command {
    /// Advises this command with a build's directory.
    pub fn of(self, build: BuildId) -> Next {
        Next { build: Some(build), ..Next::from(self) }
    }

    /// Advises this command with these arguments.
    pub fn with<W: ToString>(self, arguments: impl IntoIterator<Item = W>) -> Next {
        Next::from(self).with(arguments)
    }
}

impl From<Command> for Next {
    fn from(command: Command) -> Next {
        Next { command, build: None, arguments: Vec::new(), not_before_ms: None }
    }
}

impl Next {
    /// Advises `event finish` for the event with this id. `slots_end` is set while the event is open or paused.
    pub fn finish_after(slots_end: Option<UnixMs>, build: BuildId, event: &str) -> Next {
        let finish = Command::EventFinish.of(build).with(["--out", &closing_name(event)]);
        Next { not_before_ms: slots_end, ..finish }
    }

    /// Advises `event finish`, once the event's last slot is over.
    pub fn finish(event: &EventRecord) -> Next {
        let is_running = matches!(event.state, EventState::Open | EventState::Paused);
        let slots_end = event.slots.iter().map(|slot| slot.end_ms).max();
        Next::finish_after(slots_end.filter(|_| is_running), event.build, &event.event)
    }

    /// Appends arguments.
    #[must_use]
    pub fn with<W: ToString>(mut self, arguments: impl IntoIterator<Item = W>) -> Next {
        self.arguments.extend(arguments.into_iter().map(|word| word.to_string()));
        self
    }
}

/// Writes the command line without its build directory, quoted for a shell.
impl fmt::Display for Next {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "hongbao {}", self.command.words())?;
        self.arguments.iter().try_for_each(|word| write!(f, " {}", shell_word(word)))
    }
}
