//! A replicated ballot: the smallest state machine that shows what `replica` requires of one.
//!
//! ```sh
//! cargo run -p tests --example ballot
//! ```
//!
//! The group is in this process's memory: three members, no Raft, no disk. A node of `hongbao` runs
//! its machines in the same way over both (`kvsvr/src/machine`, `queue/src/machine`), and a machine
//! cannot tell the difference.
//!
//! Not here: caches in memory, snapshots, members that lag.

use std::error::Error;

use bytes::Bytes;
use replica::engine::{EngineError, View};
use replica::error::ProposeError;
use replica::machine::{At, Machine, Txn};
use replica::member::Member;
use replica::testing::{Local, nodes};

/// The machine. All of its state is in the key space that it is handed:
///
/// | key | value |
/// |---|---|
/// | `voter/ann` | what ann chose |
/// | `votes/tea` | number of votes for tea, 8 bytes |
struct Ballot;

/// A decoded command.
struct Vote {
    voter: String,
    choice: String,
}

impl Machine for Ballot {
    type Command = Vote;

    /// Called at the start and after a snapshot, to fill what the machine keeps in memory: nothing
    /// here.
    fn restore(&mut self, _view: &dyn View) -> Result<(), EngineError> {
        Ok(())
    }

    /// Called before a command enters the log, and again when it is applied. What fails here is
    /// never replicated.
    fn decode(command: &Bytes) -> Result<Vote, String> {
        let text = String::from_utf8_lossy(command);
        match text.split_once(" for ") {
            Some((voter, choice)) => Ok(Vote { voter: voter.to_owned(), choice: choice.to_owned() }),
            None => Err(format!("{text:?} is no vote: write \"ann for tea\"")),
        }
    }

    /// Every member calls this for every entry, in the same order, and must come to the same state.
    /// So it may read the view and `at`, whose time is the entry's, but no clock, no file and no
    /// random number.
    fn carry_out(&mut self, txn: &mut Txn<'_>, _at: At, vote: Vote) -> Result<Bytes, EngineError> {
        let voter = format!("voter/{}", vote.voter);
        match txn.get(voter.as_bytes())? {
            // A client that got no answer asks again: the same vote is the same answer, and counts
            // once.
            Some(before) if before == vote.choice => {}
            // Refusals are replies. An error would stop the member, and with it every other one.
            Some(before) => {
                return Ok(Ballot::refusal(&format!("voted for {}", String::from_utf8_lossy(&before))));
            }
            None => {
                let votes = votes(txn, &vote.choice)? + 1;
                txn.put(voter, vote.choice.clone());
                txn.put(format!("votes/{}", vote.choice), votes.to_be_bytes().to_vec());
            }
        }
        Ok(format!("{} has {}", vote.choice, votes(txn, &vote.choice)?).into())
    }

    /// Turns a reason into a reply.
    fn refusal(reason: &str) -> Bytes {
        format!("refused: {reason}").into()
    }
}

/// Returns the number of votes for a choice. Works on a member's state and inside a transaction.
fn votes(view: &dyn View, choice: &str) -> Result<u64, EngineError> {
    let Some(stored) = view.get(format!("votes/{choice}").as_bytes())? else { return Ok(0) };
    let bytes = <[u8; 8]>::try_from(&stored[..]);
    Ok(u64::from_be_bytes(bytes.map_err(|_| EngineError::Corrupt("a count has 8 bytes".to_owned()))?))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let leader = Local::new(Ballot);
    let follower = leader.member(nodes()[1]);

    for command in ["ann for tea", "bob for tea", "cat for coffee", "ann for tea", "bob for coffee"] {
        let reply = leader.propose(command.into()).await?;
        println!("{command:<16} {}", String::from_utf8_lossy(&reply));
    }

    // What cannot be decoded is turned down before it is replicated, and only the leader proposes.
    let nonsense = leader.propose("tea!".into()).await;
    assert!(matches!(nonsense, Err(ProposeError::Invalid(_))), "{nonsense:?}");
    let elsewhere = follower.propose("dan for tea".into()).await;
    assert!(matches!(elsewhere, Err(ProposeError::NotLeader { hint: Some(_) })), "{elsewhere:?}");

    // After a barrier any member shows every write that was acknowledged before it.
    follower.read_barrier_anywhere().await?;
    let mut result = Ok(0);
    follower.read(&mut |view| result = votes(view, "tea"));
    assert_eq!(result?, 2, "two voters chose tea, and one of them said so twice");
    Ok(())
}
