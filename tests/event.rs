//! Helpers that build small events, and shake and open as a user.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};

use crate::{DevCluster, Ran, eventually, hongbao, path};

/// An order of 3,000 packets.
pub const ORDER: &str = "1,1,Aurora Soda,ESC-1,logo,3000,6000.00,0.50,5.00,lucky,,2016-01-25\n";

/// Builds an event of one long slot: 3,000 packets of one sponsor, at most one a user.
pub fn small_build(dir: &Path, name: &str, more: &[&str]) -> PathBuf {
    build(dir, name, ORDER, 1, &["rain"], more)
}

/// Builds scheme A of an event in `dir/<name>`, whose slots have equal shares. The orders need no header.
pub fn build(
    dir: &Path,
    name: &str,
    orders: &str,
    claims_per_user: u32,
    slots: &[&str],
    more: &[&str],
) -> PathBuf {
    let mut script = format!(
        "[event]\nid = \"{name}\"\nname = \"A trial\"\ntimezone = \"Asia/Shanghai\"\n\
         claims_per_user = {claims_per_user}\n[seal]\nkey_budget_yuan = \"1000.00\"\n[instant]\nmin_yuan = \"3.00\"\n"
    );
    for (hour, slot) in (10..).zip(slots) {
        let at = |minute: &str| format!("\"2016-02-07T{hour}:{minute}:00\"");
        script += &format!("[[slot]]\nid = \"{slot}\"\nstart = {}\nend = {}\n", at("00"), at("30"));
    }
    let shares = slots.iter().enumerate().map(|(at, slot)| {
        let share = 10_000 / slots.len() + usize::from(at < 10_000 % slots.len());
        format!("\"{slot}\" = {}.{:02}", share / 100, share % 100)
    });
    let shares = shares.collect::<Vec<_>>().join(", ");
    script += &format!(
        "[[scheme]]\nid = \"A\"\nshare.logo = {{ {shares} }}\n[[page]]\nid = \"greeting\"\nweight = 1\n"
    );
    let file = |ending: &str| dir.join(format!("{name}.{ending}"));
    let budget_file = file("csv");
    let script_file = file("toml");
    let out = dir.join(name);
    let header = "batch_id,merchant_id,merchant_name,account,kind,count,total_yuan,min_yuan,max_yuan,split,tiers,funded_on";
    std::fs::write(&budget_file, format!("{header}\n{orders}")).expect("written");
    std::fs::write(&script_file, script).expect("written");
    let words =
        ["plan", "build", "--scheme", "A", "--budget", path(&budget_file), "--script", path(&script_file)];
    hongbao(&[&words[..], &["--out", path(&out)], more].concat()).expect(0);
    out
}

impl DevCluster {
    /// Builds a small event in the cluster's directory.
    pub fn build(&self, name: &str, more: &[&str]) -> PathBuf {
        small_build(Path::new(self.dir()), name, more)
    }

    /// Runs a command line in which `BUILD` stands for the build directory.
    pub fn types(&self, line: &str, build: &Path) -> Ran {
        self.run(&line.replace("BUILD", path(build)))
    }

    /// Begins the event of a build. The first slot has begun then, and openers have its keys. Each slot takes this many
    /// seconds.
    pub fn begin(&self, build: &Path, seconds: u64) {
        let activate = format!("activate --start-in 1 --slot {seconds} --yes");
        for line in ["keys", "push", &activate] {
            self.types(&format!("deploy {line} --build BUILD"), build).expect(0);
        }
        std::thread::sleep(Duration::from_secs(1));
    }

    /// Returns a session of a user.
    pub fn user(&self, user: u64) -> String {
        self.run(&format!("token issue --user {user}")).expect(0).out.trim().to_owned()
    }

    /// Calls a node's edge as a user; returns status and body of the answer.
    fn call(&self, node: &str, path: &str, token: &str, body: &Value) -> (u16, Value) {
        self.post((node, "edge"), path, token, &body.to_string())
    }

    pub fn shake(&self, node: &str, token: &str) -> Value {
        self.call(node, "/v1/shake", token, &json!({})).1
    }

    /// Shakes until a packet is won.
    pub fn ticket(&self, node: &str, token: &str) -> String {
        eventually("a packet is won", || self.shake(node, token)["ticket"].as_str().map(str::to_owned))
    }

    pub fn open(&self, node: &str, token: &str, ticket: &str) -> (u16, Value) {
        self.call(node, "/v1/open", token, &json!({ "ticket": ticket }))
    }
}
