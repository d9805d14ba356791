//! Safeguards against acknowledging a write that only one replica holds.

use super::{Effect, Group};

/// Switches that keep a shrinking group from losing acknowledged writes. Set by the caller, which
/// knows the cluster's members and settings. All are off by default.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Safeguards {
    /// A leader that is the only voter acknowledges no write.
    pub needs_two_voters: bool,
    /// A leader replaces a stopped third voter by a [placeholder](super::placeholder_for).
    pub reserves_votes: bool,
}

impl Group {
    /// Applies these safeguards from now on.
    pub fn set_safeguards(&mut self, safeguards: Safeguards) {
        self.safeguards = safeguards;
    }

    /// Whether a serving leader may execute writes. Otherwise they wait for a second voter.
    pub fn takes_writes(&self) -> bool {
        !self.safeguards.needs_two_voters || self.config.voters.len() > 1
    }

    /// Emits `Abandon` if this leader has uncommitted changes and is now the only voter where two
    /// are required: the next commit would acknowledge writes that no other replica may hold.
    pub(super) fn abandon_unreplicated_writes(&self, out: &mut Vec<Effect>) {
        if self.is_leader() && !self.takes_writes() && self.committed < self.last {
            out.push(Effect::Abandon);
        }
    }
}
