//! Key distributions, and the formatting of keys.

use std::fmt;
use std::str::FromStr;

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus;
use rand_distr::{Distribution as _, Zipf};

/// The distribution of keys.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum KeyDistribution {
    /// All equally often.
    Uniform,
    /// The k-th most popular key in proportion to `k^-exponent`.
    Zipf(f64),
    /// YCSB's `zipfian`: ranks among ten billion items, hashed onto the keys.
    Scrambled,
    /// YCSB's `latest`: the higher a key's number, the more popular.
    Latest,
    /// In order, wrapping around.
    Sequence,
}

impl FromStr for KeyDistribution {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!(
                "{text:?} is not a distribution: use uniform, zipf:0.99, scrambled, latest or seq"
            )
        };
        match text {
            "uniform" => Ok(Self::Uniform),
            "scrambled" => Ok(Self::Scrambled),
            "latest" => Ok(Self::Latest),
            "seq" => Ok(Self::Sequence),
            _ => {
                let exponent = text.strip_prefix("zipf:").ok_or_else(wrong)?;
                let exponent: f64 = exponent.parse().map_err(|_| wrong())?;
                let fits = (ZIPF_EXPONENT_MIN..=ZIPF_EXPONENT_MAX).contains(&exponent);
                if fits { Ok(Self::Zipf(exponent)) } else { Err(wrong()) }
            }
        }
    }
}

impl fmt::Display for KeyDistribution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Uniform => f.write_str("uniform"),
            Self::Zipf(exponent) => write!(f, "zipf:{exponent}"),
            Self::Scrambled => f.write_str("scrambled"),
            Self::Latest => f.write_str("latest"),
            Self::Sequence => f.write_str("seq"),
        }
    }
}

const ZIPF_EXPONENT_MIN: f64 = 0.01;
const ZIPF_EXPONENT_MAX: f64 = 10.0;
const YCSB_EXPONENT: f64 = 0.99;
const YCSB_SCRAMBLED_ITEMS: u64 = 10_000_000_000;
/// The digits of a key without `--key-size`, as in `redis-benchmark`.
pub(crate) const KEY_DIGITS_DEFAULT: usize = 12;

/// Picks key numbers, from 0 to the number of keys minus 1.
#[derive(Debug)]
pub(crate) enum KeyPicker {
    Uniform {
        keys: u64,
    },
    /// Draws a popularity rank, and maps it to a key by multiplying by `scatter_factor`.
    Zipf {
        ranks: Zipf<f64>,
        keys: u64,
        scatter_factor: u64,
    },
    Scrambled {
        ranks: Zipf<f64>,
        keys: u64,
    },
    Latest {
        ranks: Zipf<f64>,
        keys: u64,
    },
    /// Takes every `step`-th key in order, wrapping around; `step` is the number of workers.
    Sequence {
        next: u64,
        step: u64,
        keys: u64,
    },
}

impl KeyPicker {
    /// The picker of `worker` out of `workers`. In a sequential run, the workers partition the
    /// keys.
    pub(crate) fn new(dist: KeyDistribution, keys: u64, worker: u64, workers: u64) -> Self {
        let sequence = Self::Sequence { next: worker % keys, step: workers, keys };
        match dist {
            KeyDistribution::Uniform => Self::Uniform { keys },
            KeyDistribution::Sequence => sequence,
            KeyDistribution::Scrambled => {
                Self::Scrambled { ranks: ycsb_ranks(YCSB_SCRAMBLED_ITEMS), keys }
            }
            KeyDistribution::Latest => Self::Latest { ranks: ycsb_ranks(keys), keys },
            KeyDistribution::Zipf(exponent) => match Zipf::new(keys as f64, exponent) {
                Ok(ranks) => {
                    Self::Zipf { ranks, keys, scatter_factor: key_permutation_multiplier(keys) }
                }
                // Only for zero keys or a negative exponent, which the command line rejects.
                Err(_) => Self::Uniform { keys },
            },
        }
    }

    /// Tells `latest` that there are now `count` keys. Other distributions keep their keys.
    pub(crate) fn follow_inserts(&mut self, count: u64) {
        if matches!(self, Self::Latest { keys, .. } if *keys != count) {
            *self = Self::Latest { ranks: ycsb_ranks(count), keys: count };
        }
    }

    #[inline]
    pub(crate) fn pick_key_number(&mut self, random: &mut Xoshiro256PlusPlus) -> u64 {
        match self {
            Self::Uniform { keys } => random.random_range(0..*keys),
            Self::Zipf { ranks, keys, scatter_factor } => {
                // Scatter the popular keys, as in real workloads, instead of putting them first.
                let rank = (ranks.sample(random) as u64 - 1).min(*keys - 1);
                (u128::from(rank) * u128::from(*scatter_factor) % u128::from(*keys)) as u64
            }
            Self::Scrambled { ranks, keys } => scramble(ranks.sample(random) as u64 - 1) % *keys,
            Self::Latest { ranks, keys } => keys.saturating_sub(ranks.sample(random) as u64),
            Self::Sequence { next, step, keys } => {
                let key = *next;
                *next += *step;
                if *next >= *keys {
                    *next %= *keys;
                }
                key
            }
        }
    }
}

fn ycsb_ranks(items: u64) -> Zipf<f64> {
    Zipf::new(items as f64, YCSB_EXPONENT).expect("there is at least one key")
}

/// YCSB's hash of a number: the magnitude of its 64-bit FNV-1a.
pub(crate) fn scramble(number: u64) -> u64 {
    (fnv1a(&number.to_le_bytes()) as i64).unsigned_abs()
}

/// The 64-bit FNV-1a hash (source: draft-eastlake-fnv).
pub(crate) fn fnv1a(bytes: &[u8]) -> u64 {
    let add = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, add)
}

/// A factor near `keys` divided by the golden ratio, and coprime to `keys`. Multiplying by it
/// modulo `keys` is a permutation that moves neighbors far apart.
fn key_permutation_multiplier(keys: u64) -> u64 {
    let golden = (keys as f64 * 0.618_033_988_749_895) as u64;
    let from = golden.max(1);
    (from..=from + keys).find(|factor| gcd(*factor, keys) == 1).unwrap_or(1)
}

fn gcd(mut one: u64, mut other: u64) -> u64 {
    while other > 0 {
        (one, other) = (other, one % other);
    }
    one
}

/// Formats fixed-length keys: a prefix, then the number with leading zeros.
#[derive(Clone, Debug)]
pub(crate) struct KeyFormatter {
    key_buffer: Vec<u8>,
    /// How many trailing bytes of the key are rewritten: the digits of the largest key number.
    digit_count: usize,
}

impl KeyFormatter {
    /// Keys of `length` bytes that begin with `prefix`, for numbers below `keys`.
    ///
    /// # Errors
    ///
    /// Says how long keys must be if the prefix and the digits do not fit.
    pub(crate) fn new(prefix: &str, length: usize, keys: u64) -> Result<Self, String> {
        let digit_count = digit_count(keys);
        let least = prefix.len() + digit_count;
        if length < least {
            return Err(format!("keys of {length} bytes are too short: give --key-size {least}"));
        }
        let mut key_buffer = vec![b'0'; length];
        key_buffer[..prefix.len()].copy_from_slice(prefix.as_bytes());
        Ok(Self { key_buffer, digit_count })
    }

    /// The key of `number`, valid until the next call.
    #[inline]
    pub(crate) fn render(&mut self, number: u64) -> &[u8] {
        write_digits(number, self.digit_count, &mut self.key_buffer);
        &self.key_buffer
    }
}

/// The digits of the largest number below `keys`.
pub(crate) fn digit_count(keys: u64) -> usize {
    (keys.max(2) - 1).to_string().len()
}

/// Overwrites the last `count` bytes of `text` with `number`.
#[inline]
pub(crate) fn write_digits(mut number: u64, count: usize, text: &mut [u8]) {
    let from = text.len() - count;
    for digit in text[from..].iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use rand::SeedableRng as _;
    use std::collections::BTreeSet;

    fn counts(dist: KeyDistribution, keys: u64, draws: usize) -> Vec<usize> {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(7);
        let mut picker = KeyPicker::new(dist, keys, 0, 1);
        let mut counts = vec![0; keys as usize];
        for _ in 0..draws {
            counts[picker.pick_key_number(&mut random) as usize] += 1;
        }
        counts
    }

    #[test]
    fn uniform_draws_all_about_equally_often() {
        let counts = counts(KeyDistribution::Uniform, 100, 100_000);
        assert!(counts.iter().all(|count| (850..1150).contains(count)), "{counts:?}");
    }

    #[test]
    fn zipf_follows_its_law_and_scatters_the_popular() {
        let counts = counts(KeyDistribution::Zipf(1.0), 1000, 200_000);
        let mut order: Vec<usize> = (0..1000).collect();
        order.sort_by_key(|key| std::cmp::Reverse(counts[*key]));
        // 1 / H(1000) of the draws fall on the first, half as many on the second.
        assert!((24_500..29_000).contains(&counts[order[0]]), "{}", counts[order[0]]);
        let ratio = counts[order[0]] as f64 / counts[order[1]] as f64;
        assert!((1.8..2.2).contains(&ratio), "{ratio}");
        let near = order[..8].windows(2).filter(|two| two[0].abs_diff(two[1]) < 10).count();
        assert_eq!(near, 0, "popular keys are neighbours: {:?}", &order[..8]);
    }

    #[test]
    fn scrambled_gives_the_most_popular_key_the_share_that_ycsb_does() {
        let counts = counts(KeyDistribution::Scrambled, 100_000, 100_000);
        // 1 / 26.469, the zeta of ten billion items; plain Zipf would give twice as much.
        let most = counts[(scramble(0) % 100_000) as usize];
        assert!((3550..4000).contains(&most), "{most}");
    }

    #[test]
    fn latest_prefers_the_last_insert() {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(7);
        let mut picker = KeyPicker::new(KeyDistribution::Latest, 10, 0, 1);
        picker.follow_inserts(1000);
        let newest = (0..10_000).filter(|_| picker.pick_key_number(&mut random) == 999).count();
        // 1 / 7.729, the zeta of a thousand items.
        assert!((1180..1400).contains(&newest), "{newest}");
    }

    #[test]
    fn seeds_repeat_what_is_drawn() {
        let dist = KeyDistribution::Zipf(0.99);
        assert_eq!(counts(dist, 50, 1000), counts(dist, 50, 1000));
    }

    #[test]
    fn workers_in_sequence_share_the_keys() {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(1);
        let mut seen = BTreeSet::new();
        for (worker, share) in [(0, 4), (1, 3), (2, 3)] {
            let mut picker = KeyPicker::new(KeyDistribution::Sequence, 10, worker, 3);
            seen.extend((0..share).map(|_| picker.pick_key_number(&mut random)));
        }
        assert_eq!(seen, (0..10).collect());
    }

    #[test]
    fn keys_have_a_fixed_length_or_report_the_minimum() {
        let mut text = KeyFormatter::new("key:", 16, 1000).unwrap();
        assert_eq!(text.render(42), b"key:000000000042");
        assert_eq!(text.render(999), b"key:000000000999");
        let error = KeyFormatter::new("key:", 6, 1000).unwrap_err();
        assert!(error.contains("--key-size 7"), "{error}");
    }

    #[test]
    fn distributions_are_read_and_printed_alike() {
        for text in ["uniform", "seq", "zipf:0.99", "scrambled", "latest"] {
            assert_eq!(text.parse::<KeyDistribution>().unwrap().to_string(), text);
        }
        for text in ["", "zipf", "zipf:", "zipf:0", "zipf:-1", "zipf:NaN", "zipf:11", "gauss"] {
            assert!(text.parse::<KeyDistribution>().is_err(), "{text:?} was taken");
        }
    }

    proptest! {
        #[test]
        fn no_key_is_out_of_range(keys in 1_u64..1 << 40, exponent in 0.01_f64..3.0, seed: u64) {
            let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
            let zipf = KeyDistribution::Zipf(exponent);
            for dist in [KeyDistribution::Uniform, zipf, KeyDistribution::Sequence] {
                let mut picker = KeyPicker::new(dist, keys, seed % 5, 5);
                for _ in 0..20 {
                    prop_assert!(picker.pick_key_number(&mut random) < keys);
                }
            }
        }

        #[test]
        fn scattering_is_a_permutation(keys in 1_u64..3000) {
            let factor = key_permutation_multiplier(keys);
            let permuted: BTreeSet<u64> = (0..keys).map(|rank| rank * factor % keys).collect();
            prop_assert_eq!(permuted.len() as u64, keys);
        }
    }
}
