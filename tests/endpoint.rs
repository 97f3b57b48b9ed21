//! Calls a node's port with curl or etcdctl.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use crate::{Ran, run};

/// Options of both, with a person's files.
const CERTIFICATES: [(&str, &str); 3] =
    [("--cacert", "ca.crt"), ("--cert", "person.crt"), ("--key", "person.key")];

#[derive(Clone, Debug)]
pub struct Endpoint {
    pub address: String,
    /// Folder with a person's certificates, if the port speaks TLS.
    pub tls: Option<PathBuf>,
}

impl Endpoint {
    pub fn url(&self) -> String {
        format!("{}://{}", if self.tls.is_some() { "https" } else { "http" }, self.address)
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        for (folder, (option, file)) in self.tls.iter().cycle().zip(CERTIFICATES) {
            command.arg(option).arg(folder.join(file));
        }
        command
    }

    pub fn etcdctl_command(&self, words: &[&str]) -> Command {
        let mut command = self.command("etcdctl");
        command.arg(format!("--endpoints={}", self.url())).args(words);
        command
    }

    pub fn etcdctl(&self, line: &str) -> Ran {
        run(&mut self.etcdctl_command(&line.split(' ').collect::<Vec<_>>()))
    }

    /// Returns a curl that prints head and body of the answer at a path.
    pub fn curl(&self, path: &str) -> Command {
        let mut curl = self.command("curl");
        curl.args(["--silent", "--show-error", "--include", "--noproxy", "*"]).arg(self.url() + path);
        curl
    }

    /// Sends an HTTP request like `GET /health`.
    pub fn ask(&self, request: &str, headers: &[&str], body: &str) -> Answer {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let mut curl = self.curl(path);
        curl.args(["--request", method, "--data", body, "--header", "content-type: application/json"]);
        for header in headers {
            curl.arg("--header").arg(header);
        }
        let answer = run(&mut curl).expect(0).out;
        let (head, body) =
            answer.split_once("\r\n\r\n").unwrap_or_else(|| panic!("not an answer:\n{answer}"));
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
        Answer { status, head: head.to_owned(), body: body.to_owned() }
    }
}

/// Answer to an HTTP request.
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub head: String,
    pub body: String,
}

impl Answer {
    /// Returns the status, and the body as JSON.
    pub fn json(&self) -> (u16, Value) {
        let json = serde_json::from_str(&self.body);
        (self.status, json.unwrap_or_else(|error| panic!("not JSON ({error}): {self:?}")))
    }
}
