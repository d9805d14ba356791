//! Log lines about slots led here that become under-replicated and are repaired.

use std::time::Duration;

use piccolo_gossip::Report;
use piccolo_schema::time::Moment;
use piccolo_text::plural::count_phrase;

/// Time for which replicas are missing before that is logged: a link that reconnects takes less.
const LOG_AFTER: Duration = Duration::from_secs(1);

/// What has been logged since all slots last had their replicas.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum ReplicationLog {
    #[default]
    Complete,
    MissingSince(Moment),
    Missing,
    Copying,
}

impl ReplicationLog {
    /// The log line that this node's report calls for, if any. `replicas` is the replication
    /// factor.
    pub(super) fn line(&mut self, now: Moment, report: &Report, replicas: usize) -> Option<String> {
        let slots = || count_phrase(report.under_replicated.into(), "slot", "slots");
        let (next, line) = match (*self, report.under_replicated) {
            // Without a quorum no slot is counted.
            (Self::Missing | Self::Copying, 0) if report.led > 0 && report.stranded == 0 => {
                (Self::Complete, Some(format!("every slot led here has {replicas} replicas now")))
            }
            (Self::MissingSince(_), 0) => (Self::Complete, None),
            (Self::Complete, 1..) => (Self::MissingSince(now), None),
            (Self::MissingSince(since), _) if now.since(since) >= LOG_AFTER => {
                let line = format!("fewer than {replicas} replicas of {} led here", slots());
                (Self::Missing, Some(line))
            }
            (Self::Missing, 1..) if report.moved_bytes > 0 || report.moved > 0 => {
                (Self::Copying, Some(format!("creating new replicas of {} led here", slots())))
            }
            (same, _) => (same, None),
        };
        *self = next;
        line
    }
}
