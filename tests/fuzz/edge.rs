//! The edge port: requests over HTTP and long links, and the histories, tickets and countersignatures in them.

#![no_main]

use std::sync::LazyLock;

use access::edge::plain_length;
use access::ticket_history::HistorySealer;
use access_client::link::{pb, take_message};
use access_client::wire::{OpenRequest, ShakeRequest, ticket_of};
use libfuzzer_sys::fuzz_target;
use ticket::countersign::Countersigner;
use ticket::id::{BuildId, UserId};
use ticket::keys::SealMaster;
use ticket::opening::Opening;
use ticket::seal::Unsealer;
use world::net::Taken;

const USER: UserId = UserId(1);
const BUILD: BuildId = BuildId([1; 16]);

static HISTORIES: LazyLock<HistorySealer> = LazyLock::new(|| HistorySealer::new(&[1; 32], "spring", BUILD));
static TICKETS: LazyLock<Unsealer> =
    LazyLock::new(|| Unsealer::new(SealMaster::from_bytes([1; 32]), "spring", BUILD));
static COUNTERSIGNED: LazyLock<Countersigner> = LazyLock::new(|| Countersigner::new(&[1; 32], "gala"));

fuzz_target!(|body: &[u8]| {
    // Whatever comes of it, nothing ends the process.
    let _ = HISTORIES.open(USER, &String::from_utf8_lossy(body));
    let _ = TICKETS.open(USER, body);
    let _ = COUNTERSIGNED.read(body);
    let _ = serde_json::from_slice::<ShakeRequest>(body);
    let _ = serde_json::from_slice::<OpenRequest>(body).map(|request| ticket_of(&request.ticket));
    if let Ok(length) = plain_length(body) {
        // Where a request ends depends neither on what follows it nor on the pieces in which it arrives.
        assert_eq!(plain_length(&body[..length]).ok(), Some(length));
        for cut in [length / 2, length - 1] {
            assert!(matches!(plain_length(&body[..cut]), Err(Taken::Incomplete(_))), "{cut} of {length}");
        }
    }
    let mut rest = body;
    while let Ok(Some(pb::Request { .. })) = take_message(&mut rest) {}
    if let Ok(opening) = Opening::decode(body) {
        assert_eq!(opening.encode(), body, "it was not written so");
    }
});
