//! Turns the changes of the members into events, and adds up each event's replies. No I/O.
//!
//! Times are nanoseconds since the start of the measurement. A list of members arrives before the
//! tick of its time, because a tick is complete only after it has ended.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use super::members::{Member, State};
use super::{Event, Kind};
use crate::clock::{MILLISECOND, SECOND};
use crate::series::Interval;

/// Slots have settled once they have kept their leaders for this long.
const SETTLE_NANOS: u64 = 3 * SECOND;
/// The requests that an event has delayed are answered within this time after its end.
const LATE_REPLY_NANOS: u64 = 500 * MILLISECOND;
/// A cluster may notice a crash this late: Redis Cluster waits 15 s by default.
const DETECTION_NANOS_MAX: u64 = 20 * SECOND;
/// A request that took this long may have waited for a crashed node.
const STALL_NANOS_MIN: u64 = 300 * MILLISECOND;
/// Later events are not tracked, which bounds the memory.
const EVENTS_MAX: usize = 1000;

#[derive(Debug, Default)]
pub(crate) struct Tracker {
    members: Vec<Member>,
    observed_at: u64,
    /// The members before the latest change of the slot map.
    members_before_change: Vec<Member>,
    events: Vec<TrackedEvent>,
    /// The ticks that a crash may turn out to have affected.
    recent_ticks: VecDeque<Interval>,
}

#[derive(Debug)]
struct TrackedEvent {
    kind: Kind,
    node: String,
    start: u64,
    /// Moves on while the event is running.
    end: u64,
    is_running: bool,
    replies: Interval,
    /// The replies after its end, which count if the end moves on.
    later_replies: Option<Interval>,
    /// The errors in `replies` that have come after its end.
    later_errors: u64,
}

impl Tracker {
    /// The members of the last list.
    pub(crate) fn members(&self) -> &[Member] {
        &self.members
    }

    /// Takes the next list of members. The first list, and any list during the warm-up, only tells
    /// how the cluster starts.
    pub(crate) fn observe(&mut self, at: u64, mut members: Vec<Member>) {
        // A restarted node may be listed beside its earlier instance.
        members.sort_by_key(|member| (member.name.clone(), member.state as u8));
        members.dedup_by(|later, first| {
            let is_same = later.name == first.name;
            first.slots += if is_same { later.slots } else { 0 };
            is_same
        });
        let before = std::mem::replace(&mut self.members, members.clone());
        if at > 0 && !before.is_empty() {
            let gone = before.iter().filter(|old| !members.iter().any(|new| new.name == old.name));
            for name in members.iter().chain(gone).map(|member| &member.name) {
                self.follow(at, &find(&before, name), &find(&members, name));
            }
            let has_moved = |member: &Member| find(&before, &member.name).slots != member.slots;
            if self.follow_slot_map(at, members.iter().any(has_moved)) {
                self.members_before_change = before;
            }
        }
        self.observed_at = at;
    }

    /// Continues the running events of one node, and begins the event that its new state shows.
    fn follow(&mut self, at: u64, old: &Member, new: &Member) {
        use State::{Alive, Dead, Joining, Leaving, Left, Suspect};
        let has_failover = self.is_running(Kind::Failover, &new.name);
        let is_crashed = self.is_running(Kind::Crash, &new.name);
        if is_crashed && !has_failover && new.slots < old.slots {
            self.begin(Kind::Failover, &new.name, self.observed_at, at);
        }
        let is_refuted = is_crashed && !has_failover && (old.state, new.state) == (Suspect, Alive);
        let running = |event: &&mut TrackedEvent| event.is_running && event.node == new.name;
        for event in self.events.iter_mut().filter(running) {
            event.follow(at, old, new, is_refuted);
        }
        let kind = match (old.state, new.state) {
            (Left, Joining | Alive) => Kind::Join,
            (Suspect | Dead | Leaving, Joining) | (Dead, Alive) => Kind::Return,
            (Suspect, Alive) if !is_refuted => Kind::Return,
            (Joining | Alive, Leaving | Left) => Kind::Leave,
            (Joining | Alive, Dead) if new.slots == 0 && old.slots > 0 => Kind::Stop,
            (Joining | Alive, Suspect | Dead) => Kind::Crash,
            (Leaving, Suspect | Dead) if new.slots > 0 => Kind::Crash,
            _ => return,
        };
        // The slots that a node gains from now on come from this event.
        let has_slots = |name: &str| find(&self.members, name).slots > 0;
        for event in self.events.iter_mut().filter(|event| event.is_running && kind != Kind::Join) {
            event.is_running =
                !(matches!(event.kind, Kind::Join | Kind::Return) && has_slots(&event.node));
        }
        if kind == Kind::Crash {
            self.begin_crash(at, old, new);
        } else if let Some(event) = self.begin(kind, &new.name, at, at) {
            event.follow(at, new, new, false);
        }
    }

    /// A node may learn of new leaders before it suspects the old one. Then the crash has looked
    /// like a change of the slot map, which turns out to be its failover.
    fn begin_crash(&mut self, at: u64, old: &Member, new: &Member) {
        let (mut start, mut end) = (self.first_harm_before(at), at);
        let has_lost_slots = old.slots < find(&self.members_before_change, &new.name).slots;
        let is_change = |event: &&mut TrackedEvent| event.is_running && event.kind == Kind::SlotMap;
        let mut failover = self.events.iter_mut().find(is_change).filter(|_| has_lost_slots);
        if let Some(event) = &mut failover {
            (event.kind, event.node, event.is_running) =
                (Kind::Failover, new.name.clone(), new.slots > 0);
            end = if old.slots == 0 { event.end } else { at };
            (start, event.end) = (start.min(event.start), end);
        }
        let begins_failover = failover.is_none() && new.slots < old.slots;
        start = if begins_failover { start.min(self.observed_at) } else { start };
        let failover = begins_failover.then_some((Kind::Failover, self.observed_at));
        for (kind, start) in [(Kind::Crash, start)].into_iter().chain(failover) {
            if let Some(event) = self.begin(kind, &new.name, start, end) {
                event.is_running = new.slots > 0;
            }
        }
    }

    /// Any other event explains a change of leaders by itself. Returns whether a change has begun.
    fn follow_slot_map(&mut self, at: u64, have_slots_moved: bool) -> bool {
        let is_recent = |event: &&mut TrackedEvent| at <= event.end + SETTLE_NANOS;
        let latest = self.events.iter_mut().filter(is_recent).max_by_key(|event| event.end);
        let begins = have_slots_moved && latest.is_none();
        if let Some(event) = latest.filter(|it| have_slots_moved && it.kind == Kind::SlotMap) {
            event.end = at;
        } else if begins {
            self.begin(Kind::SlotMap, "", self.observed_at, at);
        }
        for event in self.events.iter_mut().filter(|event| event.kind == Kind::SlotMap) {
            event.is_running = at <= event.end + SETTLE_NANOS;
        }
        begins
    }

    fn is_running(&self, kind: Kind, node: &str) -> bool {
        self.events.iter().any(|event| event.is_running && event.kind == kind && event.node == node)
    }

    fn begin(&mut self, kind: Kind, node: &str, start: u64, end: u64) -> Option<&mut TrackedEvent> {
        if self.events.len() == EVENTS_MAX {
            return None;
        }
        let mut replies = Interval::starting_at(start, 2);
        let past = self.recent_ticks.iter().filter(|tick| tick.end_nanos > start);
        past.for_each(|tick| replies.merge(tick));
        let (node, later_replies) = (node.to_owned(), None);
        let event = TrackedEvent {
            kind,
            node,
            start,
            end,
            is_running: true,
            replies,
            later_replies,
            later_errors: 0,
        };
        self.events.push(event);
        self.events.last_mut()
    }

    /// A cluster notices a crash later than its clients do. So the crash dates from the failed or
    /// stalled requests that lead up to `noticed_at`, as far as no earlier event explains them.
    fn first_harm_before(&self, noticed_at: u64) -> u64 {
        let explaining = self.events.iter().filter(|event| event.kind != Kind::SlotMap);
        let explained_until = explaining.map(|event| event.start + LATE_REPLY_NANOS).max();
        let mut start = noticed_at;
        for tick in self.recent_ticks.iter().rev() {
            let harmed_at = stalled_since(tick).or((tick.errors > 0).then_some(tick.start_nanos));
            if tick.end_nanos + SETTLE_NANOS < start {
                break;
            }
            if let Some(at) = harmed_at.filter(|at| Some(*at) > explained_until) {
                start = start.min(at);
            }
        }
        start
    }

    /// Takes the next tick of replies.
    pub(crate) fn push(&mut self, tick: &Interval) {
        for event in self.events.iter_mut().filter(|event| event.start < tick.end_nanos) {
            if tick.start_nanos < event.end + LATE_REPLY_NANOS {
                event.add(tick);
            } else if event.is_running {
                event.later_replies.get_or_insert_with(|| Interval::starting_at(0, 2)).merge(tick);
            } else {
                event.later_replies = None;
            }
        }
        if !self.members.is_empty() {
            let mut coarse = Interval::starting_at(tick.start_nanos, 2);
            coarse.merge(tick);
            self.recent_ticks.push_back(coarse);
            self.recent_ticks
                .pop_front_if(|old| old.end_nanos + DETECTION_NANOS_MAX < tick.end_nanos);
        }
    }

    /// The events after the first `count`, in the order in which they were noticed.
    pub(crate) fn events_from(&self, count: usize) -> impl Iterator<Item = Event> {
        self.events[count..].iter().map(TrackedEvent::to_event)
    }

    /// The events so far, in the order of their starts.
    pub(crate) fn events(&self) -> Vec<Event> {
        let mut events: Vec<_> = self.events_from(0).collect();
        let order = |event: &Event| (event.start_seconds.to_bits(), event.kind == Kind::Failover);
        events.sort_by_key(order);
        events
    }
}

impl TrackedEvent {
    /// Moves the end of a running event, whose node has changed from `old` to `new`.
    fn follow(&mut self, at: u64, old: &Member, new: &Member, is_refuted: bool) {
        let is_silent = matches!(new.state, State::Suspect | State::Dead);
        match self.kind {
            Kind::Join | Kind::Return => {
                if new.slots > old.slots || new.state == State::Joining {
                    self.end = at;
                }
                // A node copies its data before it leads a slot, which may take long.
                let is_settling = new.slots == 0 || at <= self.end + SETTLE_NANOS;
                self.is_running = is_settling && matches!(new.state, State::Joining | State::Alive);
            }
            Kind::Leave => {
                (self.end, self.is_running) = (at, new.state == State::Leaving);
                if new.state == State::Dead && new.slots == 0 {
                    self.kind = Kind::Stop;
                }
            }
            Kind::Crash | Kind::Failover => {
                (self.end, self.is_running) = (at, is_silent && new.slots > 0);
                if is_refuted {
                    self.kind = Kind::Suspicion;
                }
            }
            Kind::Stop | Kind::Suspicion | Kind::SlotMap => self.is_running = false,
        }
    }

    fn add(&mut self, tick: &Interval) {
        self.later_replies.take().iter().chain([tick]).for_each(|tick| self.replies.merge(tick));
        // An error after the end may come from the next event, which is not known yet.
        if tick.start_nanos > self.end {
            self.later_errors += tick.errors;
        } else {
            self.later_errors = 0;
        }
        // A request that has waited for the failover shows when the node stopped answering.
        if self.kind == Kind::Crash
            && let Some(since) = stalled_since(tick)
            && since + SETTLE_NANOS >= self.start
        {
            self.start = self.start.min(since);
        }
    }

    fn to_event(&self) -> Event {
        let point = self.replies.to_point();
        Event {
            kind: self.kind,
            node: self.node.clone(),
            start_seconds: self.start as f64 / SECOND as f64,
            seconds: (self.end - self.start) as f64 / SECOND as f64,
            operations: point.operations,
            errors: point.errors - self.later_errors,
            latency_us: point.latency_us,
        }
    }
}

/// When the slowest request of `tick` was due, if that request has stalled.
fn stalled_since(tick: &Interval) -> Option<u64> {
    let nanos = tick.latency.max() * 1000;
    (nanos >= STALL_NANOS_MIN).then(|| tick.end_nanos.saturating_sub(nanos))
}

fn find(members: &[Member], name: &str) -> Member {
    let listed = members.iter().find(|member| member.name == name).cloned();
    listed.unwrap_or_else(|| Member { name: name.to_owned(), state: State::Left, slots: 0 })
}
