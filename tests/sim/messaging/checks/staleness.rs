//! T1. The cached keys are counters, so a higher value is a newer one.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::Findings;

/// The longest time for which a cache may keep a value that has changed.
pub(crate) const STALE_TIME_MAX: Duration = Duration::from_millis(1500);

/// A value in a client's cache.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cached {
    pub(crate) value: i64,
    /// Since when its node could have invalidated it.
    pub(crate) since: Moment,
}

/// When each value of each counter was acknowledged.
#[derive(Debug, Default)]
pub(crate) struct Counters(BTreeMap<(&'static str, i64), Moment>);

impl Counters {
    pub(crate) fn on_written(&mut self, key: &'static str, value: i64, now: Moment) {
        self.0.insert((key, value), now);
    }

    /// Checks a value that a cache has kept until `now`.
    pub(crate) fn check(
        &self,
        key: &'static str,
        it: Cached,
        now: Moment,
        findings: &mut Findings,
    ) {
        let newer = self.0.range((key, it.value + 1)..=(key, i64::MAX));
        let changed_at = newer.map(|(_, at)| *at).min().unwrap_or(now);
        let stale_for = now.since(changed_at.max(it.since));
        findings.count("T1: cached values checked", 1);
        findings.require(stale_for <= STALE_TIME_MAX, || {
            format!("T1: {key} {it:?} was stale for {stale_for:?} at {now:?}")
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_may_be_stale_for_a_limited_time() {
        let (mut counters, mut findings) = (Counters::default(), Findings::default());
        let cached = |value| Cached { value, since: Moment(0) };
        counters.on_written("k", 2, Moment(1_000_000));
        counters.check("k", cached(2), Moment(9_000_000), &mut findings);
        counters.check("k", cached(1), Moment(2_500_000), &mut findings);
        assert!(findings.violations.is_empty());
        counters.check("k", cached(1), Moment(2_500_001), &mut findings);
        assert_eq!(findings.broken(), ["T1"]);
    }
}
