//! Cluster time: the wall-clock time that shards use, which one wrong system clock cannot change.
//!
//! Every clock is described by its [`Offset`] from this node's monotonic clock. An offset is
//! constant until its clock is set, so a jump shows at once, and old readings stay comparable. The
//! node chooses one offset, and its driver passes every reading of the system clock through
//! [`Offset::correct`]. `docs/operations/clocks.md` has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_gossip::ClockReading;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::{Moment, Now, UnixMillis};

use crate::lease_grants::LEASE_GRANT;

/// Clocks agree if they differ by at most this much. A larger change of one clock is a jump.
pub(crate) const SKEW_MILLIS_MAX: u64 = 1000;

/// A rejected system clock is used again once it is this close, so that the choice does not flap.
const RECOVERED_SKEW_MILLIS_MAX: u64 = SKEW_MILLIS_MAX / 2;

/// A reading of the system clock is used unchanged if it is this close to cluster time.
const UNCORRECTED_MILLIS_MAX: u64 = 100;

/// A system clock that is further than this from the majority is corrected, although it agrees.
/// Transactions would otherwise wait out the difference whenever one of their keys expires.
const CORRECTION_START_MILLIS: u64 = 150;

/// The correction ends at this difference, before [`Offset::correct`] would apply it only at times.
const CORRECTION_END_MILLIS: u64 = UNCORRECTED_MILLIS_MAX + 10;

/// The time between the readings for one peer while nothing changes. A reading in every reply would
/// add a fifth to the traffic of an idle cluster.
const READING_INTERVAL: Duration = Duration::from_secs(1);

/// How long a peer's reading counts: one reading may be lost.
const READING_AGE_MAX: Duration = Duration::from_secs(3);

/// How long a clock has no vote after a jump. By then the readings from before the jump have
/// expired, so two clocks that are wrong one after the other do not form a majority.
const JUMP_HOLD_DOWN: Duration = READING_AGE_MAX;

/// A wall clock minus a monotonic clock, in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Offset(i64);

impl Offset {
    /// The offset of this many milliseconds.
    pub const fn from_millis(millis: i64) -> Self {
        Self(millis)
    }

    /// The offset in milliseconds.
    pub const fn as_millis(self) -> i64 {
        self.0
    }

    /// Replaces the system clock's time in `now` unless it matches this offset.
    #[inline]
    pub fn correct(self, now: Now) -> Now {
        let wall = self.time_at(now.moment);
        if wall.0.abs_diff(now.wall.0) <= UNCORRECTED_MILLIS_MAX {
            now
        } else {
            Now { wall, ..now }
        }
    }

    fn between(wall: UnixMillis, moment: Moment) -> Self {
        Self(wall.0.cast_signed() - (moment.0 / 1000).cast_signed())
    }

    #[inline]
    fn time_at(self, moment: Moment) -> UnixMillis {
        UnixMillis((moment.0 / 1000).saturating_add_signed(self.0))
    }

    fn agrees_with(self, other: Self) -> bool {
        self.0.abs_diff(other.0) <= SKEW_MILLIS_MAX
    }
}

/// Chooses one node's cluster time from its own system clock and those of its peers.
#[derive(Debug)]
pub(crate) struct ClusterTime {
    chosen: Offset,
    system: Offset,
    /// Whether `system` is accepted. Then `chosen` follows it, unless it `is_corrected`.
    uses_system: bool,
    is_corrected: bool,
    /// Whether a majority of the system clocks agree.
    has_majority: bool,
    /// Whether `chosen` was compared with a peer's time, or there was no peer to compare it with.
    is_checked: bool,
    /// When the system clock jumped, during the hold-down.
    jumped_at: Option<Moment>,
    /// The time of the last block in the WAL at the start.
    pub(crate) wal_time: UnixMillis,
    samples: BTreeMap<NodeId, Sample>,
    /// When each peer last got a reading, unless the next one is due.
    readings_sent: BTreeMap<NodeId, Moment>,
}

/// A peer's reading, which it took between `sent` and `received`.
#[derive(Clone, Copy, Debug)]
struct Sample {
    reading: ClockReading,
    sent: Moment,
    received: Moment,
}

impl ClusterTime {
    /// Starts with the unchecked time of the system clock.
    pub(crate) fn new(now: Now) -> Self {
        let system = Offset::between(now.wall, now.moment);
        Self {
            chosen: system,
            system,
            uses_system: true,
            is_corrected: false,
            has_majority: false,
            is_checked: false,
            jumped_at: None,
            wal_time: UnixMillis(0),
            samples: BTreeMap::new(),
            readings_sent: BTreeMap::new(),
        }
    }

    pub(crate) fn offset(&self) -> Offset {
        self.chosen
    }

    pub(crate) fn is_checked(&self) -> bool {
        self.is_checked
    }

    /// How far the system clock is ahead of cluster time; zero while it is accepted.
    pub(crate) fn system_ahead_millis(&self) -> i64 {
        self.system.0 - self.reported().0
    }

    /// The time that peers are told. They would take a small correction for a wrong clock.
    fn reported(&self) -> Offset {
        if self.is_corrected { self.system } else { self.chosen }
    }

    /// Whether the system clock is rejected, and not just part of a correction of all clocks.
    pub(crate) fn is_system_wrong(&self) -> bool {
        !self.uses_system && (self.has_majority || self.jumped_at.is_none())
    }

    /// How far a peer's system clock is ahead of cluster time, if this node or the peer rejects it.
    pub(crate) fn peer_ahead_millis(&self, peer: NodeId) -> Option<i64> {
        let sample = self.samples.get(&peer)?;
        let system = sample.system(self.chosen);
        if system.agrees_with(self.chosen) {
            Some(sample.reading.system_ahead_millis).filter(|ahead| *ahead != 0)
        } else {
            Some(system.0 - self.chosen.0)
        }
    }

    /// Records a reading of the system clock.
    pub(crate) fn observe(&mut self, now: Now) {
        let (system, jumped_before) = (Offset::between(now.wall, now.moment), self.jumped_at);
        self.jumped_at.take_if(|at| now.moment.since(*at) >= JUMP_HOLD_DOWN);
        if !system.agrees_with(self.system) {
            self.jumped_at = Some(now.moment);
        }
        self.system = system;
        let has_changed = self.jumped_at != jumped_before;
        self.readings_sent.retain(|_, at| !has_changed && now.moment.since(*at) < READING_INTERVAL);
    }

    /// The reading for a reply to `peer`, if one is due or `is_needed`. It is recorded as sent.
    pub(crate) fn reading_for(
        &mut self,
        peer: NodeId,
        is_needed: bool,
        now: Moment,
    ) -> Option<ClockReading> {
        (is_needed || !self.readings_sent.contains_key(&peer)).then(|| {
            self.readings_sent.insert(peer, now);
            self.reading(now)
        })
    }

    /// Records the reading in a reply to the request sent at `sent`, unless the reply took too long
    /// to grant a lease. Returns whether [`Self::choose`] is urgent.
    pub(crate) fn record(
        &mut self,
        peer: NodeId,
        reading: ClockReading,
        sent: Moment,
        now: Moment,
    ) -> bool {
        let is_overtaken = self.samples.get(&peer).is_some_and(|known| known.sent > sent);
        if sent > now || now.since(sent) > LEASE_GRANT || is_overtaken {
            return false;
        }
        self.samples.insert(peer, Sample { reading, sent, received: now });
        !self.is_checked || self.peer_ahead_millis(peer).is_some()
    }

    /// Chooses the time. `peers` are the other nodes whose clocks vote. Without any, the system
    /// clock is a majority only if this node `may_decide_alone`.
    pub(crate) fn choose(&mut self, now: Moment, peers: &BTreeSet<NodeId>, may_decide_alone: bool) {
        self.samples.retain(|id, it| peers.contains(id) && now.since(it.sent) < READING_AGE_MAX);
        let voters = (peers.len() + 1).max(if may_decide_alone { 1 } else { 2 });
        let majority = self.majority_clock(voters);
        let reference = majority.or_else(|| self.initial_time(now));
        self.has_majority = majority.is_some();
        self.is_checked |= reference.is_some();
        // A time that was never checked is no better than a clock that has been set since.
        let is_reset = !self.is_checked && self.jumped_at.is_none();
        let reference = reference.unwrap_or(if is_reset { self.system } else { self.chosen });
        let skew_max = if self.uses_system { SKEW_MILLIS_MAX } else { RECOVERED_SKEW_MILLIS_MAX };
        self.uses_system = self.system.0.abs_diff(reference.0) <= skew_max
            // A clock that the majority needs is not rejected.
            || self.has_majority && self.peer_votes_for(reference) <= voters / 2;
        let corrected = self.corrected(reference, voters).filter(|_| self.uses_system);
        self.is_corrected = corrected.is_some();
        self.chosen = corrected.unwrap_or(if self.uses_system { self.system } else { reference });
    }

    /// The time that replaces a slightly wrong system clock. A correction starts if a majority is
    /// close to `reference`, and lasts while any peer confirms it, so a crash moves no time.
    fn corrected(&self, reference: Offset, voters: usize) -> Option<Offset> {
        let peers_close_to = |time: Offset| {
            self.peer_clocks().filter(|it| it.0.abs_diff(time.0) <= UNCORRECTED_MILLIS_MAX).count()
        };
        let time = if peers_close_to(reference) > voters / 2 {
            reference
        } else {
            Some(self.chosen).filter(|it| self.is_corrected && peers_close_to(*it) > 0)?
        };
        let tolerated =
            if self.is_corrected { CORRECTION_END_MILLIS } else { CORRECTION_START_MILLIS };
        (self.system.0.abs_diff(time.0) > tolerated && self.system.agrees_with(time))
            .then_some(time)
    }

    /// The median of the system clocks, if more than half of the voters agree with it.
    fn majority_clock(&self, voters: usize) -> Option<Offset> {
        let own = self.jumped_at.is_none().then_some(self.system);
        let mut clocks: Vec<Offset> = self.peer_clocks().chain(own).collect();
        clocks.sort_unstable();
        let median = *clocks.get(clocks.len().checked_sub(1)? / 2)?;
        let votes = clocks.iter().filter(|clock| clock.agrees_with(median)).count();
        (votes > voters / 2).then_some(median)
    }

    fn peer_votes_for(&self, offset: Offset) -> usize {
        self.peer_clocks().filter(|clock| clock.agrees_with(offset)).count()
    }

    /// The system clocks of the peers that have a vote now.
    fn peer_clocks(&self) -> impl Iterator<Item = Offset> {
        let steady = self.samples.values().filter(|sample| !sample.reading.has_jumped);
        steady.map(|sample| sample.system(self.chosen))
    }

    /// The time for a node that has just started and finds no majority: a checked time, or else the
    /// earliest that is not known to be behind. An early time expires no stored key.
    fn initial_time(&self, now: Moment) -> Option<Offset> {
        if self.is_checked || self.samples.is_empty() {
            return None;
        }
        let peers = self.samples.values().map(|it| (it.reading, it.offset(0, self.chosen)));
        let all = peers.chain([(self.reading(now), self.chosen)]);
        let is_behind = |it: &ClockReading, offset: Offset| {
            it.is_behind_wal
                || it.is_unchecked && offset.time_at(now).0 + SKEW_MILLIS_MAX < self.wal_time.0
        };
        let (_, time) =
            all.min_by_key(|(it, offset)| (it.is_unchecked, is_behind(it, *offset), *offset))?;
        // Without a WAL, a node cannot tell that its clock is behind. So a peer chooses first.
        let is_only_own = !self.samples.values().any(|it| it.offset(0, time).agrees_with(time));
        (!is_only_own || self.wal_time.0 > 0).then_some(time)
    }

    fn reading(&self, now: Moment) -> ClockReading {
        let mut reading = ClockReading::default();
        reading.cluster_time = self.reported().time_at(now);
        reading.system_ahead_millis = self.system_ahead_millis();
        reading.has_jumped = self.jumped_at.is_some();
        reading.is_unchecked = !self.is_checked;
        reading.is_behind_wal = !self.is_checked && reading.cluster_time < self.wal_time;
        reading
    }
}

impl Sample {
    fn system(&self, near: Offset) -> Offset {
        self.offset(self.reading.system_ahead_millis, near)
    }

    /// The offset of a clock that is `ahead_millis` ahead of the peer's cluster time. Of the values
    /// that the round trip allows, it is the closest to `near`: a delay never looks like skew.
    fn offset(&self, ahead_millis: i64, near: Offset) -> Offset {
        let at = |moment| Offset::between(self.reading.cluster_time, moment).0 + ahead_millis;
        // Both ends truncate to milliseconds.
        Offset(near.0.clamp(at(self.received) - 2, at(self.sent) + 2))
    }
}

#[cfg(test)]
mod tests;
