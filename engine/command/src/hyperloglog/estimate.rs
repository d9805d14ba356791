//! Ertl's cardinality estimator. The floating-point operations have the same order as in Redis, so
//! that the counts are equal.

use super::register::{RANK_BITS, REGISTER_COUNT};

/// The number of registers with each value.
pub(super) type Histogram = [u32; 64];

pub(super) fn histogram(values: impl Iterator<Item = [u8; 4]>) -> Histogram {
    // Neighbors are often equal, and increments of one counter would wait for each other.
    let mut partial: [Histogram; 4] = [[0; 64]; 4];
    for group in values {
        for (counts, value) in partial.iter_mut().zip(group) {
            counts[usize::from(value % 64)] += 1;
        }
    }
    std::array::from_fn(|value| partial.iter().map(|counts| counts[value]).sum())
}

pub(super) fn cardinality(histogram: &Histogram) -> i64 {
    const ALPHA: f64 = std::f64::consts::LOG2_E / 2.0;
    let (registers, saturated) = (REGISTER_COUNT as f64, RANK_BITS as usize + 1);
    let share = |value: usize| f64::from(histogram[value]) / registers;
    let start = registers * tau(1.0 - share(saturated));
    let sum = histogram[1..saturated].iter().rfold(start, |sum, it| sum.midpoint(f64::from(*it)));
    (ALPHA * registers * registers / (sum + registers * sigma(share(0)))).round() as i64
}

/// The correction for empty registers.
fn sigma(share: f64) -> f64 {
    let (mut power, mut weight) = (share, 0.5);
    sum_until_stable(if share < 1.0 { share } else { f64::INFINITY }, || {
        (power, weight) = (power * power, weight * 2.0);
        power * weight
    })
}

/// The correction for saturated registers.
fn tau(share: f64) -> f64 {
    let (mut root, mut weight) = (share, 1.0);
    let sum = sum_until_stable(1.0 - share, || {
        (root, weight) = (root.sqrt(), weight / 2.0);
        -(1.0 - root) * (1.0 - root) * weight
    });
    sum / 3.0
}

fn sum_until_stable(mut sum: f64, mut next_term: impl FnMut() -> f64) -> f64 {
    loop {
        let next = sum + next_term();
        if next.to_bits() == sum.to_bits() {
            return sum;
        }
        sum = next;
    }
}
