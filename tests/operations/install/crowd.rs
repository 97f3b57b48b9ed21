//! Users who keep winning while the machines change. Like the shipped client, each repeats a call at the next address.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use serde_json::{Value, json};
use tests::login::LoginService;
use tests::wallet::SampleWallet;
use tests::{bearer, eventually, run, within};
use world::Clock;
use world::clock::SystemClock;

use super::services::token;

const PHONES: usize = 2;
/// Winners that show that the cluster serves after a change.
const FURTHER_WINNERS: usize = 10;
const PAID_WITHIN: Duration = Duration::from_secs(180);

pub struct Crowd<'s> {
    login: &'s LoginService,
    /// Each door's name, which its certificate has, and its address.
    doors: Vec<(String, String)>,
    authority: PathBuf,
    users: AtomicUsize,
    is_leaving: AtomicBool,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    told_fen: BTreeMap<String, u64>,
    longest_wait_ms: u64,
}

/// Sends the crowd home, also if the test fails.
struct Leaving<'c>(&'c AtomicBool);

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl<'s> Crowd<'s> {
    pub fn new(login: &'s LoginService, doors: Vec<(String, String)>, authority: PathBuf) -> Crowd<'s> {
        let seen = Mutex::default();
        Crowd {
            login,
            doors,
            authority,
            users: AtomicUsize::new(0),
            is_leaving: AtomicBool::new(false),
            seen,
        }
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("no user has panicked")
    }

    fn post(&self, door: usize, call: &str, token: &str, body: &Value) -> Option<Value> {
        let (name, address) = &self.doors[door % self.doors.len()];
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--fail",
            "--noproxy",
            "*",
            "--connect-timeout",
            "1",
            "--max-time",
            "3",
            "--cacert",
        ]);
        curl.arg(&self.authority).args(["--connect-to", &format!("::{address}"), "--header", &bearer(token)]);
        let answered = run(curl.args(["--json", &body.to_string(), &format!("https://{name}/v1/{call}")]));
        (answered.code == 0).then(|| answered.json())
    }

    /// Repeats a call until it is answered.
    fn call(&self, mut door: usize, call: &str, token: &str, body: &Value) -> Value {
        let clock = SystemClock::new();
        let began = clock.now();
        let answer = eventually(&format!("a user's {call} is answered"), || {
            door += 1;
            self.post(door, call, token, body)
        });
        let mut seen = self.seen();
        seen.longest_wait_ms = seen.longest_wait_ms.max(clock.now().0.saturating_sub(began.0));
        answer
    }

    /// Has a new user shake once, and open what he wins. Returns true if he has won.
    fn shake(&self) -> bool {
        let number = self.users.fetch_add(1, Ordering::Relaxed);
        let user = format!("user-{number}");
        let token = token(self.login, &user);
        let shaken = self.call(number, "shake", &token, &json!({}));
        if shaken["outcome"] != "packet" {
            return false;
        }
        let opened = self.call(number, "open", &token, &json!({ "ticket": shaken["ticket"] }));
        self.seen().told_fen.insert(user, opened["amount_fen"].as_u64().expect("an amount"));
        true
    }

    pub fn win(&self) {
        eventually("a user wins", || self.shake().then_some(()));
    }

    /// Makes a change under load, and prints the longest wait of a user.
    pub fn during(&self, what: &str, change: impl FnOnce()) {
        self.win();
        self.seen().longest_wait_ms = 0;
        self.is_leaving.store(false, Ordering::Relaxed);
        let before = self.seen().told_fen.len();
        std::thread::scope(|scope| {
            let _leaving = Leaving(&self.is_leaving);
            for _ in 0..PHONES {
                scope.spawn(|| {
                    while !self.is_leaving.load(Ordering::Relaxed) {
                        self.shake();
                    }
                });
            }
            change();
            let enough = self.seen().told_fen.len() + FURTHER_WINNERS;
            eventually(&format!("users win after: {what}"), || {
                (self.seen().told_fen.len() >= enough).then_some(())
            });
        });
        let seen = self.seen();
        println!(
            "{what}: {} opens, and the longest wait was {} ms",
            seen.told_fen.len() - before,
            seen.longest_wait_ms
        );
    }

    /// Waits until the wallet has what the users were told, to the fen.
    pub fn check_paid(&self, wallet: &SampleWallet) {
        let told_fen = self.seen().told_fen.clone();
        let balances = within(PAID_WITHIN, "every winner is paid", || {
            Some(wallet.balances()).filter(|balances| balances.len() >= told_fen.len())
        });
        assert_eq!(balances, told_fen);
    }
}
