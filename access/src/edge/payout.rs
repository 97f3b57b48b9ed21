//! Serves `GET` and `POST /v1/payout`, by which users see their money and withdraw it.
//!
//! Invariant: these calls take turns and permits like lists, so they hold up no shake and no open.
//!
//! Not here: what a withdrawal changes, which the opener decides.

use super::*;
use crate::opener::{Payout, PayoutFailure};

const NO_PAYOUT: Refusal =
    later("unavailable", "Your money cannot be shown just now: try again in a moment.");
/// No answer in time. Repeating is safe: a withdrawal names no amount.
const WITHDRAWAL_UNKNOWN: Refusal = later(UNKNOWN, "The withdrawal was not confirmed in time: repeat it.");

/// The body of a withdrawal. It has no fields, because nothing that an app says about money counts.
#[derive(Deserialize)]
struct WithdrawRequest {}

impl From<PayoutFailure> for Refusal {
    fn from(failure: PayoutFailure) -> Refusal {
        match failure {
            PayoutFailure::Unavailable => NO_PAYOUT,
            PayoutFailure::Unknown => WITHDRAWAL_UNKNOWN,
        }
    }
}

impl Edge {
    async fn payout(&self, user: User) -> Result<Payout, Refusal> {
        let opener = Arc::clone(&self.opener);
        let reading = async move { Ok(opener.payout(&user).await?) };
        self.in_turn(user.id, Cost::Look, reading).await.unwrap_or(Err(NO_PAYOUT))
    }

    async fn withdraw(&self, user: User, body: Body) -> Result<Payout, Refusal> {
        let body = read_body(body)?;
        if !body.is_empty() {
            parse::<WithdrawRequest>(&body)?;
        }
        let opener = Arc::clone(&self.opener);
        let withdrawing = async move { Ok(opener.withdraw(&user).await?) };
        self.in_turn(user.id, Cost::List, withdrawing).await.unwrap_or(Err(WITHDRAWAL_UNKNOWN))
    }

    /// Runs a call that reads the books, after the user's earlier ones and with a permit. Returns
    /// `None` if it did not end in time.
    pub(super) async fn in_turn<T: Send + 'static>(
        &self,
        user: UserId,
        cost: Cost,
        call: impl Future<Output = Result<T, Refusal>> + Send + 'static,
    ) -> Option<Result<T, Refusal>> {
        let calling = async {
            let _turn = self.reads.turn(user).await;
            let _permit = self.reads.admit(cost, self.clock.uptime()).ok_or(OVERLOADED)?;
            at_home(call).await
        };
        tokio::time::timeout(self.config.open_timeout, calling).await.ok()
    }
}

pub(super) async fn show(State(edge): State<Arc<Edge>>, Caller { user, renewed, .. }: Caller) -> Reply {
    answer(renewed, edge.payout(user).await)
}

pub(super) async fn withdraw(
    State(edge): State<Arc<Edge>>,
    Caller { user, renewed, .. }: Caller,
    body: Body,
) -> Reply {
    answer(renewed, edge.withdraw(user, body).await)
}
