//! Which rate a sweep tries next.

use std::str::FromStr;

use crate::cli::number;

/// Maximum rates of a range with a step.
const STEPS_MAX: u64 = 1000;
/// Bisection ends when the failed rate is within this many percent of the sustained one.
const PRECISION_PERCENT: u64 = 5;

/// `FROM..TO/STEP`, or `FROM..TO` to double the rate and then bisect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rates {
    from: u64,
    to: u64,
    step: Option<u64>,
}

impl Rates {
    /// The next rate, given the highest that was sustained and the lowest that was not.
    pub(super) fn next(&self, sustained: Option<u64>, failed: Option<u64>) -> Option<u64> {
        match (sustained, failed, self.step) {
            (None, None, _) => Some(self.from),
            (Some(low), None, step) => {
                (low < self.to).then(|| (low + step.unwrap_or(low)).min(self.to))
            }
            (Some(low), Some(high), None) => {
                (high - low > (low * PRECISION_PERCENT / 100).max(1)).then(|| low.midpoint(high))
            }
            (_, Some(_), _) => None,
        }
    }
}

impl FromStr for Rates {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("{text:?} is not a rising range: use e.g. 10k..1m or 10k..200k/10k");
        let (from, rest) = text.split_once("..").ok_or_else(wrong)?;
        let (to, step) = rest.split_once('/').map_or((rest, None), |(to, step)| (to, Some(step)));
        let (from, to, step) = (number(from)?, number(to)?, step.map(number).transpose()?);
        if from > to {
            return Err(wrong());
        }
        if step.is_some_and(|step| (to - from).div_ceil(step) >= STEPS_MAX) {
            return Err(format!("{text:?} has more than {STEPS_MAX} rates: use a larger step"));
        }
        Ok(Self { from, to, step })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tried(rates: &str, capacity: u64) -> Vec<u64> {
        let (rates, mut sustained, mut failed) = (rates.parse::<Rates>().unwrap(), None, None);
        let attempt = || {
            let rate = rates.next(sustained, failed)?;
            *(if rate <= capacity { &mut sustained } else { &mut failed }) = Some(rate);
            Some(rate)
        };
        std::iter::from_fn(attempt).collect()
    }

    #[test]
    fn rates_double_and_then_close_in_on_the_capacity() {
        assert_eq!(tried("1k..1m", 5300), [1000, 2000, 4000, 8000, 6000, 5000, 5500, 5250]);
        assert_eq!(tried("1k..3k", 5300), [1000, 2000, 3000]);
        assert_eq!(tried("1..9", 2), [1, 2, 4, 3]);
        assert_eq!(tried("1k..1m", 10), [1000]);
    }

    #[test]
    fn fixed_steps_end_at_the_first_failure() {
        assert_eq!(tried("10..90/20", 55), [10, 30, 50, 70]);
    }

    #[test]
    fn an_invalid_range_is_refused() {
        for text in ["", "5", "5..", "5..4", "0..4", "1..5/0", "1..1m/1"] {
            assert!(text.parse::<Rates>().is_err(), "{text:?} was taken");
        }
    }
}
