//! The values to write, generated before the run.

use std::fmt;
use std::str::FromStr;

use rand::RngExt as _;
use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus;

/// The range of value lengths in bytes, inclusive and uniformly distributed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ValueSizeRange {
    pub(crate) bytes_min: usize,
    pub(crate) bytes_max: usize,
}

impl FromStr for ValueSizeRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!("{text:?} is not a value size: use BYTES or MIN..MAX, up to {VALUE_BYTES_MAX}")
        };
        let (bytes_min, bytes_max) = text.split_once("..").unwrap_or((text, text));
        let number = |text: &str| text.parse::<usize>().map_err(|_| wrong());
        let (bytes_min, bytes_max) = (number(bytes_min)?, number(bytes_max)?);
        let fits = bytes_min <= bytes_max && bytes_max <= VALUE_BYTES_MAX;
        if fits { Ok(Self { bytes_min, bytes_max }) } else { Err(wrong()) }
    }
}

impl fmt::Display for ValueSizeRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.bytes_min == self.bytes_max {
            return write!(f, "{}", self.bytes_min);
        }
        write!(f, "{}..{}", self.bytes_min, self.bytes_max)
    }
}

/// The longest value that Piccolo stores.
pub(crate) const VALUE_BYTES_MAX: usize = 64 << 20;

const LETTERS: &[u8; 64] = b"abcdefghijklmnopqrstuvwxyz0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ-_";
/// So many letters at the start of a value spell its random number, so that values do not repeat.
const UNIQUE_LETTERS: usize = 10;

/// A pool of random letters and digits. Every value is a slice of it.
#[derive(Debug)]
pub(crate) struct ValuePool {
    random_bytes: Vec<u8>,
    sizes: ValueSizeRange,
}

impl ValuePool {
    pub(crate) fn new(sizes: ValueSizeRange, seed: u64) -> Self {
        let mut random = Xoshiro256PlusPlus::seed_from_u64(seed);
        let count = sizes.bytes_max.max(UNIQUE_LETTERS) + START_OFFSET_COUNT as usize;
        let random_bytes =
            (0..count).map(|_| LETTERS[random.random_range(0..LETTERS.len())]).collect();
        Self { random_bytes, sizes }
    }

    /// Picks a value by the bits of `random`.
    #[inline]
    pub(crate) fn pick(&mut self, random: u64) -> &[u8] {
        let from = (random & (START_OFFSET_COUNT - 1)) as usize;
        let choices = (self.sizes.bytes_max - self.sizes.bytes_min + 1) as u64;
        let more = (((random >> 32) * choices) >> 32) as usize;
        let letters: [u8; UNIQUE_LETTERS] =
            std::array::from_fn(|at| LETTERS[(random >> (6 * at)) as usize % LETTERS.len()]);
        self.random_bytes[from..from + UNIQUE_LETTERS].copy_from_slice(&letters);
        &self.random_bytes[from..from + self.sizes.bytes_min + more]
    }
}

/// The number of offsets in the pool at which a value may start: enough for varied values, and few
/// enough to stay in the cache.
const START_OFFSET_COUNT: u64 = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_keep_within_their_sizes_and_reach_both_ends() {
        let mut values = ValuePool::new("3..5".parse().unwrap(), 1);
        let random = (0..3000_u64).map(|at| at * (u64::MAX / 3000) + at);
        let mut counts = [0; 6];
        random.for_each(|random| counts[values.pick(random).len()] += 1);
        assert!(counts[3..].iter().all(|count| (900..1100).contains(count)), "{counts:?}");
        assert_eq!(ValuePool::new("0".parse().unwrap(), 1).pick(u64::MAX), b"");
    }

    #[test]
    fn values_do_not_repeat() {
        let mut values = ValuePool::new("10".parse().unwrap(), 1);
        let picked = (0..50_000).map(|at| values.pick(crate::keys::scramble(at)).to_vec());
        assert_eq!(picked.collect::<std::collections::BTreeSet<_>>().len(), 50_000);
    }

    #[test]
    fn one_seed_gives_one_set_of_values() {
        let values = |seed| ValuePool::new("64".parse().unwrap(), seed).pick(99).to_vec();
        assert_eq!(values(5), values(5));
        assert_ne!(values(5), values(6));
    }

    #[test]
    fn an_invalid_size_is_refused() {
        for text in ["", "a", "5..3", "1..", "-1", "67108865"] {
            assert!(text.parse::<ValueSizeRange>().is_err(), "{text:?} was taken");
        }
        assert_eq!("64..4096".parse::<ValueSizeRange>().unwrap().to_string(), "64..4096");
    }
}
