//! Recovery of slots that no election can give a leader.

pub(super) mod losses;
pub(super) mod poll;
pub(super) mod quorum_loss;
