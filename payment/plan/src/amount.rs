//! Splitting money into packets: four methods, each in one pass, each exact to the fen.
//!
//! ```text
//!   double-mean  each packet uniform around the mean of what is left, within the bounds
//!   lucky        uniform over all ways to split (exponential spacings; Bentley and Saxe 1980),
//!                cut at max, the rest spread again
//!   fixed        all the same
//!   tiers        given face values, given times
//! ```
//! A batch's money is first split over its files, with the same distribution. Each file then splits its part
//! independently.
//!
//! Invariant: amounts add up to the budget, and each lies within the batch's bounds.

use rand::Rng;
use world::rng::Stream;

use super::budget::{Batch, Split};
use super::sampling::{below, exponential, unit};

/// Sums of at most this many packets are drawn packet by packet, larger ones as a normal number.
const DRAWN_ONE_BY_ONE: u32 = 16;
const WEIGHT_STEPS: f64 = (1u64 << 24) as f64;
/// Keeps proposals from exceeding the total by rounding.
const A_LITTLE_LESS: f64 = 1.0 - 1.0 / (1u64 << 40) as f64;

#[derive(Default)]
pub(crate) struct SplitScratch {
    weights: Vec<u64>,
    parts: Vec<u64>,
}

/// Returns the money of one batch in each of its files: `counts[i]` packets get the i-th result.
pub(crate) fn sub_budgets(rng: &mut Stream, batch: &Batch, total_fen: u64, counts: &[u32]) -> Vec<u64> {
    let min = batch.min.get();
    let max = batch.max.get();
    let count: u64 = counts.iter().map(|count| u64::from(*count)).sum();
    assert!(min * count <= total_fen, "{count} packets of batch {} need more than {total_fen}", batch.id);
    assert!(total_fen <= max * count, "{count} packets of batch {} hold less than {total_fen}", batch.id);
    let cap = max - min;
    let excess = total_fen - min * count;
    let cap_of = |at: usize| cap * u64::from(counts[at]);
    let mut parts = Vec::new();
    match batch.split {
        Split::Fixed => {
            let face = total_fen / count.max(1);
            return counts.iter().map(|count| face * u64::from(*count)).collect();
        }
        Split::Lucky => {
            let weights: Vec<u64> = counts.iter().map(|n| weight_of(rng, *n, 1.0, exponential)).collect();
            spread(rng, excess, &weights, cap_of, &mut parts);
        }
        Split::DoubleMean => {
            let even = |rng: &mut Stream| 2.0 * unit(rng);
            let weights: Vec<u64> = counts.iter().map(|n| weight_of(rng, *n, 1.0 / 3.0, even)).collect();
            let mirrored = in_upper_half(excess, count, cap);
            let spent = if mirrored { cap * count - excess } else { excess };
            spread(rng, spent, &weights, cap_of, &mut parts);
            if mirrored {
                parts.iter_mut().enumerate().for_each(|(at, part)| *part = cap_of(at) - *part);
            }
        }
        Split::Tiers(_) => panic!("the faces of batch {} are drawn, not split", batch.id),
    }
    let parts: Vec<u64> = parts.iter().zip(counts).map(|(part, n)| part + min * u64::from(*n)).collect();
    let sum: u64 = parts.iter().sum();
    assert!(sum == total_fen, "batch {} splits into {sum} fen, not {total_fen}", batch.id);
    parts
}

fn in_upper_half(excess: u64, count: u64, cap: u64) -> bool {
    u128::from(excess) * 2 > u128::from(cap) * u128::from(count)
}

/// Returns the sum of `count` draws with mean 1 and this variance, in steps.
fn weight_of(rng: &mut Stream, count: u32, variance: f64, one: impl Fn(&mut Stream) -> f64) -> u64 {
    let sum = if count <= DRAWN_ONE_BY_ONE {
        (0..count).map(|_| one(rng)).sum()
    } else {
        // Twelve uniform numbers less six: nearly normal, and without a logarithm.
        let normal = (0..12).map(|_| unit(rng)).sum::<f64>() - 6.0;
        f64::from(count) + normal * (f64::from(count) * variance).sqrt()
    };
    assert!(sum.is_finite(), "a sum of {count} draws");
    (sum.max(0.0) * WEIGHT_STEPS / 256.0) as u64
}

/// Splits one batch's money in one file: appends `count` amounts that add up to `total_fen`.
/// `tiers[i]` is the number of packets of the batch's i-th tier in the file; empty for other splits.
pub(crate) fn amounts(
    rng: &mut Stream,
    batch: &Batch,
    (count, total_fen, tiers): (u32, u64, &[u32]),
    scratch: &mut SplitScratch,
    amounts: &mut Vec<u32>,
) {
    let before = amounts.len();
    let min = batch.min.get();
    let max = batch.max.get();
    match &batch.split {
        Split::DoubleMean => double_mean(rng, (min, max), count, total_fen, amounts),
        Split::Lucky => {
            let SplitScratch { weights, parts } = scratch;
            weights.clear();
            weights.extend((0..count).map(|_| (exponential(rng) * WEIGHT_STEPS) as u64));
            spread(rng, total_fen - min * u64::from(count), weights, |_| max - min, parts);
            amounts.extend(parts.iter().map(|part| narrow(min + part)));
        }
        Split::Fixed => amounts.extend((0..count).map(|_| narrow(total_fen / u64::from(count)))),
        Split::Tiers(faces) => {
            for (face, times) in faces.iter().zip(tiers) {
                amounts.extend((0..*times).map(|_| narrow(face.face.get())));
            }
        }
    }
    let made = &amounts[before..];
    let sum: u64 = made.iter().map(|amount| u64::from(*amount)).sum();
    assert!(made.len() == count as usize, "{} amounts of batch {}, not {count}", made.len(), batch.id);
    assert!(sum == total_fen, "batch {} splits into {sum} fen, not {total_fen}", batch.id);
    let bounds = narrow(min)..=narrow(max);
    assert!(made.iter().all(|amount| bounds.contains(amount)), "batch {} leaves its bounds", batch.id);
}

fn narrow(fen: u64) -> u32 {
    u32::try_from(fen).expect("amounts were checked to fit 24 bits")
}

fn double_mean(rng: &mut Stream, (min, max): (u64, u64), count: u32, total_fen: u64, amounts: &mut Vec<u32>) {
    let cap = max - min;
    let mut excess = total_fen - min * u64::from(count);
    for left in (1..=u64::from(count)).rev() {
        // In the upper half of the range the shortfall from max is split instead: the same law,
        // mirrored, so that the mean is kept where twice the mean would pass max.
        let mirrored = in_upper_half(excess, left, cap);
        let pot = if mirrored { cap * left - excess } else { excess };
        // A uniform number and a second one to round it: on average nothing is lost.
        let twice_the_mean = 2.0 * pot as f64 / left as f64;
        let proposed = unit(rng) * twice_the_mean + f64::from(rng.next_u32()) / 4_294_967_296.0;
        let most = cap.min(pot);
        let least = pot.saturating_sub(cap * (left - 1));
        let drawn = (proposed as u64).clamp(least, most);
        let packet = if mirrored { cap - drawn } else { drawn };
        excess -= packet;
        amounts.push(narrow(min + packet));
    }
    assert!(excess == 0, "{excess} fen are left");
}

/// Spreads `total` over `parts` by `weights`, to the fen. Part i gets at most `cap(i)`.
///
/// ```text
///   1  each place gets floor(total * weight / weights), at most its cap     floats propose
///   2  what is left goes once more by weight to places with room (twice)    floats propose
///   3  what is left then goes by room: floor(left * room / rooms)           integers
///   4  the last units go one by one to places with room, from a random start
/// ```
/// Every proposal is cut to the cap and to what is left, so floats cannot spoil the sum.
pub(crate) fn spread(
    rng: &mut Stream,
    total: u64,
    weights: &[u64],
    cap: impl Fn(usize) -> u64,
    parts: &mut Vec<u64>,
) {
    let room: u128 = (0..weights.len()).map(|at| u128::from(cap(at))).sum();
    assert!(room >= u128::from(total), "{total} does not fit into {room}");
    parts.clear();
    parts.resize(weights.len(), 0);
    let mut left = total;
    for _ in 0..3 {
        left = propose(left, weights, &cap, parts);
        if left < weights.len() as u64 {
            break;
        }
    }
    left = by_room(left, &cap, parts);
    one_by_one(rng, left, &cap, parts);
    let sum: u64 = parts.iter().sum();
    assert!(sum == total, "the parts add up to {sum}, not {total}");
}

/// One round by weight over the parts that have room; returns what is left.
fn propose(left: u64, weights: &[u64], cap: &impl Fn(usize) -> u64, parts: &mut [u64]) -> u64 {
    let with_room = weights.iter().zip(&*parts).enumerate().filter(|(at, (_, part))| **part < cap(*at));
    let weighed: u128 = with_room.map(|(_, (weight, _))| u128::from(*weight)).sum();
    if left == 0 || weighed == 0 {
        return left;
    }
    let scale = left as f64 / weighed as f64 * A_LITTLE_LESS;
    let mut after = left;
    for (at, (part, weight)) in parts.iter_mut().zip(weights).enumerate() {
        let given = ((*weight as f64 * scale) as u64).min(cap(at) - *part).min(after);
        *part += given;
        after -= given;
    }
    after
}

/// One round by room, if there is more left than one for each part; returns what is left.
fn by_room(left: u64, cap: &impl Fn(usize) -> u64, parts: &mut [u64]) -> u64 {
    let with_room = parts.iter().enumerate().filter(|(at, part)| **part < cap(*at)).count();
    if left <= with_room as u64 {
        return left;
    }
    let rooms: u128 = parts.iter().enumerate().map(|(at, part)| u128::from(cap(at) - part)).sum();
    assert!(rooms >= u128::from(left), "{left} left, room for {rooms}");
    let mut after = left;
    for (at, part) in parts.iter_mut().enumerate() {
        let share = u128::from(left) * u128::from(cap(at) - *part) / rooms;
        let given = u64::try_from(share).expect("a share of what is left is at most what is left");
        *part += given;
        after -= given;
    }
    after
}

fn one_by_one(rng: &mut Stream, left: u64, cap: &impl Fn(usize) -> u64, parts: &mut [u64]) {
    if left == 0 {
        return;
    }
    let count = u32::try_from(parts.len()).expect("parts are counted in 32 bits");
    let start = below(rng, count) as usize;
    let mut left = left;
    for at in (start..parts.len()).chain(0..start) {
        if left > 0 && parts[at] < cap(at) {
            parts[at] += 1;
            left -= 1;
        }
    }
    // Floors lose less than one unit for each part that has room, so one round was enough.
    assert!(left == 0, "{left} units found no room");
}
