//! Persistence of the roster. No replica is sent to a member, or accepted from it, before its name
//! is on disk: otherwise recovery after a power failure would not wait for that member.
//!
//! Links, heartbeats and requests move no replica, so they do not wait for a disk that may be bad.

use std::collections::BTreeSet;

use piccolo_gossip::{Member, Roster, State};
use piccolo_schema::features;

use super::NodeState;
use super::view::instances::Instances;
use crate::shard::{PollMembers, PollMode};

/// What a node persists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Persistence {
    /// Nothing: it has no data directory.
    #[default]
    Nothing,
    /// The roster: its cluster and the members.
    Members,
    /// The roster and its keys.
    Keys,
}

/// The latest roster, and how much of it is durable.
#[derive(Debug, Default)]
pub(super) struct RosterState {
    /// The last roster submitted for writing.
    roster: Roster,
    /// How many rosters have been submitted for writing.
    submitted_write_count: u64,
    /// Names that are on disk, whichever of the submitted rosters is there.
    member_names_on_disk: BTreeSet<String>,
    /// The node started with a roster, and has not yet known a leader for every slot.
    pub(super) is_resuming: bool,
}

impl RosterState {
    /// The state of a node that found this roster on its disk.
    pub(super) fn resume(roster: Roster) -> Self {
        Self {
            member_names_on_disk: expected_member_names(&roster),
            roster,
            submitted_write_count: 0,
            is_resuming: true,
        }
    }

    /// Returns the roster with its number if it differs from the last one, and so must be written.
    /// Names that it no longer lists stop counting as durable at once.
    pub(super) fn update(&mut self, roster: Roster) -> Option<(u64, Roster)> {
        (roster != self.roster).then(|| {
            self.member_names_on_disk =
                &self.member_names_on_disk & &expected_member_names(&roster);
            (self.submitted_write_count, self.roster) = (self.submitted_write_count + 1, roster);
            (self.submitted_write_count, self.roster.clone())
        })
    }

    /// Records that the roster with this number is durable, unless a later one has been submitted.
    /// Returns whether that made more member names durable.
    pub(super) fn on_durable(&mut self, number: u64) -> bool {
        let has_new_names = number == self.submitted_write_count
            && self.member_names_on_disk.len() < self.roster.expected().count();
        if has_new_names {
            self.member_names_on_disk = expected_member_names(&self.roster);
        }
        has_new_names
    }

    /// Whether the roster on disk is sure to list the member with this name.
    pub(super) fn is_durable(&self, name: &str) -> bool {
        self.member_names_on_disk.contains(name)
    }

    /// The members that a recovery poll has to query before a leaderless slot can recover.
    pub(super) fn recovery_poll_members(&self, state: &NodeState) -> PollMembers {
        let (gossip, instances) = (&state.gossip, &state.member_instances);
        let all = || state.expected_members().filter(|it| it.may_hold_data());
        let others = || all().filter(|member| member.id != gossip.me().id);
        let wiped = gossip.members().filter(|member| has_lost_replicas(member, instances));
        let calls = match (all().any(Member::has_disk), self.is_resuming) {
            (true, _) => PollMode::Always,
            (false, true) => PollMode::UntilRouted,
            (false, false) => PollMode::Never,
        };
        PollMembers {
            calls,
            others: others().map(|member| member.id).collect(),
            // Ids are random.
            digest: all().fold(0, |digest, member| digest ^ (member.id.0 >> 32) as u32),
            wiped: wiped.map(|member| member.id).collect(),
        }
    }
}

/// Whether a member's replicas were lost without being handed over.
fn has_lost_replicas(member: &Member, instances: &Instances) -> bool {
    if member.state == State::Left {
        let was_removed = member.said != State::Left;
        return was_removed || member.has_stopped() && !member.has_disk();
    }
    !has_kept_wal(member)
        && instances.superseded_and_successor_ids().any(|(_, next)| next == member.id)
}

/// Whether a member started with the WAL of an earlier process.
pub(super) fn has_kept_wal(member: &Member) -> bool {
    let marks = features::KEPT_DIRECTORY | features::RESTARTED_WITH_WAL;
    member.has_disk() && member.features & marks != 0
}

/// The names of the roster's members that may come back.
fn expected_member_names(roster: &Roster) -> BTreeSet<String> {
    roster.expected().map(|listed| listed.name.clone()).collect()
}
