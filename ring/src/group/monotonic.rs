//! Monotonicity assertions: the steps by which a replica's era, term, last version, commit version
//! and config advance.
//!
//! Each step asserts its direction in release builds too: a replica that went backwards would
//! acknowledge or serve lost writes, and a crash is safer than that. No message may reach an
//! assertion, so the receiving code checks or clamps whatever a peer claims before it gets here.
//!
//! Four resets bypass these steps: a higher era blanks the replica, a snapshot replaces its
//! versions and config (a new leader may know a lower commit version), [`Group::discard_entries`]
//! empties it, and [`Group::start_new_era`] replaces its config.

use piccolo_schema::ids::{Era, NodeId, Term, Version};
use piccolo_schema::slot_message::Config;

use super::Group;
use super::disk::Disk;
use super::placeholder::VoteReservation;

#[cfg(test)]
mod tests;

impl Group {
    /// Sets the term. Panics if it is lower: terms never decrease within an era.
    pub(super) fn advance_term(&mut self, term: Term) {
        assert!(term >= self.term, "the term goes backwards");
        self.term = term;
    }

    /// Blanks the replica for a higher era, whose term may be lower. Keeps only its identity,
    /// safeguards, disk mode and `is_new_to_slot`. Panics if the era is not higher.
    pub(super) fn advance_era(&mut self, era: Era, term: Term) {
        assert!(era > self.era, "the era does not increase");
        let Self { is_new_to_slot, safeguards, .. } = *self;
        let disk = self.disk.map(|disk| Disk::new(disk.mode));
        *self = Self {
            is_new_to_slot,
            safeguards,
            disk,
            ..Self::new_empty(self.me, self.slot, era, term)
        };
    }

    /// Sets the last version. Panics unless it is higher, and of a term the replica has reached.
    #[inline]
    pub(super) fn advance_last_version(&mut self, version: Version) {
        assert!(
            version_sort_key(version) > version_sort_key(self.last),
            "the last version does not increase"
        );
        assert!(version.term <= self.term, "a change belongs to a future term");
        self.last = version;
    }

    /// Sets the commit version. Panics if it would decrease, or pass the last version.
    #[inline]
    pub(super) fn advance_commit(&mut self, version: Version) {
        assert!(
            version_sort_key(version) >= version_sort_key(self.committed),
            "the commit version goes backwards"
        );
        assert!(
            version_sort_key(version) <= version_sort_key(self.last),
            "the commit version passes the last version"
        );
        self.committed = version;
    }

    /// Sets both the last and the commit version, for every write on the fast path. A higher
    /// sequence number in the term of the last version passes all four assertions, since earlier
    /// steps have asserted that this term is reached and that the commit version is not past the
    /// last version. Any other version takes the two checked steps.
    #[inline]
    pub(super) fn advance_last_and_commit(&mut self, version: Version) {
        if version.term == self.last.term && version.seq > self.last.seq {
            debug_assert!(version.term <= self.term && version > self.committed);
            (self.last.seq, self.committed) = (version.seq, version);
        } else {
            self.advance_last_then_commit(version);
        }
    }

    /// The slow path of [`Self::advance_last_and_commit`], with the checks of both setters.
    #[cold]
    #[inline(never)]
    fn advance_last_then_commit(&mut self, version: Version) {
        self.advance_last_version(version);
        self.advance_commit(version);
    }

    /// Adopts the config that the change `at` carries, and resets the vote reservation. Panics
    /// unless `at` is later than the change that carried the current config.
    pub(super) fn advance_config(&mut self, config: Config, at: Version) {
        assert!(at > self.config_at, "the config goes backwards");
        self.config_at = at;
        self.config = config;
        self.vote_reservation = VoteReservation::Replicated;
    }

    /// Panics if `voters` adds or removes more than one voter. With single changes, majorities of
    /// consecutive configs overlap.
    pub(super) fn assert_single_voter_change(&self, voters: &[NodeId]) {
        let old = &self.config.voters[..];
        let mut changed =
            old.iter().chain(voters).filter(|node| old.contains(node) != voters.contains(node));
        let first = changed.next();
        assert!(changed.all(|node| Some(node) == first), "a config changes more than one voter");
    }
}

/// An integer with the same order as versions. It compares in two instructions, where the derived
/// order takes about ten.
#[inline]
fn version_sort_key(version: Version) -> u128 {
    (u128::from(version.term.0) << 64) | u128::from(version.seq)
}
