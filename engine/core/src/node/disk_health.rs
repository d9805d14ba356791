//! Disk health with hysteresis: decides when other nodes should take over this node's leaderships.

use std::time::Duration;

use piccolo_schema::time::Moment;

/// How long a disk fault must last before leadership is transferred. Writes that wait for the disk
/// time out after 5 s.
const UNHEALTHY_AFTER: Duration = Duration::from_secs(1);

/// How long the disk must be healthy again before leadership returns.
const HEALTHY_AFTER: Duration = Duration::from_secs(10);

/// The debounced state of the disk.
#[derive(Debug, Default)]
pub(super) struct DiskHealth {
    pub(super) is_unhealthy: bool,
    /// Since when the observations have contradicted that state.
    differs_since: Option<Moment>,
}

impl DiskHealth {
    pub(super) fn observe(&mut self, now: Moment, has_fault: bool) {
        self.differs_since =
            (has_fault != self.is_unhealthy).then(|| self.differs_since.unwrap_or(now));
        let needed = if self.is_unhealthy { HEALTHY_AFTER } else { UNHEALTHY_AFTER };
        self.is_unhealthy ^=
            self.differs_since.take_if(|since| now.since(*since) >= needed).is_some();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_brief_fault_or_recovery_does_not_change_the_state() {
        let mut health = DiskHealth::default();
        let seen = [
            (0, true),
            (1, false),
            (2, true),
            (3, true),
            (4, false),
            (9, true),
            (10, false),
            (19, false),
            (20, false),
        ];
        let unhealthy = seen.into_iter().filter_map(|(second, has_fault)| {
            health.observe(Moment(0) + Duration::from_secs(second), has_fault);
            health.is_unhealthy.then_some(second)
        });
        assert_eq!(unhealthy.collect::<Vec<_>>(), [3, 4, 9, 10, 19]);
    }
}
