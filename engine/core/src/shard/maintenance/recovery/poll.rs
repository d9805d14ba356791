//! The recovery poll, for leaderless slots whose replicas may be on disk: every member reports what
//! it holds, and the most recent replica recovers the slot. `docs/internals/replication.md`
//! explains why that is safe.

mod checksums;
mod messages;
mod unneeded_replicas;
mod verdict;
mod window;

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_ring::group::{Group, Lane, is_placeholder, placeholder_for};
use piccolo_schema::ids::{NodeId, Slot, Term, Version};
use piccolo_schema::slot_message::{Config, DiskInfo, SlotMessage};
use piccolo_schema::time::Moment;
use piccolo_store::slot_set::SlotSet;

use crate::shard::context::Context;
use crate::shard::context::losses::Loss;
use crate::shard::context::members::PollMode;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::protocol::replica::{PollMessage, ReplicaStatus, Role};
use crate::shard::replicas::activation::raise_era_to_wall_clock;
use checksums::InactiveChecksums;
use messages::{ANSWER_VALIDITY, confirm_unneeded_when_durable, query_number_at, replica_status};
use unneeded_replicas::UnneededInactiveReplicas;
use verdict::{Verdict, decide_recovery_verdict, lacks_a_majority, may_lack_writes, tie_breaker};
use window::QueryWindow;

/// The number of parts in which a shard's slots are scanned, one every 50 ms.
const PARTS_PER_SCAN: usize = 16;

/// The delay before polling for a slot that has had a leader, so that an election can come first.
const POLL_DELAY: Duration = Duration::from_secs(1);

/// That delay while the last known leader is reachable, and so most likely still leads. Also that
/// of a durable voter after its start, whose slots most likely elect a leader.
const POLL_DELAY_WITH_REACHABLE_LEADER: Duration = Duration::from_secs(4);

/// The recovery polls of a shard.
#[derive(Debug, Default)]
pub(crate) struct RecoveryPolls {
    /// The index of the next slot to scan.
    next_slot_index: usize,
    /// The other members that are reachable.
    reachable: Vec<NodeId>,
    polls: BTreeMap<Slot, RecoveryPoll>,
    /// Slots whose leader may have stepped down: it has polled about them, or a poll found no
    /// leader.
    slots_with_doubtful_leader: SlotSet,
    /// Slots that this node would recover from an inactive replica if the unreachable members were
    /// removed.
    pub(crate) slots_awaiting_member_removal: SlotSet,
    unneeded_replicas: UnneededInactiveReplicas,
    checksums: InactiveChecksums,
    in_flight_query_window: QueryWindow,
}

/// The recovery poll for one slot.
#[derive(Debug)]
struct RecoveryPoll {
    /// When it starts, or started.
    start_at: Moment,
    /// The delay is over and the members are being queried; before that the poll is only planned.
    has_begun: bool,
    /// The local replica's state when the poll was planned. A change invalidates the answers.
    replica_state: ReplicaStateAtPoll,
    /// What each member that has answered holds of the slot.
    answers: Vec<(NodeId, ReplicaStatus)>,
    /// The checksums of the inactive replicas among the answers.
    checksums: Vec<(NodeId, u64)>,
}

/// The local replica's role, and the version of its config. For an inactive replica, its last
/// version.
type ReplicaStateAtPoll = (Role, Version);

impl RecoveryPolls {
    /// Whether a poll is planned or running for a slot.
    pub(crate) fn has_poll(&self, slot: Slot) -> bool {
        self.polls.contains_key(&slot)
    }

    /// Cancels all polls, because the membership has changed and their answers are invalid.
    pub(crate) fn cancel_all(&mut self) {
        self.polls.clear();
    }

    /// Advances the polls of the next part of the slots, as far as earlier queries have been
    /// answered, and checks for unneeded inactive replicas. Cancels all polls if none can be
    /// needed.
    pub(crate) fn scan_next_part(&mut self, slots: &mut Replicas, env: &mut ShardEnv) {
        let poll_members = &env.context.members.roll;
        let has_all = poll_members.others.is_empty()
            && env.context.report.sole_replicas == slots.local_slots.len() as u64;
        if poll_members.calls == PollMode::Never || has_all || env.context.is_cache() {
            self.polls.clear();
            return;
        }
        self.reachable = poll_members
            .others
            .iter()
            .copied()
            .filter(|node| env.peers.is_reachable(*node))
            .collect();
        let (now, part) =
            (env.context.now.moment, slots.local_slots.len().div_ceil(PARTS_PER_SCAN));
        for _ in 0..self.in_flight_query_window.queries_available(part, &self.reachable, now) {
            let slot = slots.slot_at(self.next_slot_index);
            self.next_slot_index = (self.next_slot_index + 1) % slots.local_slots.len();
            self.unneeded_replicas.check_slot(slots, env, slot);
            if self.needs_poll(slots, env, slot) {
                self.advance_poll(slots, env, slot);
                self.act_on_answers(slots, env, slot);
            } else {
                self.polls.remove(&slot);
                self.mark_stranded(slots, slot, false);
            }
        }
    }

    /// Whether a slot may be leaderless, and this node may be the one to recover it.
    fn needs_poll(&self, slots: &mut Replicas, env: &ShardEnv, slot: Slot) -> bool {
        let (poll_members, me) = (&env.context.members.roll, env.context.me);
        let leader = slots.routes.get(slot).leader;
        if poll_members.calls == PollMode::UntilRouted && leader.is_some() {
            return false;
        }
        let reaches_all = self.reachable.len() == poll_members.others.len();
        let is_led = self.reachable.contains(&leader);
        match replica_status(slots, slot).role {
            Role::Inactive => reaches_all || !is_led,
            _ if !reaches_all => false,
            Role::Absent => {
                let yields = |node: &NodeId| tie_breaker(slot, *node) < tie_breaker(slot, me);
                !is_led && poll_members.others.iter().all(yields)
            }
            Role::Follower => {
                !is_led
                    || slots.group(slot).map(Group::leader) != Some(leader)
                    || self.slots_with_doubtful_leader.contains(slot)
            }
            Role::Leader => !slots.may_serve(&env.context, slots.slot_index(slot)),
        }
    }

    /// Plans a poll for a slot, or queries the members that have not answered yet.
    fn advance_poll(&mut self, slots: &Replicas, env: &mut ShardEnv, slot: Slot) {
        let (now, replica_state) = (env.context.now.moment, replica_state(slots, slot));
        let delay = match slots.routes.get(slot).leader {
            leader if self.reachable.contains(&leader) => POLL_DELAY_WITH_REACHABLE_LEADER,
            NodeId::NONE if slots.stores_votes() => POLL_DELAY_WITH_REACHABLE_LEADER,
            NodeId::NONE => Duration::ZERO,
            _ => POLL_DELAY,
        };
        let planned = || RecoveryPoll {
            start_at: now + delay,
            has_begun: false,
            replica_state,
            answers: Vec::new(),
            checksums: Vec::new(),
        };
        let poll = self.polls.entry(slot).or_insert_with(planned);
        if !poll.is_valid(now, replica_state) {
            *poll = planned();
        }
        if poll.start_at > now {
            return;
        }
        if !poll.has_begun {
            (poll.start_at, poll.has_begun) = (now, true);
        }
        let query = PollMessage::StatusQuery(env.context.members.roll.digest);
        for node in self.reachable.iter().filter(|node| !poll.has_answer_of(**node)) {
            env.peers.send(
                *node,
                Lane::Ordinary,
                query.message(slot, query_number_at(poll.start_at)),
            );
            self.in_flight_query_window.record_query(*node, slot, now);
        }
    }

    /// Whether any slot has a poll.
    #[inline]
    pub(crate) fn is_polling(&self) -> bool {
        !self.polls.is_empty()
    }

    /// Answers a poll query, or records an answer, which may complete the poll and recover the
    /// slot. Returns true if the message must not reach the local replica.
    pub(crate) fn receive_message(
        &mut self,
        slots: &mut Replicas,
        env: &mut ShardEnv,
        (from, message, info): (NodeId, &SlotMessage, DiskInfo),
        (poll_message, number): (PollMessage, u32),
    ) -> bool {
        let (slot, poll_members) = (message.slot, &env.context.members.roll);

        match poll_message {
            PollMessage::StatusQuery(_)
                if number == 0 && slots.inactive_replica(slot).is_none() =>
            {
                return false;
            }
            // One of the two nodes does not know all members, so the poll must not complete yet.
            PollMessage::StatusQuery(digest) if number != 0 && digest != poll_members.digest => {}
            PollMessage::StatusQuery(_) => {
                if slots.group(slot).is_some_and(|group| group.leader() == from) {
                    self.slots_with_doubtful_leader.insert(slot);
                }
                let mut answer =
                    PollMessage::Status(replica_status(slots, slot)).message(slot, number);
                let checksum = self.checksums.of(slots, &env.context, slot);
                let info = checksum.map_or(DiskInfo::None, DiskInfo::Checksum);
                env.peers.send_with_disk_info(from, Lane::Ordinary, &mut answer, info);
            }
            PollMessage::Status(held) => {
                self.in_flight_query_window.record_answer(from, slot, env.context.now.moment);
                if let Some(poll) = self.polls.get_mut(&slot)
                    && number == query_number_at(poll.start_at)
                    && poll.has_begun
                    && !poll.has_answer_of(from)
                {
                    poll.answers.push((from, held));
                    if let DiskInfo::Checksum(checksum) = info {
                        poll.checksums.push((from, checksum));
                    }
                    self.act_on_answers(slots, env, slot);
                }
            }
            PollMessage::DurableQuery => {
                confirm_unneeded_when_durable(slots, env, from, slot, number);
            }
            PollMessage::Durable => {
                self.unneeded_replicas.on_leader_confirmed_durable(slots, slot, number);
            }
        }
        message.term == Term(0)
    }

    /// Once all reachable members have answered, decides a poll and plans the next. Recovers the
    /// slot or drops the local replica only if every member has answered; otherwise may mark it
    /// stranded.
    fn act_on_answers(&mut self, slots: &mut Replicas, env: &mut ShardEnv, slot: Slot) {
        let (now, me) = (env.context.now.moment, env.context.me);
        let Some(poll) = self.polls.get_mut(&slot).filter(|poll| poll.has_begun) else { return };
        if !poll.is_valid(now, replica_state(slots, slot)) || !poll.has_answers_of(&self.reachable)
        {
            return;
        }
        let is_complete = poll.has_answers_of(&env.context.members.roll.others);
        let (own, mut all) = (replica_status(slots, slot), std::mem::take(&mut poll.answers));
        all.push((me, own));
        let checksums = std::mem::take(&mut poll.checksums);
        self.checksums.exclude_damaged(slots, env, slot, &mut all, checksums);
        let is_led = all.iter().any(|(_, held)| held.role == Role::Leader);
        (poll.start_at, poll.has_begun) =
            (now + if is_led { POLL_DELAY_WITH_REACHABLE_LEADER } else { POLL_DELAY }, false);
        self.slots_with_doubtful_leader.set(slot, own.is_active() && !is_led);
        let config = slots.group(slot).filter(|_| own.is_active()).map(Group::config);
        let verdict = decide_recovery_verdict(slot, me, config, &all);
        let (wiped, target) = (&env.context.members.roll.wiped, &env.context.target);
        let is_doubtful = may_lack_writes(config, &all, target.placement.replicas(), wiped)
            || config.is_some_and(|config| may_have_missed_successor(&env.context, config))
            || config.is_some_and(|config| slots.stores_votes() && lacks_a_majority(config, &all));
        self.mark_stranded(slots, slot, verdict == Verdict::Recover && !is_complete);
        match verdict {
            Verdict::Recover if is_complete => {
                recover_slot(slots, env, slot, own, is_doubtful);
            }
            Verdict::StepDown if is_complete => slots.discard_replica(env, slots.slot_index(slot)),
            _ => {}
        }
    }

    /// Sets whether the slot is in `slots_awaiting_member_removal`, and requests a recount on a
    /// change.
    fn mark_stranded(&mut self, slots: &mut Replicas, slot: Slot, is_stranded: bool) {
        if self.slots_awaiting_member_removal.contains(slot) != is_stranded {
            self.slots_awaiting_member_removal.set(slot, is_stranded);
            slots.pending_checks.needs_recount.insert(slot);
        }
    }
}

/// Whether a voter that has lost its data may have committed writes with a successor that is gone
/// too. The directory of that successor's node may lack those writes.
fn may_have_missed_successor(context: &Context, config: &Config) -> bool {
    let members = &context.members;
    let is_gone =
        |voter| members.vote_holder_of(voter).is_none_or(|node| members.over.contains(&node));
    let is_wiped = |voter| {
        let next_instance = members.vote_holder_of(placeholder_for(voter));
        members.roll.wiped.iter().any(|wiped| *wiped == voter || Some(*wiped) == next_instance)
    };
    let (placeholders, nodes): (Vec<NodeId>, Vec<NodeId>) =
        config.voters.iter().partition(|voter| is_placeholder(**voter));
    placeholders.into_iter().any(is_gone) && nodes.into_iter().any(is_wiped)
}

impl RecoveryPoll {
    /// Whether the local replica is unchanged since the poll was planned, and no answer can be
    /// older than `ANSWER_VALIDITY`.
    fn is_valid(&self, now: Moment, replica_state: ReplicaStateAtPoll) -> bool {
        self.replica_state == replica_state
            && (!self.has_begun || now < self.start_at + ANSWER_VALIDITY)
    }

    fn has_answer_of(&self, node: NodeId) -> bool {
        self.answers.iter().any(|(from, _)| *from == node)
    }

    fn has_answers_of(&self, nodes: &[NodeId]) -> bool {
        nodes.iter().all(|node| self.has_answer_of(*node))
    }
}

/// The local replica's role and config version (if inactive, last version), to detect a change.
fn replica_state(slots: &Replicas, slot: Slot) -> ReplicaStateAtPoll {
    let held = replica_status(slots, slot);
    (
        held.role,
        slots.group(slot).filter(|_| held.is_active()).map_or(held.position.last, Group::config_at),
    )
}

/// Recovers a slot in a new era from the local replica `held`, or empty without one, and records
/// any loss. An active replica recovers nothing until its lease grant can be withdrawn.
/// `is_doubtful` means that the replica may lack acknowledged writes.
fn recover_slot(
    slots: &mut Replicas,
    env: &mut ShardEnv,
    slot: Slot,
    held: ReplicaStatus,
    is_doubtful: bool,
) {
    let (slot_index, route, now) =
        (slots.slot_index(slot), slots.routes.get(slot), env.context.now);
    let era = raise_era_to_wall_clock(route.era.max(held.position.era), now.wall);
    let before = (era, route.term.max(held.position.last.term));
    if held.is_active() {
        let keys = slots.local_slots[slot_index].table.len();
        let mut is_free = false;
        // As for a vote: no previous leader may still hold a lease from this replica.
        slots.with_group_then_run_effects(env, slot_index, |group, grants, out| {
            is_free = group.try_withdraw_grant(grants, out);
        });
        if !is_free {
            return;
        }
        let loss = if is_doubtful { Loss::RecoveredPossiblyStale } else { Loss::Recovered };
        env.context.record_loss(loss, slot, keys);
        return slots.recover_in_new_era(env, slot_index, before);
    }
    if held.role == Role::Absent {
        env.context.record_loss(Loss::Recreated, slot, 0);
    } else if is_doubtful {
        let keys = slots.inactive_replica(slot).map_or(0, |inactive| inactive.table.len());
        env.context.record_loss(Loss::RecoveredPossiblyStale, slot, keys);
    }
    if slots.group(slot).is_some() {
        slots.discard_replica(env, slot_index);
    }
    slots.create_slot(env, slot, Some(before));
}
