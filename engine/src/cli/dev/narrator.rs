//! Turns what `piccolo dev` observes into an account of what the cluster does. It has no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_admin_api::status::{MemberState, SlotRangeStatus};
use piccolo_schema::ids::Slot;
use piccolo_text::plural::count_phrase;

/// How long nothing must change for the cluster to count as settled. Nodes report once a second.
const QUIET_TIME: Duration = Duration::from_millis(1500);

/// After how long the user is told that the cluster has not settled.
const OVERDUE_AFTER: Duration = Duration::from_secs(20);

/// The cluster at one moment.
#[derive(Debug, Clone, Default)]
pub(super) struct Observation {
    /// The state of each member, by name; empty if no node answers.
    pub(super) members: BTreeMap<String, MemberState>,
    /// The slots that are still to be migrated.
    pub(super) slots_left: u32,
    /// The number of slots that each node leads, by name.
    pub(super) slots_led: BTreeMap<String, u32>,
    /// Why the cluster is not settled.
    pub(super) unsettled_because: Option<String>,
}

impl Observation {
    /// Whether the nodes' reports account for all slots.
    fn is_led(&self) -> bool {
        self.slots_led.values().sum::<u32>() == u32::from(Slot::COUNT)
    }
}

/// Something to tell the user.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum News {
    /// A line about one step.
    Step(String),
    /// The change has ended, after this time.
    Settled(Duration),
    /// The change takes long, for this reason.
    Overdue(String),
}

/// Follows one change after another. A change lasts from a command, or from an event that no
/// command has caused, until the cluster has settled.
#[derive(Debug, Default)]
pub(super) struct Narrator {
    last: Observation,
    change: Option<Change>,
}

#[derive(Debug)]
struct Change {
    began_at: Duration,
    /// Since when the cluster has looked settled.
    quiet_since: Option<Duration>,
    was_migration_reported: bool,
    was_reported_overdue: bool,
}

impl Narrator {
    pub(super) fn new(first: Observation) -> Self {
        Self { last: first, change: None }
    }

    /// Begins a change. One that has not settled yet becomes a part of it.
    pub(super) fn begin(&mut self, now: Duration) {
        self.change = Some(Change {
            began_at: now,
            quiet_since: None,
            was_migration_reported: false,
            was_reported_overdue: false,
        });
    }

    /// Whether a change is in progress that is not yet overdue.
    pub(super) fn expects_news(&self) -> bool {
        self.change.as_ref().is_some_and(|change| !change.was_reported_overdue)
    }

    /// The state of that member in the last observation.
    pub(super) fn last_state(&self, name: &str) -> Option<MemberState> {
        self.last.members.get(name).copied()
    }

    pub(super) fn observe(&mut self, now: Duration, mut seen: Observation) -> Vec<News> {
        let is_new = |(name, state): &(&String, &MemberState)| {
            self.last.members.get(*name).map_or(!state.has_gone(), |before| before != *state)
        };
        let mut steps: Vec<_> = seen.members.iter().filter(is_new).map(describe_member).collect();
        let have_leaders_moved = seen.slots_led != self.last.slots_led;
        // Leaders also move by themselves, for example away from a slow node.
        if self.change.is_none() && have_leaders_moved && seen.is_led() && self.last.is_led() {
            steps.push("leaders are moving".to_owned());
        }
        // Slots also migrate by themselves, once a dead member's grace period has ended.
        if self.change.is_none() && (!steps.is_empty() || seen.slots_left > 0) {
            self.begin(now);
        }
        if seen.members.is_empty() {
            seen.members = std::mem::take(&mut self.last.members);
        }
        self.last = seen;
        let Some(change) = &mut self.change else { return Vec::new() };
        if self.last.slots_left > 0 && !std::mem::replace(&mut change.was_migration_reported, true)
        {
            steps.push("slots are migrating".to_owned());
        }
        if !steps.is_empty() || have_leaders_moved || self.last.unsettled_because.is_some() {
            change.quiet_since = None;
        }
        let elapsed = now.saturating_sub(change.began_at);
        let step = |text| News::Step(format!("{:6.1} s  {text}", elapsed.as_secs_f64()));
        let mut news: Vec<News> = steps.into_iter().map(step).collect();
        if let Some(reason) = &self.last.unsettled_because {
            if elapsed >= OVERDUE_AFTER
                && !std::mem::replace(&mut change.was_reported_overdue, true)
            {
                news.push(News::Overdue(reason.clone()));
            }
        } else if let quiet_since = *change.quiet_since.get_or_insert(now)
            && now >= quiet_since + QUIET_TIME
        {
            news.push(News::Settled(quiet_since.saturating_sub(change.began_at)));
            self.change = None;
        }
        news
    }
}

/// How many slots have changed their leader, and how many each node leads now.
pub(super) fn describe_leaders(before: &[SlotRangeStatus], after: &[SlotRangeStatus]) -> String {
    let changed = leaders(before).zip(leaders(after)).filter(|(old, new)| old != new).count();
    // By length first, so that node-10 follows node-9.
    let mut led = BTreeMap::<(usize, &str), usize>::new();
    for name in leaders(after).flatten() {
        *led.entry((name.len(), name)).or_default() += 1;
    }
    let led: Vec<_> = led.iter().map(|((_, name), slots)| format!("{name} {slots}")).collect();
    let changed = count_phrase(changed, "slot has", "slots have");
    format!("{changed} a new leader.\nSlots led: {}", led.join(", "))
}

/// The leader of each slot.
fn leaders(ranges: &[SlotRangeStatus]) -> impl Iterator<Item = Option<&str>> {
    ranges.iter().flat_map(|range| (range.first..=range.last).map(|_| range.leader.as_deref()))
}

fn describe_member((name, state): (&String, &MemberState)) -> String {
    match state {
        MemberState::Suspect => format!("{name} is suspected"),
        MemberState::Dead => format!("{name} is declared dead"),
        MemberState::Left => format!("{name} is no longer a member"),
        _ => format!("{name} is {}", state.as_str()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(state: MemberState, unsettled_because: Option<&str>) -> Observation {
        Observation {
            members: BTreeMap::from([("node-2".to_owned(), state)]),
            unsettled_because: unsettled_because.map(str::to_owned),
            ..Observation::default()
        }
    }

    #[test]
    fn leaders_that_move_without_a_command_are_reported() {
        let led = |first| Observation {
            slots_led: [("a".into(), first), ("b".into(), u32::from(Slot::COUNT) - first)].into(),
            ..Observation::default()
        };
        let mut narrator = Narrator::new(Observation::default());
        let mut at = |seconds, seen| narrator.observe(Duration::from_secs(seconds), seen);
        assert_eq!(at(1, led(0)), []);
        assert_eq!(at(2, led(99)), [News::Step("   0.0 s  leaders are moving".into())]);
        assert_eq!(at(4, led(99)), [News::Settled(Duration::ZERO)]);
    }

    #[test]
    fn steps_are_timed_from_the_command_and_the_quiet_time_is_not_counted() {
        let mut narrator = Narrator::new(seen(MemberState::Alive, None));
        narrator.begin(Duration::from_secs(10));
        let mut at = |seconds, seen| narrator.observe(Duration::from_secs(seconds), seen);
        let step = |text: &str| [News::Step(text.into())];
        assert_eq!(at(10, seen(MemberState::Alive, None)), []);
        let suspect = seen(MemberState::Suspect, Some("no leader"));
        assert_eq!(at(11, suspect.clone()), step("   1.0 s  node-2 is suspected"));
        assert_eq!(at(13, suspect), []);
        let dead = seen(MemberState::Dead, None);
        assert_eq!(at(14, dead.clone()), step("   4.0 s  node-2 is declared dead"));
        assert_eq!(at(15, dead.clone()), []);
        assert_eq!(at(16, dead.clone()), [News::Settled(Duration::from_secs(4))]);
        assert_eq!(at(99, dead), []);
    }

    #[test]
    fn a_change_that_does_not_settle_is_reported_once() {
        let mut narrator = Narrator::new(seen(MemberState::Dead, None));
        narrator.begin(Duration::ZERO);
        let stuck = seen(MemberState::Dead, Some("no quorum"));
        let news = [19, 20, 21].map(|at| narrator.observe(Duration::from_secs(at), stuck.clone()));
        assert_eq!(news, [vec![], vec![News::Overdue("no quorum".into())], vec![]]);
    }

    #[test]
    fn new_leaders_are_counted_by_slot() {
        let range =
            |first, last, name: &str| SlotRangeStatus { first, last, leader: Some(name.into()) };
        let before = [range(0, 5, "node-9"), range(6, 9, "node-10")];
        let after = [range(0, 2, "node-9"), range(3, 8, "node-10"), range(9, 9, "node-9")];
        let text = "4 slots have a new leader.\nSlots led: node-9 4, node-10 6";
        assert_eq!(describe_leaders(&before, &after), text);
    }
}
