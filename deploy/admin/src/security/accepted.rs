//! What a treasurer accepts when she credits or releases packets, and a second treasurer approves.
//!
//! Invariant: fields and the lines of version 0.3.0 convert into each other without loss, so a request has one
//! identity whichever version sends or receives it.

use serde::{Deserialize, Serialize, Serializer};
use ticket::money::Fen;

use crate::error::Result;
use crate::older;

/// The `accept` of a credit or a release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Wire")]
pub struct Accepted {
    pub findings: Vec<AcceptedFinding>,
    /// The most that is paid for packets which killed nodes could not journal.
    pub explained: Option<Fen>,
    form: Form,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AcceptedFinding {
    /// The kind's name, as in `--accept`.
    pub kind: String,
    /// Binds the approval to this many findings, so that it does not cover later ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}

/// The form in which a request is sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Form {
    #[default]
    Fields,
    Lines,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields)]
enum Wire {
    Lines(Vec<String>),
    Fields { findings: Vec<AcceptedFinding>, explained_fen: Option<Fen> },
}

impl Accepted {
    pub fn new(findings: Vec<AcceptedFinding>, explained: Option<Fen>) -> Accepted {
        Accepted { findings, explained, form: Form::Fields }
    }

    /// Returns the words that a deed's sentence has for this. They are part of the deed's identity.
    pub fn lines(&self) -> Vec<String> {
        let findings = self.findings.iter().map(AcceptedFinding::line);
        findings.chain(self.explained.map(older::explained_line)).collect()
    }

    /// Returns the same in the form that version 0.3.0 reads.
    pub(crate) fn into_lines(self) -> Accepted {
        Accepted { form: Form::Lines, ..self }
    }

    /// Sends a request with this. If an older node cannot read the fields, sends it again with lines.
    pub async fn send<T, F: Future<Output = Result<T>>>(self, request: impl Fn(Accepted) -> F) -> Result<T> {
        match request(self.clone()).await {
            Err(error) if error.is_unreadable_for_older_node() => request(self.into_lines()).await,
            answer => answer,
        }
    }
}

impl AcceptedFinding {
    /// Returns the kind with its count, as in `row 2`.
    pub fn line(&self) -> String {
        match self.count {
            Some(count) => format!("{} {count}", self.kind),
            None => self.kind.clone(),
        }
    }
}

impl From<Wire> for Accepted {
    fn from(wire: Wire) -> Accepted {
        let mut lines = match wire {
            Wire::Fields { findings, explained_fen } => return Accepted::new(findings, explained_fen),
            Wire::Lines(lines) => lines,
        };
        let explained = lines.last().and_then(|last| older::explained_sum(last));
        if explained.is_some() {
            lines.pop();
        }
        let findings = lines.iter().map(|line| older::finding(line));
        let findings = findings.map(|(kind, count)| AcceptedFinding { kind: kind.to_owned(), count });
        Accepted::new(findings.collect(), explained)
    }
}

impl Serialize for Accepted {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let wire = match self.form {
            Form::Fields => Wire::Fields { findings: self.findings.clone(), explained_fen: self.explained },
            Form::Lines => Wire::Lines(self.lines()),
        };
        wire.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn accepted() -> Accepted {
        let rows = AcceptedFinding { kind: "row".to_owned(), count: Some(2_000) };
        let incomplete = AcceptedFinding { kind: "incomplete".to_owned(), count: None };
        Accepted::new(vec![rows, incomplete], Some(Fen::new(123_456)))
    }

    fn check(sent: &Accepted, expected: Value) {
        assert_eq!(json!(sent), expected);
        assert_eq!(serde_json::from_value::<Accepted>(expected).expect("readable"), accepted());
    }

    #[test]
    fn findings_and_the_explained_sum_travel_as_fields() {
        let findings = json!([{ "kind": "row", "count": 2000 }, { "kind": "incomplete" }]);
        check(&accepted(), json!({ "findings": findings, "explained_fen": 123_456 }));
    }

    #[test]
    fn version_0_3_0_sends_and_gets_the_same_as_lines() {
        let explained = "up to 1,234.56 yuan that killed nodes could not journal";
        check(&Accepted { form: Form::Lines, ..accepted() }, json!(["row 2000", "incomplete", explained]));
    }

    #[test]
    fn a_second_explained_sum_counts_as_a_finding() {
        let line = older::explained_line(Fen::new(5));
        let read: Accepted = serde_json::from_value(json!([line, line])).expect("readable");
        assert_eq!(read.findings.len(), 1);
        assert_eq!(read.lines(), [line.clone(), line]);
    }
}
