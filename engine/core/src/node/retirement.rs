//! Retired members: absent ones that the cluster does without, until they return.
//! `docs/internals/retirement.md` explains the design.

mod proposer;
mod replacements;

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_gossip::{Member, State};
use piccolo_schema::time::UnixMillis;

use super::{NodeAction, NodeState, Outputs};
use crate::shard::storable::HIDE_RETIRED_AFTER;
use crate::simulation::Path;
use crate::users::{MemberRecord, Stage, StoredSettings};
pub(super) use proposer::RetirementProposer;

/// What operators need to know of a retired member that is absent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retirement {
    /// A node has joined in its absence, so it is no reason for a warning.
    pub is_replaced: bool,
    /// It has been retired for so long that lists and metrics omit it.
    pub is_hidden: bool,
}

/// The cluster's decisions about its members, as this node has them.
#[derive(Debug, Default)]
pub(super) struct Retirements {
    records: BTreeMap<String, MemberRecord>,
    /// They have changed since the view was built.
    has_new_records: bool,
    /// An operator has removed all full members, so the others count again.
    are_void: bool,
    hide_after: Duration,
    pub(super) wall_time: UnixMillis,
}

impl Retirements {
    fn stage_of(&self, member: &Member) -> Stage {
        match self.records.get(&member.name).filter(|_| !self.are_void) {
            // It has run since, so the cluster must decide again.
            Some(it) if it.stage == Stage::Retired && member.generation > it.generation => {
                Stage::Pending
            }
            Some(it) => it.stage,
            None => Stage::Full,
        }
    }

    /// Whether a member may vote and hold slots.
    pub(super) fn is_full_member(&self, member: &Member) -> bool {
        self.stage_of(member) == Stage::Full
    }

    /// Whether a member is retired and has not returned, so that nothing waits for it.
    pub(super) fn is_retired(&self, member: &Member) -> bool {
        is_absent(member) && self.stage_of(member) == Stage::Retired
    }

    pub(super) fn retirement_of(&self, member: &Member) -> Option<Retirement> {
        let record = self.records.get(&member.name).filter(|_| self.is_retired(member))?;
        let age = Duration::from_millis(self.wall_time.0.saturating_sub(record.retired_at_millis));
        Some(Retirement {
            is_replaced: record.replaced_by.is_some(),
            is_hidden: age >= self.hide_after,
        })
    }
}

impl NodeState {
    pub(super) fn counts_toward_majority(&self, member: &Member) -> bool {
        member.state != State::Left && self.retirements.is_full_member(member)
    }

    /// The members that are not retired.
    pub(super) fn expected_members(&self) -> impl Iterator<Item = &Member> {
        self.members().filter(|member| !self.retirements.is_retired(member))
    }

    /// Takes the records of a new settings table, and logs those that have changed.
    pub(super) fn adopt_member_records(&mut self, table: &StoredSettings, outputs: &mut Outputs) {
        let seconds = table.value(HIDE_RETIRED_AFTER).unwrap_or(default_hide_after());
        let retirements = &mut self.retirements;
        retirements.hide_after = Duration::from_secs(seconds.parse().unwrap_or(u64::MAX));
        let before = std::mem::replace(&mut retirements.records, table.member_records().collect());
        let after = &retirements.records;
        retirements.has_new_records |= before != *after;
        let stage = |records: &BTreeMap<_, MemberRecord>, name| {
            records.get(name).map_or(Stage::Full, |it| it.stage)
        };
        for Member { name, .. } in self.gossip.members() {
            let text = match (stage(&before, name), stage(after, name)) {
                // A new node learns of all earlier retirements at once.
                (Stage::Full | Stage::Pending, Stage::Retired) if self.was_ready => {
                    Path::Retirement.count();
                    format!("{name} is retired: nothing waits for it, and it may return")
                }
                (Stage::Pending | Stage::Retired, Stage::Full) => {
                    Path::ReturnFromRetirement.count();
                    format!("{name} has returned, and is a full member again")
                }
                _ => continue,
            };
            outputs.push(NodeAction::Say(text));
        }
    }

    /// Applies the records to the current members. Call it before building the view.
    pub(super) fn apply_member_records(&mut self) {
        let Self { gossip, retirements, .. } = self;
        retirements.are_void = false;
        retirements.are_void = !gossip
            .members()
            .any(|it| (it.state.is_live() || is_absent(it)) && retirements.is_full_member(it));
        let retired = gossip.members().filter(|it| retirements.is_retired(it));
        gossip.set_retired(retired.map(|it| it.id).collect());
        gossip.set_own_retirement(self.last_tick, !retirements.is_full_member(gossip.me()));
        let has_new_records = std::mem::take(&mut retirements.has_new_records);
        let was_present =
            |it: &Member| it.state.is_live() && !self.majority_tracker.has_missed(it.id);
        if has_new_records
            && self.members().all(|it| was_present(it) || !self.counts_toward_majority(it))
        {
            // Only the retired members were missing, so there is no other side of a partition.
            self.majority_tracker.skip_hold_down();
        }
    }
}

/// The value of `hide-retired-after` unless the cluster stores one.
pub(super) fn default_hide_after() -> &'static str {
    let row = piccolo_admin_api::settings::row(HIDE_RETIRED_AFTER);
    row.and_then(|it| it.default).expect("the setting has a default")
}

/// Whether a member is dead or stopped, and has neither left nor been removed.
pub(super) fn is_absent(member: &Member) -> bool {
    member.state == State::Dead || member.has_stopped()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use piccolo_schema::ids::NodeId;
    use piccolo_schema::time::Moment;

    use super::*;

    fn dead_member(generation: u64) -> Member {
        let address = SocketAddr::from(([10, 0, 0, 1], 7380));
        Member {
            name: "a".into(),
            id: NodeId(1),
            generation,
            incarnation: 1,
            state: State::Dead,
            said: State::Alive,
            peer: address,
            client: address,
            cluster_client: address,
            admin: address,
            zone: String::new(),
            weight: 1,
            shards: 1,
            copies: 3,
            returns: false,
            protocol: (1, 1),
            features: 0,
            accusers: Vec::new(),
            since: Moment(0),
        }
    }

    #[test]
    fn a_retirement_does_not_cover_a_later_run_of_its_member() {
        let record = MemberRecord { stage: Stage::Retired, generation: 5, ..Default::default() };
        let retirements =
            Retirements { records: [("a".into(), record)].into(), ..Retirements::default() };
        let stages = [5, 6].map(|generation| retirements.stage_of(&dead_member(generation)));
        assert_eq!(stages, [Stage::Retired, Stage::Pending]);
    }
}
