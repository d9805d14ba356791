//! A lease's epoch and expiry in one atomic word, so that a renewal and a withdrawal cannot miss
//! each other. `tests/checks/loom` checks every interleaving.

#[cfg(loom)]
use loom::sync::atomic::{AtomicU64, Ordering::AcqRel, Ordering::Acquire};
#[cfg(not(loom))]
use std::sync::atomic::{AtomicU64, Ordering::AcqRel, Ordering::Acquire};

/// The bits that hold the expiry, in milliseconds: enough for 34 years of uptime.
const EXPIRY_BITS: u32 = 40;
/// The latest expiry that fits, and the mask of the expiry's bits.
const EXPIRY_MILLIS_MAX: u64 = (1 << EXPIRY_BITS) - 1;

/// The highest epoch. An epoch ends only after a grant has expired, which takes a second, so
/// reaching it takes at least 194 days. The epoch then stays, and the grant cannot be withdrawn.
const EPOCH_MAX: u64 = (1 << (64 - EXPIRY_BITS)) - 1;

/// An epoch and its expiry, in milliseconds of the process's monotonic clock.
#[derive(Debug)]
pub(super) struct AtomicLease(AtomicU64);

impl AtomicLease {
    /// Epoch zero, already expired.
    #[allow(clippy::new_without_default, reason = "loom's atomics have no constant default")]
    pub(super) fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    /// The epoch and its expiry.
    pub(super) fn get(&self) -> (u64, u64) {
        unpack(self.0.load(Acquire))
    }

    /// Extends the expiry to at least `until`, and returns the epoch. The first epoch is 1.
    pub(super) fn renew(&self, until: u64) -> u64 {
        self.update(|(epoch, expiry)| Some((epoch.max(1), expiry.max(until)))).0
    }

    /// Raises the epoch by one if it is at most `epoch` and the grant has expired at `now`. Returns
    /// whether the epoch is above `epoch` now, through this call or another.
    pub(super) fn withdraw(&self, epoch: u64, now: u64) -> bool {
        let (reached, _) = self.update(|(current, until)| {
            let ends = current <= epoch && until <= now && current < EPOCH_MAX;
            ends.then_some((current + 1, until))
        });
        reached > epoch
    }

    /// Records a peer's grant under `epoch`, lasting at least to `until`, unless a higher epoch is
    /// known. Returns the previous epoch.
    pub(super) fn record(&self, epoch: u64, until: u64) -> u64 {
        let mut before = 0;
        self.update(|(known, expiry)| {
            before = known;
            let until = if known == epoch { expiry.max(until) } else { until };
            (epoch >= known).then_some((epoch.min(EPOCH_MAX), until))
        });
        before
    }

    /// Applies `make` in a compare-and-swap loop, and returns the resulting epoch and expiry.
    fn update(&self, mut make: impl FnMut((u64, u64)) -> Option<(u64, u64)>) -> (u64, u64) {
        let mut seen = self.0.load(Acquire);
        loop {
            let Some(made) = make(unpack(seen)) else { return unpack(seen) };
            match self.0.compare_exchange_weak(seen, pack(made), AcqRel, Acquire) {
                Ok(_) => return unpack(pack(made)),
                Err(other) => seen = other,
            }
        }
    }
}

const fn pack((epoch, until): (u64, u64)) -> u64 {
    let until = if until > EXPIRY_MILLIS_MAX { EXPIRY_MILLIS_MAX } else { until };
    epoch << EXPIRY_BITS | until
}

const fn unpack(word: u64) -> (u64, u64) {
    (word >> EXPIRY_BITS, word & EXPIRY_MILLIS_MAX)
}
