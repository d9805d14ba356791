//! Clock readings, which nodes attach to their replies to heartbeats.

use piccolo_schema::gossip_capnp::clock;
use piccolo_schema::time::UnixMillis;

/// Received times are clamped to this, about 9000 years, so that their sums cannot overflow.
const MILLIS_MAX: i64 = 1 << 48;

/// A node's clocks when it replied to a heartbeat. Gossip only transports it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct ClockReading {
    /// The time that its shards use.
    pub cluster_time: UnixMillis,
    /// How far its system clock is ahead of that; negative if it is behind.
    pub system_ahead_millis: i64,
    /// Whether its system clock has jumped in the last seconds.
    pub has_jumped: bool,
    /// Whether it has not compared its time with another node's since it started.
    pub is_unchecked: bool,
    /// Whether its time is unchecked, and earlier than the last block of its WAL.
    pub is_behind_wal: bool,
}

impl ClockReading {
    pub(crate) fn write(self, mut to: clock::Builder<'_>) {
        to.set_cluster_time(self.cluster_time.0);
        to.set_system_ahead(self.system_ahead_millis);
        to.set_jumped(self.has_jumped);
        to.set_unchecked(self.is_unchecked);
        to.set_behind_wal(self.is_behind_wal);
    }

    pub(crate) fn read(from: clock::Reader<'_>) -> Self {
        Self {
            cluster_time: UnixMillis(from.get_cluster_time().min(MILLIS_MAX.cast_unsigned())),
            system_ahead_millis: from.get_system_ahead().clamp(-MILLIS_MAX, MILLIS_MAX),
            has_jumped: from.get_jumped(),
            is_unchecked: from.get_unchecked(),
            is_behind_wal: from.get_behind_wal(),
        }
    }
}
