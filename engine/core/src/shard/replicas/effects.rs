//! Runs the effects that replicas emit: sends messages, changes entries, releases pending replies.

use std::time::Duration;

use piccolo_ring::group::{Effect, Group, Lane, LeaseGrants};
use piccolo_schema::ids::{Era, NodeId, Slot, Version};
use piccolo_schema::slot_message::{Body, SlotMessage};
use piccolo_store::apply::apply;
use piccolo_store::{Tables, records};
use piccolo_wal::position::SlotPosition;

use super::Replicas;
use super::acknowledgement::acknowledgeable_version;
use super::observer::Observer;
use super::pending_checks::ReplicaEvent;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::work::Requester;
use crate::shard::protocol::answer::Answer;

/// How long a slot refuses snapshots after one that could not be decoded.
const UNDECODABLE_SNAPSHOT_DELAY: Duration = Duration::from_secs(5);

impl<O: Observer> Replicas<O> {
    /// Calls `act` on the replica at `slot_index`, then runs the effects that it emits, in order.
    /// Also logs a new era or term to the WAL, updates derived state and reports commits to the
    /// observer. Undecodable records discard the remaining effects, and a snapshot is requested.
    pub(crate) fn with_group_then_run_effects(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        act: impl FnOnce(&mut Group, &dyn LeaseGrants, &mut Vec<Effect>),
    ) {
        // Reuses the buffer. A nested call from an effect allocates its own.
        let mut effects = std::mem::take(&mut self.scratch.effects);
        let held = self.local_slots[slot_index].position();
        let mut has_new_config = false;
        if let Some(group) = &mut self.local_slots[slot_index].group {
            let before @ (.., config_id) = state_that_triggers_recount(group);
            let Context { members, now, earlier_grants_end, .. } = &env.context;
            if let Some(disk) = &self.feed.disk {
                group.enable_disk(disk.mode_for(group.slot()));
            }
            let grants = members.bonds.at(now.moment).with_earlier_grants(*earlier_grants_end);
            act(group, &grants, &mut effects);
            if self.read_permits.are_in_use() {
                self.read_permits.on_replica_change(group);
            }
            if group.take_fsync_request()
                && let Some(disk) = &mut self.feed.disk
            {
                disk.replica_fsyncs.request(group.slot());
            }
            if before != state_that_triggers_recount(group) {
                has_new_config = config_id != (group.era(), group.config_at());
                self.pending_checks.needs_recount.insert(self.partition.slot_at(slot_index));
                self.update_wait_for_second_voter(slot_index);
            }
        }
        if has_new_config {
            self.begin_config_change(&env.context, slot_index, &mut effects);
        }
        let logged = held.filter(|_| self.feed.disk.is_some());
        let mut position_to_log = logged
            .and_then(|held| self.on_replica_position_change(&mut env.context, slot_index, held));
        let mut unreadable = None;
        for effect in &mut effects {
            if let Some(position) = position_to_log
                .take_if(|_| matches!(effect, Effect::Send { .. } | Effect::Committed))
            {
                // The changes up to this position are applied, and nothing has been sent yet.
                self.write_position_to_wal(slot_index, position);
            }
            let is_chunk = matches!(effect, Effect::AddAside(_));
            if self.try_run_effect(env, slot_index, effect).is_err() {
                // The remaining effects would acknowledge the undecodable records.
                unreadable = Some(is_chunk);
                break;
            }
        }
        effects.clear();
        self.scratch.effects = effects;
        // A replica that waits for an fsync has neither sent nor committed anything.
        if position_to_log.is_some()
            && unreadable.is_none()
            && let Some(position) = self.local_slots[slot_index].position()
        {
            self.write_position_to_wal(slot_index, position);
        }
        if has_new_config {
            self.end_config_change(slot_index, logged.is_some() && unreadable.is_none());
        }
        self.update_replica_state(env, slot_index);
        match unreadable {
            Some(is_chunk) => {
                self.request_new_snapshot(env, slot_index, is_chunk, held.unwrap_or_default().last);
            }
            None => O::on_commit(self, slot_index),
        }
    }

    /// Logs a slot's position after its era or term has changed. Does nothing without a WAL.
    fn write_position_to_wal(&mut self, slot_index: usize, position: SlotPosition) {
        if let Some(disk) = &mut self.feed.disk {
            disk.wal.log_new_position(self.partition.slot_at(slot_index), position);
        }
    }

    /// Puts the current instances into a replica's new config, and has the WAL log it atomically
    /// with the changes among the `effects`.
    #[cold]
    fn begin_config_change(
        &mut self,
        context: &Context,
        slot_index: usize,
        effects: &mut Vec<Effect>,
    ) {
        let Some(group) = &mut self.local_slots[slot_index].group else { return };
        context.members.nodes.iter().for_each(|node| group.rebind(node.id, effects));
        if let Some(disk) = self.feed.disk.as_mut().filter(|_| group.last() > Version::ZERO) {
            disk.wal.set_config(group.slot(), group.config());
            disk.is_logging_config = effects.iter().any(|it| matches!(it, Effect::Apply(..)));
            disk.wal.keep_in_one_block(disk.is_logging_config);
        }
    }

    /// Logs a slot's position after a config change, which has no records, and with it the config.
    #[cold]
    fn end_config_change(&mut self, slot_index: usize, is_applied: bool) {
        let Some(disk) = &mut self.feed.disk else { return };
        if let Some(position) = self.local_slots[slot_index].position().filter(|_| is_applied) {
            disk.wal.log_resumed_position(self.partition.slot_at(slot_index), position);
        }
        disk.is_logging_config = false;
        disk.wal.keep_in_one_block(false);
    }

    /// Runs an effect that carries no records, and so cannot fail.
    pub(super) fn run_effect(&mut self, env: &mut ShardEnv, slot_index: usize, mut effect: Effect) {
        if self.try_run_effect(env, slot_index, &mut effect).is_err() {
            debug_assert!(false, "an effect without records cannot fail");
        }
    }

    /// Handles undecodable records, so that the leader sends a new snapshot. If `is_chunk`, aborts
    /// the snapshot and refuses others for a while; else discards the entries, held up to `held`.
    fn request_new_snapshot(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        is_chunk: bool,
        held: Version,
    ) {
        env.context.counters.links_closed_for_peer_fault += 1;
        let slot = self.slot_at(slot_index);
        self.pending_checks.events.push((slot, ReplicaEvent::UndecodableRecords));
        if is_chunk {
            // The next snapshot may be just as undecodable.
            self.refuses_snapshots_until
                .insert(slot, env.context.now.moment + UNDECODABLE_SNAPSHOT_DELAY);
        }
        self.with_group_then_run_effects(env, slot_index, |group, _, out| {
            if is_chunk { group.refuse_snapshot(out) } else { group.discard_entries(held, out) }
        });
    }

    /// Runs one effect. Fails only if the records of a change or snapshot chunk cannot be decoded.
    fn try_run_effect(
        &mut self,
        env: &mut ShardEnv,
        slot_index: usize,
        effect: &mut Effect,
    ) -> Result<(), records::NotARecord> {
        let slot = self.slot_at(slot_index);
        match effect {
            Effect::Send { to, lane, message } => self.send_message(env, slot, *to, *lane, message),
            Effect::Apply(version, records) => {
                self.apply_leader_change(env, slot_index, *version, records)?;
            }
            Effect::BeginAside => {
                self.diffs.discard(slot);
                let staged = std::mem::take(
                    &mut self.local_slots[slot_index].transition_state().staged_snapshot,
                );
                self.lazy_free.tables.push(staged);
            }
            Effect::AddAside(records) => {
                if !self.diffs.collect(slot, records) {
                    let staged =
                        &mut self.local_slots[slot_index].transition_state().staged_snapshot;
                    apply(staged, env.context.hasher, records, &mut self.lazy_free.tables)?;
                }
            }
            Effect::DropAside => self.drop_staged_snapshot(slot_index),
            Effect::InstallAside => {
                if !self.begin_diff(&mut env.context, slot) {
                    self.install_staged_snapshot(&mut env.context, slot_index);
                    self.reservations.release(&env.context, slot);
                }
            }
            Effect::Leads => {
                self.count_election(&mut env.context, slot);
                self.restore_locks(&env.context, slot_index);
                self.obey_marker(&mut env.context, slot);
                O::on_elected(self, &mut env.context, slot_index);
                if let Some(disk) = &mut self.feed.disk {
                    disk.wal.prioritize_checkpoint(slot);
                }
                self.pending_checks.slots_to_check_for_retransmit.insert(slot);
                if let Some(route) = self.learn_own_route(env, slot_index) {
                    env.peers.broadcast_route(route);
                }
            }
            Effect::Serves => {
                self.held_requests.schedule_resume(slot);
                self.pending_checks.slots_to_check_for_migration.insert(slot);
            }
            Effect::Follows => {
                self.local_slots[slot_index].update_group_size();
                self.learn_own_route(env, slot_index);
                self.held_requests.schedule_resume(slot);
            }
            Effect::Committed => self.send_committed_replies(env, slot_index),
            Effect::Deposed | Effect::Abandon => {
                self.abandon_pending_replies(env, slot_index);
                self.held_requests.schedule_resume(slot);
            }
            Effect::Void => {
                self.replace_table(&mut env.context, slot_index, Version::ZERO, Tables::new());
                self.drop_staged_snapshot(slot_index);
            }
            Effect::Drop => self.drop_replica(&mut env.context, slot_index),
        }
        Ok(())
    }

    /// Counts the election that has just been won, unless the slot is new to the cluster.
    fn count_election(&self, context: &mut Context, slot: Slot) {
        let route = self.routes.get(slot);
        let Some(group) = self.group(slot).filter(|group| group.era() == route.era) else { return };
        // A new leader knows only the version of a leader that has resigned in its favor.
        if group.acked_versions().any(|(_, acked)| acked > Version::ZERO) {
            context.counters.transfer_elections += 1;
        } else if route.leader.is_some() {
            context.counters.failover_elections += 1;
        }
    }

    /// Sends a message of the replica of `slot`. Reports a vote to maintenance, and lets the
    /// observer delay a leader transfer.
    #[inline]
    fn send_message(
        &mut self,
        env: &mut ShardEnv,
        slot: Slot,
        to: NodeId,
        lane: Lane,
        message: &mut SlotMessage,
    ) {
        match message.body {
            Body::Ack { .. } if self.diff_applications.contains(slot) => return,
            // The leader would take the delayed changes for lost, and send a snapshot.
            Body::Ack { .. } if self.stages_first_change(slot) => return,
            Body::Vote { .. } => self.pending_checks.events.push((slot, ReplicaEvent::Voted)),
            Body::Canvass { pre: true, .. }
                if self.withholds_campaign(slot, env.context.now.moment) =>
            {
                return;
            }
            Body::Stand(last) => {
                self.send_watch_records(env, slot, to, last);
                if self.damaged.contains(slot) {
                    self.pause_campaigns(slot, env.context.now.moment);
                }
                let (now, transfer) = (env.context.now.moment, (to, lane, message.take()));
                if let Some((.., mut message)) = self.observers.delay_transfer(now, transfer) {
                    self.send_with_disk_info(env, to, lane, &mut message);
                }
                return;
            }
            _ => {}
        }
        self.send_with_disk_info(env, to, lane, message);
    }

    /// Sends a replica's message with its `DiskInfo`.
    #[inline]
    pub(crate) fn send_with_disk_info(
        &mut self,
        env: &mut ShardEnv,
        to: NodeId,
        lane: Lane,
        message: &mut SlotMessage,
    ) {
        let group = self.local_slots[self.partition.slot_index(message.slot)].group.as_deref_mut();
        let Some(group) = group else { return env.peers.send(to, lane, message.take()) };
        if let Some(disk) = &mut self.feed.disk
            && matches!(message.body, Body::Ack { member: true, .. } | Body::Stand(_))
        {
            // The slot may have become unlogged with the change that is acknowledged.
            group.enable_disk(disk.mode_for(message.slot));
        }
        let info = group.disk_info(to, &message.body);
        env.peers.send_with_disk_info(to, lane, message, info);
    }

    /// Removes the replica, remembers its era and term, and schedules its held requests to resume.
    /// With a WAL its entries stay as an inactive replica; otherwise they are freed.
    fn drop_replica(&mut self, context: &mut Context, slot_index: usize) {
        let slot = self.slot_at(slot_index);
        self.drop_staged_snapshot(slot_index);
        if let Some(position) = self.local_slots[slot_index].position() {
            self.deactivate(context, slot_index, position);
        }
        self.replace_table(context, slot_index, Version::ZERO, Tables::new());
        if let Some(group) = self.local_slots[slot_index].group.take() {
            self.dropped_replicas.record(slot, &group);
            if let Some(disk) = &mut self.feed.disk {
                disk.wal.log_term(slot, (group.era(), group.term()));
            }
        }
        self.update_wait_for_second_voter(slot_index);
        self.held_requests.schedule_resume(slot);
        self.pending_checks.needs_recount.insert(slot);
    }

    /// Sends the pending replies whose changes are committed, and durable if required. Also
    /// reports the commit to the observer.
    pub(super) fn send_committed_replies(&mut self, env: &mut ShardEnv, slot_index: usize) {
        let (slot, local_slot) =
            (self.partition.slot_at(slot_index), &mut self.local_slots[slot_index]);
        let (acks, disk) = (env.context.settings.acks, self.feed.disk.as_deref());
        self.pending_replies.send_replies_up_to_version(
            env,
            &mut local_slot.pending_replies,
            acknowledgeable_version(slot, local_slot.group.as_deref(), acks, disk),
        );
        O::on_commit(self, slot_index);
    }

    /// Answers the requests with pending replies: their outcome will never be known here.
    fn abandon_pending_replies(&mut self, env: &mut ShardEnv, slot_index: usize) {
        while let Some(requester) =
            self.pending_replies.discard_oldest(&mut self.local_slots[slot_index].pending_replies)
        {
            self.answer_unknown(env, self.slot_at(slot_index), requester);
        }
    }

    /// Answers a request whose change another leader may still commit. While a follower can read
    /// the old value under its permit, the request times out instead, which takes longer than the
    /// permit.
    pub(crate) fn answer_unknown(&self, env: &mut ShardEnv, slot: Slot, requester: Requester) {
        if self.change_awaiting_holder(slot).is_none() || !requester.address.times_out() {
            env.answer(requester, Answer::Unknown);
        }
    }

    /// Replaces the slot's entries with its staged snapshot, which is complete. Drops the slot's
    /// inactive replica, if any.
    fn install_staged_snapshot(&mut self, context: &mut Context, slot_index: usize) {
        let slot = self.slot_at(slot_index);
        let staged =
            std::mem::take(&mut self.local_slots[slot_index].transition_state().staged_snapshot);
        let version = self.group(slot).map_or(Version::ZERO, Group::last);
        let is_learner = !self.group(slot).is_some_and(Group::has_vote);
        if let Some(disk) = &mut self.feed.disk {
            self.lazy_free
                .tables
                .extend(disk.inactive_replicas.take(slot).map(|inactive| inactive.table));
            disk.on_follower_snapshot(slot, &staged, is_learner);
        }
        self.replace_table(context, slot_index, version, staged);
        self.on_entries_replaced(context, slot);
        self.local_slots[slot_index].update_group_size();
        self.local_slots[slot_index].free_idle_transition();
    }

    /// Discards a staged snapshot that will never be complete, and schedules the slot's held
    /// requests to resume.
    fn drop_staged_snapshot(&mut self, slot_index: usize) {
        let slot = self.slot_at(slot_index);
        self.diffs.discard(slot);
        self.held_requests.schedule_resume(slot);
        if let Some(transition) = &mut self.local_slots[slot_index].transition_state {
            let staged = std::mem::take(&mut transition.staged_snapshot);
            self.lazy_free.tables.push(staged);
        }
    }
}

/// The properties that the slot counts and the census depend on. Any change triggers a recount.
#[inline]
fn state_that_triggers_recount(group: &Group) -> (bool, bool, bool, bool, (Era, Version)) {
    let holds = group.last() > Version::ZERO;
    (group.is_leader(), group.serves(), group.is_alone(), holds, (group.era(), group.config_at()))
}

#[cfg(test)]
mod tests {
    use piccolo_ring::group::ANY_RING;
    use piccolo_schema::ids::Term;
    use piccolo_schema::slot_message::{Change, ChangeKind, Changes as Sent, Config, DiskInfo};
    use piccolo_schema::time::Now;
    use piccolo_store::Entry;
    use piccolo_store::records::Record;

    use super::*;
    use crate::shard::Shard;
    use crate::shard::testing::single_shard;

    const LEADER: NodeId = NodeId(2);
    const HELD: Version = Version { term: Term(1), seq: 5 };

    fn deliver(shard: &mut Shard, body: Body) -> (Version, u64) {
        let (slot, era, term) = (Slot::default(), Era::FIRST, HELD.term);
        shard.slots.receive_message(
            &mut shard.env,
            LEADER,
            &mut SlotMessage { slot, era, term, body },
            DiskInfo::None,
        );
        let slot_index = shard.slots.slot_index(slot);
        let local_slot = &shard.slots.local_slots[slot_index];
        (local_slot.group.as_ref().unwrap().last(), local_slot.table.len() as u64)
    }

    /// Sends a snapshot with these records. Returns the follower's last version and entry count.
    fn send_snapshot(shard: &mut Shard, snapshot: u64, records: Vec<u8>) -> (Version, u64) {
        let config = Config { version: 1, voters: vec![LEADER, NodeId(1)], learners: Vec::new() };
        deliver(shard, Body::Open { snapshot, ring: ANY_RING });
        deliver(shard, Body::Piece { snapshot, records: records.into() });
        deliver(shard, Body::Close { snapshot, last: HELD, committed: HELD, config })
    }

    /// Otherwise the follower would continue with a gap, and might later lead with it.
    #[test]
    fn undecodable_records_are_neither_installed_nor_acknowledged_and_are_resent() {
        let mut now = Now::default();
        let mut shard = single_shard(NodeId(1), now);
        let mut whole = Vec::new();
        let entry = Entry::new(b"k", b"v", HELD);
        Record::Put(entry).write(&mut whole);
        let nothing = (Version::ZERO, 0);
        assert_eq!(send_snapshot(&mut shard, 1, [&whole[..], b"?"].concat()), nothing);
        assert_eq!(send_snapshot(&mut shard, 2, whole.clone()), nothing, "refused for a while");
        now.moment = now.moment + UNDECODABLE_SNAPSHOT_DELAY;
        shard.set_now(now);
        assert_eq!(send_snapshot(&mut shard, 3, whole.clone()), (HELD, 1));
        let kind = ChangeKind::Data(b"?".as_slice().into());
        let changes = Sent::from_iter([Change { version: HELD.next(), kind }]);
        let append = Body::Append { prev: HELD, committed: HELD, changes };
        assert_eq!(deliver(&mut shard, append), nothing);
        assert_eq!(send_snapshot(&mut shard, 4, whole), (HELD, 1), "at once after a change");
        assert_eq!(shard.env.context.counters.links_closed_for_peer_fault, 2);
    }

    /// Otherwise requests that arrive here would be redirected to the old leader.
    #[test]
    fn a_new_leader_is_known_though_its_snapshot_has_to_wait() {
        let mut shard = single_shard(NodeId(1), Now::default());
        assert_eq!(send_snapshot(&mut shard, 1, b"?".to_vec()), (Version::ZERO, 0));
        let (slot, next) = (Slot::default(), Term(HELD.term.0 + 1));
        let body = Body::Open { snapshot: 2, ring: ANY_RING };
        shard.slots.receive_message(
            &mut shard.env,
            NodeId(3),
            &mut SlotMessage { slot, era: Era::FIRST, term: next, body },
            DiskInfo::None,
        );
        let group = shard.slots.local_slots[shard.slots.slot_index(slot)].group.as_ref().unwrap();
        assert_eq!((group.leader(), group.term()), (NodeId(3), next));
    }
}
