//! Recent cluster events, derived from the differences between consecutive statuses.

use std::collections::{BTreeMap, VecDeque};

use serde::Serialize;

use piccolo_admin_api::changes::MemberDetails;
use piccolo_admin_api::status::{MemberStatus, Status};
use piccolo_admin_api::verdict::describe_disk;

/// Maximum events kept; the server log has the older ones.
const EVENTS_MAX: usize = 256;

/// One entry of `GET /v1/cluster/events`.
#[derive(Debug, Serialize)]
pub(super) struct Event {
    seconds_ago: u64,
    text: String,
}

/// The events, newest first, each with the node's uptime in seconds when it happened.
#[derive(Debug, Default)]
pub(super) struct ClusterEventHistory(VecDeque<(u64, String)>);

impl ClusterEventHistory {
    /// Adds an event for each change of a member, of pending migration, of the rebalancing pause or
    /// of the disk state.
    pub(super) fn record_changes(
        &mut self,
        before: &Status,
        after: &Status,
        details: &BTreeMap<String, MemberDetails>,
    ) {
        let mut texts = describe_member_changes(&before.members, &after.members, details);
        for topic in [migration_text, rebalancing_pause_text] {
            texts.extend((topic(before) != topic(after)).then(|| topic(after).to_owned()));
        }
        if let (Some(was), Some(is)) = (&before.disk, &after.disk)
            && was.state != is.state
        {
            texts.push(describe_disk(&after.name, is.state));
        }
        for text in texts {
            self.record(after.uptime_seconds, text);
        }
    }

    /// Adds an event, and drops the oldest beyond `EVENTS_MAX`.
    pub(super) fn record(&mut self, uptime_seconds: u64, text: String) {
        self.0.push_front((uptime_seconds, text));
        self.0.truncate(EVENTS_MAX);
    }

    pub(super) fn events_with_seconds_ago(&self, uptime_seconds: u64) -> Vec<Event> {
        let event = |(at_uptime, text): &(u64, String)| Event {
            seconds_ago: uptime_seconds.saturating_sub(*at_uptime),
            text: text.clone(),
        };
        self.0.iter().map(event).collect()
    }
}

/// One text for each member that is new, has restarted or has changed state; none for a member that
/// is no longer listed.
fn describe_member_changes(
    before: &[MemberStatus],
    after: &[MemberStatus],
    details: &BTreeMap<String, MemberDetails>,
) -> Vec<String> {
    // The common case, which skips the quadratic search below.
    if before == after {
        return Vec::new();
    }
    let change = |member: &MemberStatus| {
        let MemberStatus { name, id, state, .. } = member;
        let verb = if state.has_gone() { "has" } else { "is" };
        let restarted = match before.iter().find(|was| was.name == *name) {
            Some(was) if was.id != *id => " restarted and",
            Some(was) if was.state == *state => return None,
            _ => "",
        };
        let details = details.get(name).copied().unwrap_or_default();
        let word = details.state_word(*state);
        (!details.hidden).then(|| format!("{name}{restarted} {verb} {word}"))
    };
    after.iter().filter_map(change).collect()
}

/// The event text that says whether any node has slots left to migrate.
fn migration_text(status: &Status) -> &'static str {
    let any = status.nodes.iter().any(|node| node.moves.slots_left > 0);
    if any { "slots are pending migration" } else { "no slots are left to migrate" }
}

fn rebalancing_pause_text(status: &Status) -> &'static str {
    if status.moves_paused { "rebalancing is paused" } else { "rebalancing resumed" }
}

#[cfg(test)]
mod tests {
    use piccolo_admin_api::status::MemberState;

    use super::*;
    use crate::admin::tests::status;

    #[test]
    fn each_change_is_recorded_once_and_the_oldest_are_dropped() {
        let (mut events, mut after) = (ClusterEventHistory::default(), status());
        after.members[0].id = "another".into();
        after.members[1].state = MemberState::Dead;
        after.moves_paused = true;
        let details = BTreeMap::new();
        events.record_changes(&status(), &after, &details);
        events.record_changes(&after, &after, &details);
        let recorded = events.events_with_seconds_ago(after.uptime_seconds + 3);
        let texts: Vec<&str> = recorded.iter().map(|event| event.text.as_str()).collect();
        let restarted = "anna restarted and is alive";
        assert_eq!(texts, ["rebalancing is paused", "ben is dead", restarted]);
        assert_eq!(recorded[0].seconds_ago, 3);
        (0..EVENTS_MAX).for_each(|_| events.record_changes(&after, &status(), &details));
        assert_eq!((events.0.len(), events.0[0].1.as_str()), (EVENTS_MAX, "rebalancing resumed"));
    }
}
