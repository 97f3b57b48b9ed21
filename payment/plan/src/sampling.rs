//! Sampling from a random stream with results that are fixed for ever.
//!
//! Invariant: the result is a function of the stream's words alone, or an audit could not repeat a
//! build. So nothing here uses a library's distributions (they may change between versions) or the
//! platform's logarithm (it differs in the last bit): only integers and what IEEE 754 fixes exactly.
//!
//! Urns are sampled by inversion from the mode of the hypergeometric distribution. Splitting in proportion
//! would be cheaper, but would send a sponsor's few packets always to the same files.

use rand::Rng;
use world::rng::Stream;

use super::limits::PACKETS_MAX;

/// 2 to the power of -53: the distance between the values of [`unit`].
const UNIT_STEP: f64 = 1.0 / 9_007_199_254_740_992.0;

/// Draws a whole number below `bound` (Lemire 2019, "Fast random integer generation in an interval").
#[inline]
pub(crate) fn below(rng: &mut Stream, bound: u32) -> u32 {
    assert!(bound > 0, "nothing lies below 0");
    let mut wide = u64::from(rng.next_u32()) * u64::from(bound);
    if (wide as u32) < bound {
        // The low halves below this threshold would make some results likelier than others.
        let threshold = bound.wrapping_neg() % bound;
        while (wide as u32) < threshold {
            wide = u64::from(rng.next_u32()) * u64::from(bound);
        }
    }
    (wide >> 32) as u32
}

/// Draws a number from 0 up to but not including 1, in steps of 2^-53.
#[inline]
pub(crate) fn unit(rng: &mut Stream) -> f64 {
    (rng.next_u64() >> 11) as f64 * UNIT_STEP
}

/// Draws from the exponential distribution with mean 1; never negative, never infinite.
#[inline]
pub(crate) fn exponential(rng: &mut Stream) -> f64 {
    -ln(1.0 - unit(rng))
}

/// Returns the natural logarithm of a positive normal number, to about 12 digits.
#[inline]
fn ln(x: f64) -> f64 {
    assert!(x > 0.0, "the logarithm of {x}");
    let bits = x.to_bits();
    let mut exponent = ((bits >> 52) as i64 - 1023) as f64;
    let mut mantissa = f64::from_bits((bits & 0x000f_ffff_ffff_ffff) | 0x3ff0_0000_0000_0000);
    if mantissa > std::f64::consts::SQRT_2 {
        mantissa *= 0.5;
        exponent += 1.0;
    }
    // ln m = 2 artanh((m - 1) / (m + 1)); here |s| <= 0.1716, so s^15 is below 1e-11.
    let s = (mantissa - 1.0) / (mantissa + 1.0);
    let q = s * s;
    let series = 1.0
        + q * (1.0 / 3.0 + q * (1.0 / 5.0 + q * (1.0 / 7.0 + q * (1.0 / 9.0 + q * (1.0 / 11.0 + q / 13.0)))));
    2.0 * s * series + exponent * std::f64::consts::LN_2
}

/// Puts `items` into a random order (Fisher and Yates, as Durstenfeld 1964 wrote it).
pub(crate) fn shuffle(rng: &mut Stream, items: &mut [u32]) {
    let count = u32::try_from(items.len()).expect("a file's records are counted in 32 bits");
    for last in (1..count).rev() {
        let chosen = below(rng, last + 1);
        items.swap(last as usize, chosen as usize);
    }
}

/// A weight this far below that of the mode no longer counts.
const NEGLIGIBLE: f64 = 1.0 / (1u64 << 60) as f64;

#[derive(Clone, Copy)]
struct Urn {
    population: u64,
    successes: u64,
    draws: u64,
}

impl Urn {
    fn least(self) -> u64 {
        (self.draws + self.successes).saturating_sub(self.population)
    }

    fn most(self) -> u64 {
        self.draws.min(self.successes)
    }

    fn mode(self) -> u64 {
        let product = u128::from(self.draws + 1) * u128::from(self.successes + 1);
        let mode = product / u128::from(self.population + 2);
        let mode = u64::try_from(mode).expect("the mode is at most the number of draws");
        mode.clamp(self.least(), self.most())
    }

    /// w(k+1) / w(k), where w is the weight of k successes; zero at the end of the support.
    fn up(self, k: u64) -> f64 {
        let failures_after = self.population + k + 1 - self.successes - self.draws;
        ((self.successes - k) as f64 * (self.draws - k) as f64) / ((k + 1) as f64 * failures_after as f64)
    }

    /// w(k-1) / w(k); zero at the start of the support.
    fn down(self, k: u64) -> f64 {
        let failures = self.population + k - self.successes - self.draws;
        (k as f64 * failures as f64) / ((self.successes - k + 1) as f64 * (self.draws - k + 1) as f64)
    }

    /// Visits the support from the mode outward with each weight (the mode's is 1), until nothing
    /// that counts is left or `visit` says to stop.
    fn walk(self, mut visit: impl FnMut(u64, f64) -> bool) {
        let mut high = self.mode();
        let mut high_weight = 1.0;
        let mut low = high;
        let mut low_weight = 1.0;
        let mut more = visit(high, 1.0);
        while more {
            high_weight *= self.up(high);
            low_weight *= self.down(low);
            more = high_weight >= NEGLIGIBLE || low_weight >= NEGLIGIBLE;
            if more && high_weight > 0.0 {
                high += 1;
                more = visit(high, high_weight);
            }
            if more && low_weight > 0.0 {
                low -= 1;
                more = visit(low, low_weight);
            }
        }
    }
}

/// Samples the number of successes among `draws` from an urn: sums the weights until they no longer count,
/// then searches the drawn point in the same order. Exact but for float rounding, below 1e-8 at the limit.
pub(crate) fn sample(rng: &mut Stream, population: u64, successes: u64, draws: u64) -> u64 {
    assert!(population <= PACKETS_MAX, "an urn of {population} balls");
    assert!(successes <= population, "{successes} or {draws} of {population}");
    assert!(draws <= population, "{successes} or {draws} of {population}");
    let urn = Urn { population, successes, draws };
    let least = urn.least();
    let most = urn.most();
    if least == most {
        return least;
    }
    let mut sum = 0.0;
    urn.walk(|_, weight| {
        sum += weight;
        true
    });
    let mut left = unit(rng) * sum;
    let mut drawn = urn.mode();
    urn.walk(|k, weight| {
        drawn = k;
        left -= weight;
        left >= 0.0
    });
    assert!((least..=most).contains(&drawn), "{drawn} of {least}..={most}");
    drawn
}

/// Draws from an urn with `counts[i]` balls of colour i; the number of each colour goes to `drawn`.
pub(crate) fn sample_many(rng: &mut Stream, counts: &[u64], draws: u64, drawn: &mut Vec<u64>) {
    let mut population: u64 = counts.iter().sum();
    let mut left = draws;
    assert!(draws <= population, "{draws} draws from {population} balls");
    drawn.clear();
    for count in counts {
        let taken = sample(rng, population, *count, left);
        drawn.push(taken);
        population -= count;
        left -= taken;
    }
    assert!(left == 0, "{left} of {draws} balls were not drawn");
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use world::rng::Seed;

    #[test]
    fn the_logarithm_is_right_to_ten_digits() {
        for x in [1.0, 0.5, 1.0 - UNIT_STEP, UNIT_STEP, 0.707, 0.708, 0.1, 1e-9] {
            let ours = ln(x);
            let theirs = f64::ln(x);
            assert!((ours - theirs).abs() <= 1e-10 * theirs.abs().max(1e-6), "ln {x}: {ours}, not {theirs}");
        }
    }

    #[test]
    fn bounded_draws_are_uniform() {
        let mut rng = Seed::from_number(1).stream(0);
        let mut seen = [0u64; 7];
        for _ in 0..70_000 {
            seen[below(&mut rng, 7) as usize] += 1;
        }
        let chi_square: f64 = seen.iter().map(|n| (*n as f64 - 10_000.0).powi(2) / 10_000.0).sum();
        assert!(chi_square < 22.46, "6 degrees of freedom, 0.1 %: {chi_square}");
        // Without rejection every third result below 3 * 2^30 would come twice as often.
        let mut rng = Seed::from_number(1).stream(1);
        let thirds = (0..30_000).filter(|_| below(&mut rng, 3 << 30).is_multiple_of(3)).count();
        assert!((9_600..10_400).contains(&thirds), "{thirds} of 30000");
    }

    #[test]
    fn every_order_of_four_is_equally_likely() {
        let mut rng = Seed::from_number(2).stream(0);
        let mut seen = std::collections::BTreeMap::new();
        for _ in 0..24_000 {
            let mut items = [0, 1, 2, 3];
            shuffle(&mut rng, &mut items);
            *seen.entry(items).or_insert(0u64) += 1;
        }
        assert_eq!(seen.len(), 24);
        let chi_square: f64 = seen.values().map(|n| (*n as f64 - 1000.0).powi(2) / 1000.0).sum();
        assert!(chi_square < 49.73, "23 degrees of freedom, 0.1 %: {chi_square}");
    }

    #[test]
    fn draws_are_the_same_for_ever() {
        let mut rng = Seed::from_number(3).stream(4);
        let drawn = (below(&mut rng, 1000), unit(&mut rng).to_bits(), exponential(&mut rng).to_bits());
        let golden = (27, 4603878545580628243, 4604111727505736949);
        assert_eq!(drawn, golden, "a change here makes every audit of an old build fail");
    }

    fn by_hand(rng: &mut Stream, population: u32, successes: u32, draws: usize) -> u64 {
        let mut balls: Vec<u32> = (0..population).collect();
        shuffle(rng, &mut balls);
        balls[..draws].iter().filter(|ball| **ball < successes).count() as u64
    }

    fn check([population, successes, draws]: [u32; 3]) {
        let mut rng = Seed::from_number(11).stream(u64::from(population));
        let cells = draws.min(successes) as usize + 1;
        let mut ours = vec![0f64; cells];
        let mut theirs = vec![0f64; cells];
        for _ in 0..20_000 {
            ours[sample(&mut rng, population.into(), successes.into(), draws.into()) as usize] += 1.0;
            theirs[by_hand(&mut rng, population, successes, draws as usize) as usize] += 1.0;
        }
        let mut chi_square = 0.0;
        let mut degrees = -1.0;
        let mut a = 0.0;
        let mut b = 0.0;
        for (our, their) in ours.iter().zip(&theirs) {
            a += our;
            b += their;
            if a + b >= 20.0 {
                chi_square += (a - b) * (a - b) / (a + b);
                degrees += 1.0;
                a = 0.0;
                b = 0.0;
            }
        }
        // Wilson and Hilferty's approximation of the 0.01 % point.
        let spread: f64 = 2.0 / (9.0 * f64::max(degrees, 1.0));
        let limit = f64::max(degrees, 1.0) * (1.0 - spread + 3.72 * spread.sqrt()).powi(3);
        assert!(chi_square < limit, "{population} {successes} {draws}: {chi_square} of {limit}");
    }

    #[test]
    fn small_urns_agree_with_drawing_by_hand() {
        let urns = [[2, 1, 1], [10, 3, 5], [10, 9, 9], [50, 25, 10], [60, 2, 30], [200, 150, 90]];
        urns.into_iter().for_each(check);
    }

    fn check_moments(population: u64, trials: u32, tolerance: f64) {
        let successes = population / 3;
        let draws = population / 2;
        let mut rng = Seed::from_number(12).stream(population);
        let drawn: Vec<f64> =
            (0..trials).map(|_| sample(&mut rng, population, successes, draws) as f64).collect();
        let mean = drawn.iter().sum::<f64>() / f64::from(trials);
        let variance = drawn.iter().map(|k| (k - mean).powi(2)).sum::<f64>() / f64::from(trials);
        let n = population as f64;
        let k = successes as f64;
        let d = draws as f64;
        let true_mean = d * k / n;
        let true_variance = d * (k / n) * (1.0 - k / n) * (n - d) / (n - 1.0);
        let error = (true_variance / f64::from(trials)).sqrt();
        assert!((mean - true_mean).abs() < 5.0 * error, "{population}: mean {mean}, not {true_mean}");
        let off = (variance / true_variance - 1.0).abs();
        assert!(off < tolerance, "{population}: {variance}, not {true_variance}");
    }

    #[test]
    fn large_urns_have_the_right_mean_and_variance() {
        check_moments(1 << 20, 2000, 0.16);
        check_moments(1 << 34, 60, 0.9);
    }

    proptest! {
        #[test]
        fn a_sample_takes_what_is_there_and_no_more(
            counts in proptest::collection::vec(0u64..5000, 1..20), part in 0.0f64..=1.0, seed: u64,
        ) {
            let population: u64 = counts.iter().sum();
            let draws = (population as f64 * part) as u64;
            let mut rng = Seed::from_number(seed).stream(0);
            let mut drawn = Vec::new();
            sample_many(&mut rng, &counts, draws, &mut drawn);
            prop_assert_eq!(drawn.iter().sum::<u64>(), draws);
            prop_assert!(drawn.iter().zip(&counts).all(|(taken, count)| taken <= count));
        }
    }
}
