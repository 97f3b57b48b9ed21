//! `hongbao session keys list|add|retire` and `session revoke`: which users' sessions count.
//!
//! Invariant: a change is in force at all nodes within a second, without a restart. Other users notice nothing.

use std::path::PathBuf;

use admin::api::{SessionsReport, SessionsRequest};
use admin::connection::Connected;
use admin::error::{Context, ErrorKind, OpError, Result};
use admin::http::json_body;
use clap::{Args, Subcommand};
use http::Method;
use ticket::countersign::without_countersignature;
use ticket::id::UserId;
use ticket::sessions::SessionKey;
use ticket::sign::VerifyingKey;
use ticket::token::token_tag;
use world::disk::RealDisk;

use super::connection::{Target, Why};
use crate::output::{Format, confirm, print, table};

// It holds users' tokens.
world::hidden!(SessionCommand);

#[derive(Subcommand)]
pub(super) enum SessionCommand {
    /// Keys that vouch for sessions
    #[command(subcommand)]
    Keys(KeysCommand),
    /// Log users out everywhere. They can log in again after ten seconds
    Revoke {
        /// Numbers of users, all of whose sessions end
        #[arg(value_name = "USER", required_unless_present = "tokens")]
        users: Vec<u64>,
        /// A single token that ends, or the `jti` of a JSON Web Token; may be repeated
        #[arg(long = "token", value_name = "TOKEN-ID")]
        tokens: Vec<String>,
        #[command(flatten)]
        operation: Operation,
    },
}

#[derive(Debug, Subcommand)]
pub(super) enum KeysCommand {
    /// Show the keys, and how many sessions were revoked
    List(Target),
    /// Let a key vouch for sessions, beside those that do. Its holder can act as any user
    Add {
        /// Name of the key: the `kid` of JSON Web Tokens
        id: String,
        /// File with its public half, in PEM or as this program writes it
        file: PathBuf,
        /// Issuer of JSON Web Tokens (`iss`). Without one the key signs tokens like those of `hongbao token issue`
        #[arg(long)]
        issuer: Option<String>,
        #[command(flatten)]
        operation: Operation,
    },
    /// Take a key out of use: users who logged in with it have to log in again
    Retire {
        /// Name of the key
        id: String,
        #[command(flatten)]
        operation: Operation,
    },
}

#[derive(Debug, Args)]
pub(super) struct Operation {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    why: Why,
    /// Do not ask
    #[arg(long)]
    yes: bool,
}

impl Operation {
    fn connect(&self) -> Result<Connected> {
        Ok(self.why.give(self.target.connect()?))
    }
}

/// Exit code 3 when there is no such key, 4 when its name or the key itself is taken, 7 when it is the last one.
pub(super) async fn run(command: SessionCommand, format: Format) -> Result<()> {
    match command {
        SessionCommand::Keys(KeysCommand::List(target)) => {
            let connected = target.connect()?;
            show(&connected, &current(&connected).await?, format)
        }
        SessionCommand::Keys(KeysCommand::Add { id, file, issuer, operation }) => {
            let key = VerifyingKey::load(&RealDisk, &file).context(ErrorKind::Invalid, "reading the key")?;
            let connected = operation.connect()?;
            let SessionsReport { revision, .. } = current(&connected).await?;
            let question = format!("the holder of the private half of {id} will be able to act as any user");
            let request = SessionsRequest::Add { id, key: SessionKey { key, issuer }, revision };
            change(&connected, operation.yes, (&question, "add"), &request, format).await
        }
        SessionCommand::Keys(KeysCommand::Retire { id, operation }) => {
            let connected = operation.connect()?;
            let keys = current(&connected).await?.record.keys;
            ErrorKind::NotFound.unless(keys.contains_key(&id), || {
                let known: Vec<&str> = keys.keys().map(String::as_str).collect();
                format!("there is no session key {id}; there are {}", known.join(", "))
            })?;
            let question = format!("users who logged in with {id} will have to log in again");
            change(&connected, operation.yes, (&question, "retire"), &SessionsRequest::Retire { id }, format)
                .await
        }
        SessionCommand::Revoke { users, tokens, operation } => {
            let question = format!("{} users and {} tokens will be logged out", users.len(), tokens.len());
            let tokens = tokens.iter().map(|token| token_tag(without_countersignature(token))).collect();
            let request = SessionsRequest::Revoke { users: users.into_iter().map(UserId).collect(), tokens };
            change(&operation.connect()?, operation.yes, (&question, "revoke"), &request, format).await
        }
    }
}

async fn current(connected: &Connected) -> Result<SessionsReport> {
    connected.get("/v1/sessions").await
}

async fn change(
    connected: &Connected,
    is_confirmed: bool,
    (question, verb): (&str, &str),
    request: &SessionsRequest,
    format: Format,
) -> Result<()> {
    if !is_confirmed {
        eprintln!("{question}");
        confirm(&format!("word {verb}"), verb)?;
    }
    let answer = connected.call_any(|_| false, Method::POST, "/v1/sessions", json_body(request)?).await;
    let report: SessionsReport = answer
        .map_err(|error: OpError| error.if_unknown("look at `hongbao session keys list`, and repeat"))?;
    show(connected, &report, format)
}

fn show(connected: &Connected, report: &SessionsReport, format: Format) -> Result<()> {
    print(format, report, |SessionsReport { record, .. }| {
        let rows = record.keys.iter().map(|(id, known)| {
            let signs = known.issuer.as_ref().map(|issuer| format!("JSON Web Tokens of {issuer}"));
            [id.clone(), signs.unwrap_or_else(|| "our own tokens".to_owned()), known.key.to_string()]
        });
        let rows = table(&["key", "signs", "public half"], rows);
        let (name, users, tokens) = (&connected.cluster.name, record.users.len(), record.tokens.len());
        format!("{rows}\naudience {name}; revoked: {users} users, {tokens} tokens")
    })
}
