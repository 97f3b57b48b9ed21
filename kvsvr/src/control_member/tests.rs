//! Tests that a stopped member restarts by itself with its data, whatever its readers do.

use replica::member::{read_long_with, read_with};
use replica::testing::lone_host;
use tokio::time::timeout;

use super::*;
use crate::machine::control;
use crate::testing::commands::{self, logged};
use crate::watch::Hub;

const GROUP: GroupId = GroupId(0);
/// Time within which everything here has happened, with much to spare.
const SOON: Duration = Duration::from_secs(30);

/// A host, and the group's only member, started again when it stops: at revision 2.
async fn kept_running() -> (Arc<Host>, Arc<ControlMember>) {
    let host = lone_host();
    let node = host.node();
    let address = "127.0.0.1:1".to_owned();
    let member = ControlMember::start(Arc::clone(&host), GROUP, vec![(node, address)], node).await;
    let member = member.expect("a member");
    tokio::spawn(Arc::clone(&member).run());
    put(&member, "before").await;
    (host, member)
}

/// Stops the member without a word to its owner, as a panic does. Returns once the owner has let it go.
async fn stop(host: &Host) {
    timeout(SOON, host.remove_group(GROUP)).await.expect("somebody holds it").expect("a sound log");
}

async fn put(member: &ControlMember, key: &'static str) {
    let command = logged(commands::put(key, ""));
    let taken = async {
        while member.propose(command.clone()).await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(SOON, taken).await.expect("it serves");
}

#[tokio::test]
async fn a_member_that_has_stopped_comes_back_with_what_it_held() {
    let (host, member) = kept_running().await;
    stop(&host).await;
    assert_eq!(member.restarts(), 0, "it was kept during the pause");
    put(&member, "after").await;
    assert_eq!(read_with(&*member, control::revision), Ok(3));
    assert_eq!(member.restarts(), 1);
}

#[tokio::test]
async fn a_watch_that_did_not_look_during_a_restart_misses_nothing() {
    let (host, member) = kept_running().await;
    let hub = Hub::new(member.clone());
    let slow = hub.subscribe(None).expect("it can be read");
    stop(&host).await;
    let failed = async {
        while slow.take().is_ok() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(SOON, failed).await.expect("the feed ends with the member");
    put(&member, "after").await;
    let _other = hub.subscribe(None).expect("it can be read again");
    assert_eq!(slow.take(), Ok((3, Some(3))), "there is a feed again");
}

#[tokio::test]
async fn a_long_read_does_not_hold_up_a_restart() {
    let (host, member) = kept_running().await;
    let (begin, begun) = tokio::sync::oneshot::channel();
    let (end, ended) = std::sync::mpsc::channel();
    let reader = Arc::clone(&member);
    let reading = tokio::task::spawn_blocking(move || {
        read_long_with(&*reader, |view| {
            begin.send(()).expect("the test waits for it");
            ended.recv().expect("the test ends it");
            control::revision(view)
        })
    });
    begun.await.expect("it reads");
    stop(&host).await;
    put(&member, "after").await;
    end.send(()).expect("it reads still");
    assert_eq!(reading.await.expect("no panic"), Ok(2));
}
