//! The latest changes of a slot, from which a leader brings a follower up to date without a
//! snapshot. Followers of a large slot keep a backlog too, since any of them may lead next.

use std::collections::VecDeque;

use piccolo_schema::ids::{Era, Version};
use piccolo_schema::slot_message::{Change, ChangeKind, Changes, Records};

use super::{Group, Role};

#[cfg(test)]
mod tests;

/// Bytes of changes that a small slot keeps for its followers. A follower that needs more gets a
/// snapshot, which is no larger than this at 61 keys of a few hundred bytes per slot. All slots of
/// a node together keep 256 MiB, if each is written while a follower is unreachable.
const BACKLOG_BYTES_MIN: usize = 16 << 10;
/// A leader's backlog may hold the slot's size divided by this, up to the size of one frame.
const LEADER_BACKLOG_DIVISOR: usize = 8;
/// The upper limit of a leader's backlog for one slot, however large the slot is.
const BACKLOG_BYTES_MAX: usize = 64 << 20;

/// A retained backlog may always have this size. Beyond it, the leader's fraction applies.
const RETAINED_BYTES_MIN: usize = 1 << 10;

/// A follower keeps a backlog from this slot size on. A smaller snapshot takes milliseconds.
const FOLLOWER_BACKLOG_SLOT_BYTES_MIN: usize = 1 << 20;
/// A follower's backlog may hold the slot's size divided by this. A follower cannot see what the
/// other followers have, so its backlog is always full. It keeps a smaller fraction of the slot's
/// size: enough for the changes in flight when a leader fails.
const FOLLOWER_BACKLOG_DIVISOR: usize = 64;
const FOLLOWER_BACKLOG_BYTES_MAX: usize = 8 << 20;
/// If the changes that arrive together have this size, a long-lived backlog shares their records
/// instead of copying them. Fewer records are a small part of an arena's chunk, and would keep the
/// whole chunk allocated.
const UNCOPIED_RECORDS_BYTES_MIN: usize = 4 << 10;

/// An empty queue up to this capacity is freed. Its slot is seldom written, and a new allocation
/// is likelier to be in the CPU cache.
const FREED_CAPACITY_CHANGES_MAX: usize = 4;

/// The last changes of a slot, each with the version before it. They have no gap, and the newest
/// is the replica's last change.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Backlog {
    /// `None` only if there are no changes. It is inline because most slots have one change in
    /// flight at a time, and an allocation for that change would cost three cache misses.
    oldest: Option<(Version, Change)>,
    later: VecDeque<(Version, Change)>,
    /// The size of the changes, with a fixed overhead for each.
    bytes: usize,
    /// The size of the slot's data, from which the backlog's limit is derived.
    slot_bytes: usize,
    /// Acknowledged changes are kept for a node that is restarting.
    pub(super) is_retained: bool,
}

impl Group {
    /// Sets the slot's size. The more a snapshot costs, the more changes the backlog keeps. A
    /// replica that does not lead drops its backlog if the slot is small.
    #[inline]
    pub fn set_slot_bytes(&mut self, bytes: usize) {
        match &mut self.role {
            Role::Leader(leader_state) => leader_state.backlog.slot_bytes = bytes,
            Role::Creator(creator) => creator.slot_bytes = bytes,
            _ if bytes < FOLLOWER_BACKLOG_SLOT_BYTES_MIN => self.follower_backlog = None,
            _ => self.follower_backlog.get_or_insert_default().slot_bytes = bytes,
        }
    }

    /// Makes a leader keep acknowledged changes, for a voter that may return with its disk. That
    /// ends when the backlog is full, or when no voter is expected back.
    pub fn retain_backlog(&mut self) {
        self.allocate_leader_state();
        if let Role::Leader(leader_state) = &mut self.role {
            leader_state.backlog.is_retained = true;
        }
    }

    /// Frees the committed changes in the leader's backlog of a small slot, for a node that is
    /// short of memory. A follower that needs them gets a snapshot instead.
    pub fn shrink_small_backlog(&mut self) {
        if let Role::Leader(leader_state) = &mut self.role
            && leader_state.backlog.slot_bytes < BACKLOG_BYTES_MIN * LEADER_BACKLOG_DIVISOR
        {
            leader_state.backlog.drop_acknowledged(self.committed);
            leader_state.backlog.later.shrink_to_fit();
        }
    }

    /// Whether this leader has every change that a replica at this position lacks.
    pub fn backlog_reaches(&self, era: Era, last: Version) -> bool {
        era == self.era && self.write_backlog(last, 0, &mut Vec::new()).is_some()
    }

    /// Appends the records of the changes after `from`, until `output` has `bytes_target` bytes.
    /// Returns the version that they reach; `None` unless this leader has all changes after `from`.
    pub fn write_backlog(
        &self,
        from: Version,
        bytes_target: usize,
        output: &mut Vec<u8>,
    ) -> Option<Version> {
        let Role::Leader(leader_state) = &self.role else {
            return (self.is_leader() && from == self.last).then_some(from);
        };
        if from != self.last {
            for (prev, change) in leader_state.backlog.entries_after(from)? {
                if output.len() >= bytes_target {
                    return Some(*prev);
                }
                if let ChangeKind::Data(records) = &change.kind {
                    output.extend_from_slice(records);
                }
            }
        }
        Some(self.last)
    }

    /// Whether this follower's backlog may share the records of the changes of one message.
    #[inline]
    pub(super) fn may_share_records(&self, changes: &[Change]) -> bool {
        self.follower_backlog.is_some()
            && changes.iter().map(change_bytes).sum::<usize>() >= UNCOPIED_RECORDS_BYTES_MIN
    }

    /// Keeps a change that this follower is about to apply, if the slot is large.
    #[inline]
    pub(super) fn keep_in_backlog(&mut self, change: &Change, shares_records: bool) {
        if let Some(backlog) = &mut self.follower_backlog {
            let kept = if shares_records { change.clone() } else { unshared(change) };
            backlog.push_as_follower(self.last, kept);
        }
    }

    /// A leader that steps down keeps a follower's share of its backlog, if the slot is large.
    pub(super) fn shrink_backlog_for_follower(&mut self) {
        self.allocate_leader_state();
        if let Role::Leader(leader_state) = &mut self.role
            && leader_state.backlog.slot_bytes >= FOLLOWER_BACKLOG_SLOT_BYTES_MIN
        {
            let mut backlog = std::mem::take(&mut leader_state.backlog);
            backlog.limit_to(backlog.follower_bytes_max());
            backlog.later.shrink_to_fit();
            backlog.is_retained = false;
            self.follower_backlog = Some(Box::new(backlog));
        }
    }

    /// Takes the follower's backlog, or an empty one, for a new leader to start with.
    pub(super) fn take_backlog_for_leader(&mut self) -> Backlog {
        self.follower_backlog.take().map_or_else(Backlog::default, |backlog| *backlog)
    }
}

impl Backlog {
    /// Appends the change that follows `prev`, and drops the oldest beyond the leader's limit.
    pub(super) fn push_as_leader(&mut self, prev: Version, change: Change) {
        if self.is_retained {
            self.append(prev, unshared(&change));
            let share = self.slot_bytes / LEADER_BACKLOG_DIVISOR;
            self.is_retained = self.bytes <= share.clamp(RETAINED_BYTES_MIN, BACKLOG_BYTES_MAX);
        } else {
            self.append(prev, change);
        }
        self.limit_to(
            (self.slot_bytes / LEADER_BACKLOG_DIVISOR).clamp(BACKLOG_BYTES_MIN, BACKLOG_BYTES_MAX),
        );
    }

    /// Appends the change, and drops the oldest beyond the follower's limit.
    /// A long newest change raises that limit, up to the leader's fraction of the slot.
    fn push_as_follower(&mut self, prev: Version, change: Change) {
        // One long change is the likeliest to reach only one of the followers.
        let newest = change_bytes(&change).min(self.slot_bytes / LEADER_BACKLOG_DIVISOR);
        self.append(prev, change);
        self.limit_to(self.follower_bytes_max().max(newest));
    }

    /// The size limit of this backlog on a follower, derived from the slot's size.
    fn follower_bytes_max(&self) -> usize {
        (self.slot_bytes / FOLLOWER_BACKLOG_DIVISOR).min(FOLLOWER_BACKLOG_BYTES_MAX)
    }

    /// Adds the change that follows `prev` and counts its bytes, without applying any size limit.
    #[inline]
    fn append(&mut self, prev: Version, change: Change) {
        // An `Append` names only its first predecessor, so its receiver would not notice a gap.
        let newest = self.later.back().or(self.oldest.as_ref());
        debug_assert!(newest.is_none_or(|(_, newest)| newest.version == prev));
        self.bytes += change_bytes(&change);
        if self.oldest.is_none() {
            self.oldest = Some((prev, change));
        } else {
            self.later.push_back((prev, change));
        }
    }

    /// Drops the oldest changes until at most `bytes_max` bytes remain.
    #[inline]
    fn limit_to(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max {
            self.drop_oldest();
        }
    }

    /// Drops the changes that every follower has acknowledged, unless they are retained.
    pub(super) fn drop_acknowledged(&mut self, acked_by_all: Version) {
        if self.is_retained {
            return;
        }
        while self.oldest.as_ref().is_some_and(|(_, change)| change.version <= acked_by_all) {
            self.drop_oldest();
        }
        if self.later.is_empty() && self.later.capacity() <= FREED_CAPACITY_CHANGES_MAX {
            self.later = VecDeque::new();
        }
    }

    /// Touches the oldest change to warm the CPU cache. The returned number is meaningless.
    pub(super) fn prefetch(&self) -> u64 {
        self.oldest.as_ref().map_or(0, |(prev, _)| prev.seq)
    }

    /// Drops all changes, and keeps the slot's size.
    pub(super) fn clear(&mut self) {
        *self = Self { slot_bytes: self.slot_bytes, ..Self::default() };
    }

    /// The changes that follow `last`, if all of them are here. The match must be exact: a version
    /// between two others may be an uncommitted change of a deposed leader.
    pub(super) fn changes_after(&self, last: Version) -> Option<Changes> {
        Some(self.entries_after(last)?.map(|(_, change)| change.clone()).collect())
    }

    fn entries_after(&self, last: Version) -> Option<impl Iterator<Item = &(Version, Change)>> {
        let oldest = self.oldest.as_ref().filter(|(prev, _)| *prev == last);
        let search = || self.later.binary_search_by_key(&last, |(prev, _)| *prev).ok();
        let start = if oldest.is_some() { 0 } else { search()? };
        Some(oldest.into_iter().chain(self.later.range(start..)))
    }

    fn drop_oldest(&mut self) {
        if let Some((_, change)) = std::mem::replace(&mut self.oldest, self.later.pop_front()) {
            self.bytes -= change_bytes(&change);
        }
    }
}

/// A copy of the change that keeps no arena's chunk allocated.
fn unshared(change: &Change) -> Change {
    let kind = match &change.kind {
        ChangeKind::Data(records) if records.len() < UNCOPIED_RECORDS_BYTES_MIN => {
            ChangeKind::Data(Records::copy_from_slice(records))
        }
        other => other.clone(),
    };
    Change { version: change.version, kind }
}

/// The length of the change's records plus a fixed overhead.
fn change_bytes(change: &Change) -> usize {
    64 + match &change.kind {
        ChangeKind::Data(records) => records.len(),
        ChangeKind::Empty | ChangeKind::Config(_) => 0,
    }
}
