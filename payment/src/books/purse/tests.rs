//! Purses and their commands as bytes, and the shares of their packets.

use data_encoding::HEXLOWER;
use proptest::prelude::*;

use super::*;
use crate::books::KINDS;
use crate::books::purse::command::{Conclusion, PurseCommand};
use crate::books::purse::hold::Review;
use crate::books::purse::sums::GroupSums;
use crate::payout::mandate::SignedTerms;
use crate::payout::settings::Backend;
use crate::payout::testing::{finance_key, held_at, login, order_id, release, terms};

fn order(fen: u64, state: OrderState) -> Order {
    let concluded_ms = (state != OrderState::Open).then_some(UnixMs(2));
    Order { amount: Fen::new(fen), by_file: false, made_ms: UnixMs(1), state, concluded_ms }
}

fn sample() -> Purse {
    Purse {
        orders: vec![
            order(9, OrderState::Refused),
            order(120, OrderState::Paid),
            order(50, OrderState::Open),
        ],
        lapsed: Fen::new(20),
        note: Some(Note::new(NoteKind::Blocked, "why")),
        place: Some(3),
        ..Purse::new(release(7, &[100, 60, 40]))
    }
}

#[test]
fn the_bytes_of_a_purse_are_frozen() {
    let stored = "01abababababababababababababababab000137000300010000000002bc00000000006400010000000002bd\
        00000000003c00010000000002be000000000028ef9fd4f1e1b14e0a286d2eeb4fdffb6b0b939c24376259e6\
        34066a57ac4347ca41c68e21957ec4d2bba26a0a91ff9b19fe6abed37453f0085566270ff9ed030d00000000\
        0000001400010000000000000003020003776879000300000000000000090000000000000000010300000000\
        0000000200000000000000780000000000000000010200000000000000020000000000000032000000000000\
        000001010000000000000000";
    assert_eq!(HEXLOWER.encode(&sample().encode()), stored);
    let purse = Purse::decode(&HEXLOWER.decode(stored.as_bytes()).expect("hex")).expect("a purse");
    assert!(purse.release.is_signed_by(&finance_key().verifying_key()));
    assert_eq!(purse, sample());
}

#[test]
fn the_second_format_adds_to_the_bytes_of_the_first() {
    let corrected = Purse { corrected: [1].into(), ..sample() };
    let stored = [&[2][..], &sample().encode()[1..], &[0, 1, 0, 1, 0]].concat();
    assert_eq!(corrected.encode(), stored);
    assert_eq!(Purse::decode(&stored), Some(corrected));
    for (kind, note) in [
        (NoteKind::Waiting, "050003776879"),
        (NoteKind::Failing, "060003776879"),
        (NoteKind::Postponed, "070003776879"),
        (NoteKind::Expired, "080003776879"),
    ] {
        let noted = Purse { note: Some(Note::new(kind, "why")), ..sample() };
        let rest = HEXLOWER.encode(&sample().encode()[1..]).replace("020003776879", note);
        assert_eq!(HEXLOWER.encode(&noted.encode()), format!("02{rest}000000"));
        assert_eq!(Purse::decode(&noted.encode()), Some(noted));
    }
}

#[test]
fn the_bytes_that_a_hold_adds_are_frozen() {
    let hold = b"\0\0\0\0\0\0\0\x05\0\x03bot";
    let record = [&[1, 1][..], hold].concat();
    assert_eq!(held_at(5).encode(), record);
    assert_eq!(Review::decode(&record), Some(held_at(5)));

    let purse = Purse { hold: held_at(5).hold().cloned(), ..sample() };
    let stored = [&[3][..], &sample().encode()[1..], &[0, 0, 0], hold].concat();
    assert_eq!(purse.encode(), stored);
    assert_eq!(Purse::decode(&stored).as_ref(), Some(&purse));

    let sums = GroupSums { sums: purse.sums(), held: purse.held(), next_place: 4 };
    let fields = [200, 10, 50, 120, 20, 1, 1, 4, 1, 10].map(u64::to_be_bytes);
    assert_eq!(sums.encode(), [&[2][..], fields.as_flattened()].concat());
    assert_eq!(GroupSums::decode(&sums.encode()), Some(sums));
}

#[test]
fn the_bytes_of_sums_are_frozen() {
    let sums = GroupSums { sums: sample().sums(), held: Tally::default(), next_place: 4 };
    let fields = [200, 10, 50, 120, 20, 1, 1, 4].map(u64::to_be_bytes);
    assert_eq!(sums.encode(), [&[1][..], fields.as_flattened()].concat());
    assert_eq!(GroupSums::decode(&sums.encode()), Some(sums));
}

#[test]
fn the_bytes_of_commands_are_frozen() {
    let id = order_id(7, 2);
    let purse = id.purse;
    let at = UnixMs(5);
    let amount = Fen::new(6);
    let note = Some(Note::new(NoteKind::Confirm, "ab"));
    let paid = Conclusion::Paid(amount);
    let refused = Conclusion::Refused("ab".to_owned());
    for (command, kind, rest) in [
        (
            PurseCommand::Order { id, amount, by_file: true, at },
            "order",
            "00020000000000000006010000000000000005",
        ),
        (
            PurseCommand::Conclude { id, conclusion: paid, at },
            "conclude",
            "00020000000000000005010000000000000006",
        ),
        (
            PurseCommand::Conclude { id, conclusion: refused, at },
            "conclude",
            "000200000000000000050200026162",
        ),
        (PurseCommand::Note { purse, orders: 2, note }, "note", "00020100026162"),
        (PurseCommand::Request(id), "request", "0002"),
        (PurseCommand::Review { purse, review: held_at(5) }, "review", "0100000000000000050003626f74"),
        (PurseCommand::Review { purse, review: Review::Lifted(at) }, "review", "000000000000000005"),
        (PurseCommand::Reduce { id, amount }, "reduce", "00020000000000000006"),
        (
            PurseCommand::Correct {
                id,
                concluded_ms: UnixMs(4),
                conclusion: Conclusion::Paid(amount),
                at,
                keeps_history: false,
            },
            "correct",
            "000200000000000000040000000000000005010000000000000006",
        ),
        (PurseCommand::Lapse { purse, total: amount }, "lapse", "0000000000000006"),
    ] {
        let encoded = command.encode();
        assert!(KINDS.contains(&(encoded[0], kind)), "{command:?}");
        assert_eq!(HEXLOWER.encode(&encoded[1..]), HEXLOWER.encode(&purse.to_bytes()) + rest);
        assert_eq!(PurseCommand::decode(&encoded), Some(command));
        assert_eq!(PurseCommand::decode(&encoded[..encoded.len() - 1]), None);
    }
    let encoded = PurseCommand::Release(sample().release).encode();
    assert!(KINDS.contains(&(encoded[0], "release")));
    assert!(sample().encode()[1..].starts_with(&encoded[1..]));
}

#[test]
fn the_signature_of_terms_is_frozen_and_covers_the_deadline() {
    let signed = terms(Backend::Wallet).sign(&finance_key());
    let signature = "e56bcf83ba90a87f9ceab766e2ec00bd5c2b07b1af83606357e58140861322a5992cfae196f18a374376b67e\
        65a9cbe1f5899bb41add5ac08057f5cf59f43f0b";
    assert_eq!(signed.signature.to_string(), signature);
    let mut later: SignedTerms = signed.clone();
    later.terms.deadline_ms.0 += 1;
    assert_eq!([signed, later].map(|it| it.is_signed_by(&finance_key().verifying_key())), [true, false]);
}

#[test]
fn the_signature_covers_build_user_and_credits() {
    let own = release(7, &[100, 60]);
    let signature = own.signature;
    let key = finance_key().verifying_key();
    for altered in [
        Release { login: login(8), ..own.clone() },
        Release { build: BuildId([1; 16]), ..own.clone() },
        Release { signature, ..release(7, &[100, 61]) },
        Release { signature, ..release(7, &[100, 60, 1]) },
    ] {
        assert!(!altered.is_signed_by(&key), "{altered:?}");
    }
}

#[test]
fn bytes_that_break_an_invariant_are_no_purse() {
    let overspent = Purse { lapsed: Fen::new(31), ..sample() };
    let two_open = Purse { orders: vec![order(1, OrderState::Open); 2], ..sample() };
    let mut one_packet_twice = sample();
    one_packet_twice.release.credits.push(one_packet_twice.release.credits[0]);
    for purse in [overspent, two_open, one_packet_twice] {
        assert_eq!(Purse::decode(&purse.encode()), None, "{purse:?}");
    }
}

#[test]
fn the_oldest_packets_are_paid_first_and_the_newest_lapse_first() {
    let shares = sample().shares().into_iter();
    let shares: Vec<[u64; 4]> =
        shares.map(|(_, it)| [it.paid, it.sending, it.owed, it.lapsed].map(Fen::get)).collect();
    assert_eq!(shares, [[100, 0, 0, 0], [20, 40, 0, 0], [0, 10, 10, 20]]);
}

#[test]
fn images_of_a_purse_join_to_its_latest_state_in_any_order() {
    let with = |orders: &[Order]| Purse { orders: orders.to_vec(), ..Purse::new(release(7, &[100])) };
    let returned = Order { concluded_ms: Some(UnixMs(3)), ..order(60, OrderState::Refused) };
    let history = [
        with(&[]),
        with(&[order(100, OrderState::Open)]),
        with(&[order(60, OrderState::Open)]),
        with(&[order(60, OrderState::Paid)]),
        Purse { corrected: [0].into(), ..with(&[returned]) },
        Purse { corrected: [0].into(), lapsed: Fen::new(100), ..with(&[returned]) },
    ];
    for (age, earlier) in history.iter().enumerate() {
        for later in &history[age..] {
            assert_eq!(&earlier.joined(later), later);
            assert_eq!(&later.joined(earlier), later);
        }
    }
}

#[test]
fn a_note_is_bounded_and_has_no_control_characters() {
    assert_eq!(Note::new(NoteKind::Refused, "a\x1b[2Jb\n").text, "a [2Jb ");
    assert_eq!(Note::new(NoteKind::Refused, &"红".repeat(1_000)).text, "红".repeat(NOTE_BYTES_MAX / 3));
}

proptest! {
    #[test]
    fn a_damaged_purse_never_panics(place: prop::sample::Index, byte: u8) {
        let mut bytes = sample().encode().to_vec();
        let place = place.index(bytes.len());
        prop_assert_eq!(Purse::decode(&bytes[..place]), None);
        bytes[place] = byte;
        if let Some(purse) = Purse::decode(&bytes) {
            prop_assert!(purse.sums().is_balanced());
            prop_assert_eq!(purse.shares().len(), purse.release.credits.len());
        }
    }
}
