//! What a shard counts and measures, for others to read.

pub(crate) mod calls;
pub(crate) mod counters;
pub(crate) mod disk;
pub(crate) mod durations;
pub(crate) mod gauge;
pub(crate) mod load;
pub(crate) mod peers;
pub(crate) mod pulse;
pub(crate) mod scripts;
pub(crate) mod slow;
