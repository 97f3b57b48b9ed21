//! The users of an upgrade.
//!
//! They behave like an app behind a balancer: they try the next zone if one does not answer or asks for a retry.
//! Each ticket is opened first in another zone than the one that issued it, so it crosses between the versions.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tests::{Endpoint, NODES, bearer, eventually, run};

/// An open that fails this often is a failed open: three tries in each zone.
const ATTEMPTS_MAX: usize = 9;
const PAUSE: Duration = Duration::from_millis(200);
/// Packets of each zone that must be opened after every step.
const OPENS_PER_STEP: usize = 2;

/// One user for each zone.
pub struct Crowd {
    pub edges: [Endpoint; 3],
    /// The fen of each opened packet, by the zone that issued it and by its ticket.
    pub told: [Mutex<BTreeMap<String, u64>>; 3],
    pub failures: Mutex<Vec<String>>,
    pub is_over: AtomicBool,
}

impl Crowd {
    /// Posts to a zone's edge. Returns `None` if no answer comes.
    fn post(&self, zone: usize, path: &str, token: &str, body: &Value) -> Option<Value> {
        let mut curl = self.edges[zone % NODES.len()].curl(path);
        curl.args(["--max-time", "30", "--json", &body.to_string(), "--header", &bearer(token)]);
        serde_json::from_str(run(&mut curl).out.split_once("\r\n\r\n")?.1).ok()
    }

    fn open(&self, first_zone: usize, token: &str, ticket: &str) -> Result<u64, String> {
        let mut answers = Vec::new();
        for zone in (first_zone..).take(ATTEMPTS_MAX) {
            let answer = self.post(zone, "/v1/open", token, &json!({ "ticket": ticket })).unwrap_or_default();
            if let Some(fen) = answer["amount_fen"].as_u64() {
                return Ok(fen);
            }
            let is_final = answer["error"]["retryable"] == false;
            answers.push(answer.to_string());
            if is_final {
                break;
            }
            std::thread::sleep(PAUSE);
        }
        Err(answers.join("\n"))
    }

    pub fn play(&self, zone: usize, token: &str) {
        let told = || self.told[zone].lock().expect("no user panics");
        while !self.is_over.load(Ordering::SeqCst) {
            std::thread::sleep(PAUSE);
            let shaken = self.post(zone, "/v1/shake", token, &json!({})).unwrap_or_default();
            let Some(ticket) = shaken["ticket"].as_str() else { continue };
            // The issuer repeats a ticket until it has seen it opened.
            let is_new = !told().contains_key(ticket);
            match self.open(zone + usize::from(is_new), token, ticket) {
                Ok(fen) => told().extend(is_new.then(|| (ticket.to_owned(), fen))),
                Err(answers) => self.failures.lock().expect("no user panics").push(answers),
            }
        }
    }

    /// Opens every ticket of a zone's user again, and expects the same amount.
    pub fn reopen(&self, zone: usize, token: &str) {
        for (ticket, fen) in self.told[zone].lock().expect("no user panics").iter() {
            assert_eq!(self.open(zone, token, ticket), Ok(*fen));
        }
    }

    pub fn opened(&self) -> [usize; 3] {
        self.told.each_ref().map(|told| told.lock().expect("no user panics").len())
    }

    /// Waits until more packets of every zone are opened.
    pub fn await_opens(&self) {
        let before = self.opened();
        eventually("packets of every zone are opened", || {
            assert_eq!(*self.failures.lock().expect("no user panics"), [""; 0]);
            self.opened()
                .iter()
                .zip(before)
                .all(|(now, before)| before + OPENS_PER_STEP <= *now)
                .then_some(())
        });
    }
}

/// Sends the users home when the upgrade ends, also by a panic.
pub struct StopOnDrop<'c>(pub &'c Crowd);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::SeqCst);
    }
}
