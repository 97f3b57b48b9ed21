//! `hongbao token issue`: issues session tokens for trials and load tests. In production, the app's login
//! service issues them with its own key; see `docs/apps/login.md`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use admin::error::Result;
use clap::{Subcommand, value_parser};
use ticket::id::UserId;
use ticket::sessions::SESSION_MAX;
use ticket::sign::SigningKey;
use ticket::user::{self, User};
use world::Clock;
use world::clock::SystemClock;

use super::connection::Target;
use super::user_id::find_user;
use crate::cluster_dir::ClusterDir;
use crate::output::{Format, print};

const HOURS_MAX: u64 = SESSION_MAX.as_secs() / 3_600;

#[derive(Debug, Subcommand)]
pub(super) enum TokenCommand {
    /// Print a bearer token for a user
    Issue {
        #[command(flatten)]
        target: Target,
        /// Key that signs the token [default: secrets/session.key in the cluster directory]
        #[arg(long)]
        key: Option<PathBuf>,
        /// The user's id: a number or a name. A name needs a running cluster
        #[arg(long)]
        user: user::Login,
        /// Hours until it expires
        #[arg(long, default_value_t = 24, value_parser = value_parser!(u64).range(1..=HOURS_MAX))]
        hours: u64,
        /// Make the token valid for this event only [default: any event]
        #[arg(long)]
        event: Option<String>,
    },
}

pub(super) async fn run(command: TokenCommand, format: Format) -> Result<()> {
    let TokenCommand::Issue { target, key, user, hours, event } = command;
    let key = target.signing_key(key, ClusterDir::session_key_file)?;
    let cluster = target.cluster()?.name;
    let audience = event.map_or(cluster.clone(), |event| format!("{cluster}/{event}"));
    let user = match user {
        user::Login::Number(id) => User::from(id),
        name => find_user(&target.connect()?, name).await?,
    };
    let token = Login { key, audience }.token_of(user, hours);
    let issued = serde_json::json!({ "user": user.id, "user_id": user.login(), "token": token });
    print(format, &issued, |_| token.clone())
}

/// A stand-in for a login service, for trials and load tests.
pub struct Login {
    key: SigningKey,
    audience: String,
}

impl Login {
    /// Takes the key of the dev cluster in `dir`.
    pub fn of_dev(dir: &Path) -> Result<Login> {
        let target = Target { dir: Some(dir.to_owned()), cluster: None };
        let key = target.signing_key(None, ClusterDir::session_key_file)?;
        Ok(Login { key, audience: target.cluster()?.name })
    }

    /// Issues a token that expires after `hours`.
    pub fn token(&self, user: u64, hours: u64) -> String {
        self.token_of(UserId(user).into(), hours)
    }

    pub(crate) fn token_of(&self, user: User, hours: u64) -> String {
        let now = SystemClock::new().now();
        let expires = now.plus(Duration::from_secs(hours * 3_600));
        ticket::token::issue(&self.key, &self.audience, user, now..expires)
    }
}
