//! The clients that wait for an event, indexed by key prefix. An event wakes only the clients that
//! it matches, so thousands of clients with distinct prefixes cost no more than one.

use std::collections::BTreeMap;

use tokio::sync::watch;

/// Fires once, with the number of the last event that did not match its prefix.
pub(super) type Waiter = watch::Receiver<Option<u64>>;

/// For each key prefix, the channel that wakes its clients with the event number to read after.
type SendersByPrefix = BTreeMap<Vec<u8>, watch::Sender<Option<u64>>>;

/// The waiters that have not fired, by the length of their prefix.
#[derive(Debug, Default)]
pub(super) struct Waiters(BTreeMap<usize, SendersByPrefix>);

impl Waiters {
    /// Adds a waiter, which must be [unregistered](Self::unregister) later.
    pub(super) fn register(&mut self, prefix: &[u8]) -> Waiter {
        self.0.entry(prefix.len()).or_default().entry(prefix.to_vec()).or_default().subscribe()
    }

    /// Removes a waiter. Returns the event number that it fired with, if it fired.
    pub(super) fn unregister(&mut self, prefix: &[u8], waiter: Waiter) -> Option<u64> {
        let fired_at = *waiter.borrow();
        drop(waiter);
        if let Some(by_prefix) = self.0.get_mut(&prefix.len()) {
            if by_prefix.get(prefix).is_some_and(watch::Sender::is_closed) {
                by_prefix.remove(prefix);
            }
            if by_prefix.is_empty() {
                self.0.remove(&prefix.len());
            }
        }
        fired_at
    }

    /// Wakes the waiters whose prefix matches `key`, the key of the event after `number`.
    pub(super) fn wake_matching(&mut self, key: &[u8], number: u64) {
        for (length, by_prefix) in self.0.range_mut(..=key.len()) {
            if let Some(waiter) = by_prefix.remove(&key[..*length]) {
                waiter.send_replace(Some(number));
            }
        }
    }

    /// Wakes all waiters, for whatever follows event `number`.
    pub(super) fn wake_all(&mut self, number: u64) {
        for waiter in std::mem::take(&mut self.0).values().flat_map(BTreeMap::values) {
            waiter.send_replace(Some(number));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_waiter_fires_for_the_first_key_with_its_prefix_and_none_leaks(
            prefixes in vec(vec(0..2_u8, 0..4), 0..8), keys in vec(vec(0..2_u8, 0..4), 0..5),
        ) {
            let mut waiters = Waiters::default();
            let registered: Vec<_> =
                prefixes.iter().map(|prefix| waiters.register(prefix)).collect();
            for prefix in &prefixes {
                let cancelled = waiters.register(prefix);
                prop_assert_eq!(waiters.unregister(prefix, cancelled), None);
            }
            (0..).zip(&keys).for_each(|(number, key)| waiters.wake_matching(key, number));
            for (prefix, waiter) in prefixes.iter().zip(registered) {
                let first = keys.iter().position(|key| key.starts_with(prefix));
                prop_assert_eq!(waiters.unregister(prefix, waiter), first.map(|at| at as u64));
            }
            prop_assert!(waiters.0.is_empty());
        }
    }
}
