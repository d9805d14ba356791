//! What a shard keeps for watchers: the latest steps of its replicas, each from when it is known to
//! be committed. Followers keep them too, so that they outlive a leader.
//!
//! Anything here may be forgotten at any time: a watcher sees that its steps do not join.

mod edits;
mod recent;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use piccolo_schema::ids::{Slot, Version};
use piccolo_schema::time::Moment;
use piccolo_schema::watch::{News, Poll, Step};

use super::seat::Seat;
use super::share::Share;
use crate::disk::stand::Stand;
use crate::shard::context::Context;
use crate::store::{KeyHasher, Tables};
use recent::Recent;

/// Bytes of committed steps that the shards of a node keep together, and of those that wait for it.
const KEPT_BYTES_MAX: usize = 32 << 20;

/// What one of many shards may keep all the same: a whole database may lie in it.
const SHARD_BYTES_MIN: usize = 4 << 20;

/// The steps of one shard.
#[derive(Debug)]
pub(crate) struct History {
    share: Share,
    hasher: KeyHasher,
    /// By the place of each slot; none where nothing is held.
    trails: Vec<Option<Trail>>,
    waiting_bytes: usize,
    bytes_max: usize,
    recent: Recent,
    pub(super) polled: Moment,
}

/// The way of one replica, as far as it was followed without a break.
#[derive(Debug)]
struct Trail {
    /// Where the next step that is told begins.
    stand: Stand,
    /// Whether that is committed, and watchers have been told of it.
    is_told: bool,
    /// Steps from there on, not known to be committed.
    waiting: VecDeque<Step>,
    /// The last of them only names its keys. A follower hears of a commit with the next change,
    /// which may never come: it has no room to keep a value of every slot twice until then.
    lacks_values: bool,
}

impl Trail {
    fn new(stand: Stand) -> Self {
        Self { stand, is_told: false, waiting: VecDeque::new(), lacks_values: false }
    }

    /// A step in which no key changes.
    fn idle_step(&self, slot: Slot, to: Version) -> Step {
        Step { slot, era: self.stand.era, from: self.stand.last, to, edits: Vec::new() }
    }
}

impl History {
    pub(super) fn new(share: Share, context: &Context) -> Self {
        let bytes_max = (KEPT_BYTES_MAX / usize::from(context.shards)).max(SHARD_BYTES_MIN);
        Self {
            share,
            hasher: context.hasher,
            trails: share.slots().map(|_| None).collect(),
            waiting_bytes: 0,
            bytes_max,
            recent: Recent::new(bytes_max, context.now.moment),
            polled: context.now.moment,
        }
    }

    /// Takes in the change that `seat` has just had: `records`, or anything if there are none.
    #[inline(never)]
    pub(super) fn note(&mut self, slot: Slot, to: Version, records: Option<&[u8]>, seat: &Seat) {
        let place = self.share.place(slot);
        let Some(group) = seat.group.as_ref().filter(|_| to > Version::ZERO) else {
            return self.begin_trail(place, None);
        };
        let named = records.and_then(|records| edits::named(records, self.step_bytes_max()));
        let lacks_values = named.is_some();
        let edits = named.or_else(|| edits::unnamed(records?));
        let era = group.era();
        let trail = self.trails[place].as_mut().filter(|trail| trail.stand.era == era);
        let (Some(trail), Some(edits)) = (trail, edits) else {
            return self.begin_trail(place, Some(Stand { era, last: to }));
        };
        let from = trail.waiting.back().map_or(trail.stand.last, |step| step.to);
        let step = Step { slot, era, from, to, edits };
        self.waiting_bytes += step.bytes();
        trail.waiting.push_back(step);
        trail.lacks_values = lacks_values;
        if group.is_leader() {
            self.take_values(slot, &seat.table);
        }
        // Followers leave room for leaders.
        let room = if group.is_leader() { self.bytes_max } else { self.bytes_max / 2 };
        if self.waiting_bytes > room {
            self.begin_trail(place, Some(Stand { era, last: to }));
        }
    }

    /// Completes the last step of a replica, whose `tables` are still as that has left them.
    #[inline(never)]
    pub(super) fn take_values(&mut self, slot: Slot, tables: &Tables) {
        let room = self.step_bytes_max();
        if let Some(trail) = &mut self.trails[self.share.place(slot)]
            && std::mem::take(&mut trail.lacks_values)
            && let Some(step) = trail.waiting.back_mut()
        {
            self.waiting_bytes -= step.bytes();
            edits::fill(&mut step.edits, tables, self.hasher, room);
            self.waiting_bytes += step.bytes();
        }
    }

    fn step_bytes_max(&self) -> usize {
        self.bytes_max / 4
    }

    /// Tells what is `committed` of a replica, all of whose changes up to `held` were noted.
    pub(super) fn release(&mut self, slot: Slot, held: Stand, committed: Version, seat: &Seat) {
        let (place, committed) = (self.share.place(slot), committed.min(held.last));
        if self.trails[place].as_ref().is_none_or(|trail| trail.stand.era != held.era) {
            self.begin_trail(place, Some(held));
        }
        let last = self.trails[place].as_ref().and_then(|trail| trail.waiting.back());
        // Who has come to lead changes its tables without notice.
        let is_leader = seat.group.as_ref().is_some_and(|group| group.is_leader());
        if last.is_some_and(|step| is_leader || step.to <= committed) {
            self.take_values(slot, &seat.table);
        }
        let trail = self.trails[place].as_mut();
        let Some(trail) = trail.filter(|trail| trail.stand.last <= committed) else { return };
        while let Some(step) = trail.waiting.pop_front_if(|step| step.to <= committed) {
            self.waiting_bytes -= step.bytes();
            (trail.stand.last, trail.is_told) = (step.to, true);
            self.recent.push(step);
        }
        trail.waiting.shrink_to(2 * trail.waiting.len() + 4);
        // Elections and new voters take versions, too, and another trail may begin at one of them.
        if trail.stand.last < committed || !trail.is_told {
            self.recent.push(trail.idle_step(slot, committed));
            (trail.stand.last, trail.is_told) = (committed, true);
        }
    }

    fn begin_trail(&mut self, place: usize, stand: Option<Stand>) {
        if let Some(broken) = std::mem::replace(&mut self.trails[place], stand.map(Trail::new)) {
            self.waiting_bytes -= broken.waiting.iter().map(Step::bytes).sum::<usize>();
        }
    }

    /// Fills in the steps that `poll` asks for. Who is new, or has missed some, also hears where
    /// each slot stands: else it would learn of a gap only by the next change of that slot.
    pub(super) fn read(&self, poll: &Poll, news: &mut News) {
        let unstated = if poll.from_now { u64::MAX } else { 0 };
        let cursor = poll.cursors.get(usize::from(news.shard)).copied().unwrap_or(unstated);
        self.recent.read(cursor, poll, news);
        if !self.recent.reaches(cursor) {
            let stands = self.share.slots().zip(&self.trails).filter_map(|(slot, trail)| {
                let trail = trail.as_ref().filter(|trail| trail.is_told)?;
                poll.part_of(&trail.idle_step(slot, trail.stand.last))
            });
            news.steps.extend(stands);
        }
    }
}
