//! The slots' side of the WAL. It supplies checkpoints, makes replies and follower acknowledgements
//! wait for a write or an fsync, and refuses writes during a disk fault.

mod compression;
pub(crate) mod disk_probes;
mod early_replies;
mod pending_keys;

use std::collections::VecDeque;
use std::time::Duration;

use piccolo_command::Command;
use piccolo_command::run::any_command;
use piccolo_ring::group::{DiskMode, Lane};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::link::RequestKind;
use piccolo_schema::slot_message::SlotMessage;
use piccolo_schema::time::{Moment, Now};
use piccolo_store::records::Record;
use piccolo_store::{Tables, records};
use piccolo_wal::inactive_replicas::InactiveReplicas;
use piccolo_wal::message::{DiskFault, DiskStatus};
use piccolo_wal::position::{SlotPosition, SlotSource, SlotState};
use piccolo_wal::replay::Replay;
use piccolo_wal::wal_buffer::WalBuffer;
use piccolo_wal::{StoredVotes, SyncPolicy};

use super::Replicas;
use super::local_slot::LocalSlot;
use super::observer::Observer;
use super::partition::SlotPartition;
use super::replica_fsyncs::ReplicaFsyncs;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::mesh::work::SlotWorkRequest;
use crate::shard::peers::Peers;
use crate::simulation::Path;
use crate::stats::counters::SharedCounters;
use crate::stats::disk::WalBufferGauges;
use compression::CompressionSavings;
use disk_probes::DiskProbes;
use early_replies::EarlyReplies;
use pending_keys::PendingKeys;

/// The peak WAL backlog decays by 1/128 at each tick, so it halves in about four seconds.
const PEAK_BACKLOG_DECAY_DIVISOR: u64 = 128;

/// How long writes are delayed for a writer that waits for fsyncs. By then, the usual backpressure
/// has taken over, unless the policy is `never`.
const BLOCKED_WRITER_WAIT_MAX: Duration = Duration::from_secs(5);

/// A shard's WAL state.
#[derive(Debug)]
pub(crate) struct WalState {
    /// The shard's buffer of changes on their way to the WAL writer.
    pub(crate) wal: WalBuffer,
    /// The state replayed from the WAL, until the node enters its cluster.
    pub(crate) replay: Option<Replay>,
    /// The entries of slots that this node keeps on disk without being an active replica.
    pub(crate) inactive_replicas: InactiveReplicas,
    /// Whether commands must check the disk's state, rather than only append their changes.
    commands_must_check_disk: bool,
    /// Keeps that flag set, so that the fast path needs no further test.
    is_read_only: bool,
    /// The last turn has ended before the kernel had its blocks. Until it has, this disk counts
    /// toward no commit without an fsync, and no reply is early.
    pub(crate) is_write_slow: bool,
    early_replies: EarlyReplies,
    /// The changes being made only delete what has expired, which it also would after a restart.
    pub(crate) is_expiring: bool,
    /// Since when the writer has been seen to wait for a series of fsyncs.
    writer_blocked_since: Option<Moment>,
    /// A sibling has found changes stored, whose votes and polls this shard has yet to look at.
    has_changes_stored_for_sibling: bool,
    /// Scratch buffer for the slots of changes that were just stored.
    stored_slots: Vec<Slot>,
    /// Whether this shard is counted among those whose writes wait for the disk.
    is_delaying_writes: bool,
    /// Messages to other nodes, each sent once the block with its sequence number is durable.
    messages_awaiting_fsync: VecDeque<(u64, NodeId, SlotMessage)>,
    /// The changes being applied come with a config. Their slot must not become unlogged halfway,
    /// or the WAL would have a change without the config before it.
    pub(super) is_logging_config: bool,
    pub(super) replica_fsyncs: ReplicaFsyncs,
    pub(crate) probes: DiskProbes,
    pending_keys: PendingKeys,
    compression: CompressionSavings,
    /// Whether the replayed replicas resume.
    pub(crate) replayed_votes: StoredVotes,
}

impl WalState {
    pub(crate) fn new(wal: WalBuffer, replay: Replay) -> Self {
        Self {
            wal,
            replay: Some(replay),
            inactive_replicas: InactiveReplicas::default(),
            commands_must_check_disk: true,
            is_read_only: false,
            is_write_slow: false,
            early_replies: EarlyReplies::default(),
            is_expiring: false,
            writer_blocked_since: None,
            has_changes_stored_for_sibling: false,
            stored_slots: Vec::new(),
            is_delaying_writes: false,
            messages_awaiting_fsync: VecDeque::new(),
            is_logging_config: false,
            replica_fsyncs: ReplicaFsyncs::default(),
            probes: DiskProbes::default(),
            pending_keys: PendingKeys::default(),
            compression: CompressionSavings::default(),
            replayed_votes: StoredVotes::None,
        }
    }

    /// Takes effect with the next command, even in this turn.
    pub(crate) fn set_policy(&mut self, policy: SyncPolicy) {
        self.wal.set_policy(policy);
        self.commands_must_check_disk |= policy == SyncPolicy::Always;
    }

    pub(super) fn set_read_only(&mut self, is_read_only: bool) {
        self.is_read_only = is_read_only;
        self.commands_must_check_disk |= is_read_only;
    }

    /// Whether the changes of a slot count toward a commit before they are durable.
    #[inline]
    pub(super) fn mode_for(&self, slot: Slot) -> DiskMode {
        let wal = &self.wal;
        if self.is_write_slow
            || !wal.is_disk_keeping_up()
            || wal.is_disk_blocking_writes()
            || wal.is_unlogged(slot)
        {
            DiskMode::Behind
        } else if wal.policy == SyncPolicy::Always || wal.requires_fsyncs() {
            DiskMode::Always
        } else {
            DiskMode::Periodic
        }
    }

    /// Makes commands check the disk if the last change filled the WAL buffer, or a slot is
    /// unlogged. Only `begin_turn` clears that flag.
    #[inline]
    pub(super) fn update_needs_disk_check(&mut self) {
        self.commands_must_check_disk |=
            self.wal.is_over_unsynced_limit() || self.wal.has_unlogged_slots();
    }

    /// Called for records from the slot's leader. The leader does not wait for this disk, so if the
    /// disk cannot take them, the slot becomes unlogged until its next checkpoint. `is_needed` says
    /// whether the other disks are no majority.
    #[inline]
    pub(super) fn on_follower_change(
        &mut self,
        slot: Slot,
        table: &Tables,
        records: &[u8],
        is_needed: impl FnOnce() -> bool,
    ) {
        if !self.wal.is_disk_keeping_up()
            && !self.is_logging_config
            && !self.accepts_while_disk_lags(table, records, is_needed())
        {
            self.wal.suspend_logging(slot, table.uncompressed_bytes());
        }
    }

    /// Tells the WAL to expect a snapshot from the slot's leader. If the disk cannot take it, the
    /// slot becomes unlogged.
    pub(super) fn on_follower_snapshot(&mut self, slot: Slot, table: &Tables, is_learner: bool) {
        if is_learner && self.wal.queue_learner_snapshot(slot, table.uncompressed_bytes()) {
            return Path::QueuedLearnerCheckpoint.count();
        }
        self.on_follower_change(slot, table, &[], || false);
        self.wal.expect_snapshot(slot, table.uncompressed_bytes());
    }

    /// Logs a part of a diff that was just applied to `table`. The last part has the diff's `end`.
    /// If the disk cannot take the part, the slot becomes unlogged.
    pub(super) fn log_diff(
        &mut self,
        slot: Slot,
        table: &Tables,
        records: &[u8],
        end: Option<SlotPosition>,
    ) {
        self.on_follower_change(slot, table, &[], || false);
        match end {
            Some(position) => self.wal.end_diff(slot, records, position),
            None => self.wal.log_diff_part(slot, records),
        }
        self.update_needs_disk_check();
    }

    /// Whether a follower's change is logged although the disk lags. A full disk takes changes that
    /// start with a delete, rename or clear. It takes others until the leader refuses them, since
    /// no deletion could commit in a slot that is unlogged on most disks.
    #[cold]
    fn accepts_while_disk_lags(&self, table: &Tables, mut records: &[u8], is_needed: bool) -> bool {
        match self.wal.fault() {
            None => self.wal.can_log_follower_change(table.uncompressed_bytes()),
            Some(DiskFault::Full) => {
                let is_in_flight = !records.is_empty() && self.wal.has_reserve_for_changes();
                let deletes = matches!(
                    records::take_next(&mut records),
                    Ok(Some((_, Record::Delete(_) | Record::Rename(_) | Record::Clear)))
                );
                (deletes || is_needed || is_in_flight) && !self.wal.is_over_unsynced_limit()
            }
            Some(_) => false,
        }
    }

    /// Sends a message once the slot's current state is durable. If the disk is behind or the slot
    /// is unlogged, the message is dropped, and the other node asks again. An unlogged slot's
    /// checkpoint is then prioritized.
    pub(crate) fn send_when_durable(
        &mut self,
        peers: &mut Peers,
        to: NodeId,
        message: SlotMessage,
    ) {
        if self.wal.is_unlogged(message.slot) {
            self.wal.prioritize_checkpoint(message.slot);
        } else if !self.wal.is_disk_blocking_writes() {
            self.messages_awaiting_fsync.push_back((self.wal.request_sync(), to, message));
            self.send_durable_messages(peers);
        }
    }

    /// Sends the held messages to other nodes whose WAL block has now been synced.
    pub(super) fn send_durable_messages(&mut self, peers: &mut Peers) {
        while let Some((_, to, message)) = self
            .messages_awaiting_fsync
            .pop_front_if(|(block_seq, ..)| self.wal.has_synced(*block_seq))
        {
            peers.send(to, Lane::Ordinary, message);
        }
    }

    /// Whether the current change only deletes what has expired. Replies do not wait for such a
    /// change, or a bad disk would soon make every slot unreadable.
    #[inline]
    pub(super) fn is_only_expiry(&self, has_expired_keys: bool) -> bool {
        self.is_expiring
            || has_expired_keys && self.wal.fault().is_some_and(|it| it != DiskFault::Full)
    }

    /// When the next turn is due. During replay, nothing is written.
    #[inline]
    pub(crate) fn deadline(&self) -> Moment {
        if self.replay.is_some() { Moment::NEVER } else { self.wal.deadline() }
    }

    /// Whether the slot has changes whose replies wait for the WAL.
    #[inline]
    fn is_unstored(&self, slot: Slot) -> bool {
        self.wal.last_stored_version(slot).is_some()
    }

    /// Whether the state of the disk allows a command to take the fast path, possibly with an
    /// [early reply](early_replies).
    #[inline]
    pub(super) fn allows_fast_path(&self, slot: Slot, writes: bool) -> bool {
        !(self.commands_must_check_disk || writes || self.wal.has_unstored_changes())
            || self.allows_fast_path_in_slot(slot, writes)
    }

    /// Not inlined, so that the test for a plain read stays small enough to be inlined.
    #[inline(never)]
    fn allows_fast_path_in_slot(&self, slot: Slot, writes: bool) -> bool {
        !writes && !self.is_unstored(slot)
            || !self.commands_must_check_disk && self.early_replies.try_give()
    }

    /// The disk fault for which a request is refused, if any. A read is refused too if it would
    /// have to wait for a disk that is not writing.
    #[inline]
    pub(super) fn fault_refusing_request(
        &self,
        slot: Slot,
        kind: RequestKind,
        body: &[u8],
    ) -> Option<DiskFault> {
        self.wal.fault().filter(|fault| {
            (*fault != DiskFault::Full || self.wal.is_unlogged(slot)) && self.is_unstored(slot)
                || any_command(kind, body, |command| self.fault_refusing_command(command).is_some())
        })
    }

    /// The disk fault for which a command is refused, if any.
    pub(super) fn fault_refusing_command(&self, command: &Command) -> Option<DiskFault> {
        self.wal.fault().filter(|fault| refuses_command(*fault, command))
    }

    /// Whether a request that was already admitted must wait for the disk (backpressure). It may
    /// come from another node, or make a change so long that the check in the next turn would be
    /// too late.
    #[inline]
    pub(super) fn must_wait_for_disk(&self, work: &SlotWorkRequest<'_>) -> bool {
        let wal = &self.wal;
        (wal.is_over_unsynced_limit()
            || wal.is_disk_blocking_writes()
            || wal.awaits_checkpoint(work.head.slot))
            && work.writes()
            && self
                .fault_refusing_request(work.head.slot, work.head.kind.into(), work.body)
                .is_none()
    }

    /// Checks how far the disk is behind, publishes that, and decides whether commands must check
    /// it. Returns whether writes must wait in any shard.
    #[inline]
    pub(crate) fn begin_turn(&mut self, now: Now, shared: &[SharedCounters], index: u16) -> bool {
        let waits = self.wal.begin_turn(now);
        if waits && !self.is_delaying_writes {
            shared[usize::from(index)].wal.backpressure_count.add(1);
        }
        self.commands_must_check_disk = waits
            || self.is_read_only
            || self.is_write_slow
            || self.wal.policy == SyncPolicy::Always
            || self.wal.fault().is_some()
            || self.wal.has_unlogged_slots();
        shared[0].state.shards_delaying_writes.update(&mut self.is_delaying_writes, waits)
    }

    /// The number of the disk fault; 0 if there is none. A late disk counts as stalled.
    pub(crate) fn fault_code(&self) -> u64 {
        let is_late = self.wal.is_disk_blocking_writes() || self.wal.has_overdue_unlogged_slots();
        self.wal
            .fault()
            .or(is_late.then_some(DiskFault::Stalled))
            .map_or(0, DiskFault::metric_value)
    }

    /// Publishes the disk fault, the durable time and the WAL backlog, whose recent peak decays.
    pub(crate) fn publish(&self, gauges: &WalBufferGauges) {
        gauges.fault_code.set(self.fault_code());
        gauges.oldest_unsynced_age_micros.set(self.wal.oldest_unsynced_age().as_micros() as u64);
        let remembered = gauges.recent_peak_unsynced_bytes.get() / PEAK_BACKLOG_DECAY_DIVISOR
            * (PEAK_BACKLOG_DECAY_DIVISOR - 1);
        gauges.recent_peak_unsynced_bytes.set(remembered.max(self.wal.unsynced_bytes() as u64));
        gauges.durable_until_unix_millis.set(self.wal.durable_until_time().0);
    }
}

/// A full disk still allows deletes, which take less space than they save in the next WAL rewrite.
pub(super) fn refuses_command(fault: DiskFault, command: &Command) -> bool {
    command.is_write() && !(fault == DiskFault::Full && command.only_deletes())
}

/// The active and inactive replicas of a shard.
struct ShardReplicas<'a> {
    partition: SlotPartition,
    local_slots: &'a [LocalSlot],
    inactive: &'a InactiveReplicas,
}

impl SlotSource for ShardReplicas<'_> {
    fn slot_at(&self, slot_index: usize) -> Option<Slot> {
        (slot_index < self.local_slots.len()).then(|| self.partition.slot_at(slot_index))
    }

    fn state(&self, slot: Slot) -> Option<SlotState<'_>> {
        let local_slot = &self.local_slots[self.partition.slot_index(slot)];
        let (position, table) = local_slot.active_or(self.inactive.get(slot))?;
        Some(SlotState { slot, position, table })
    }
}

impl<O: Observer> Replicas<O> {
    /// Handles a status report from the WAL writer, and sends the messages and replies that are now
    /// durable. Calls `before_replies` between the two.
    pub(crate) fn on_disk_status(
        &mut self,
        env: &mut ShardEnv,
        status: DiskStatus,
        before_replies: impl FnOnce(&WalBuffer, &mut ShardEnv),
    ) {
        let Some(disk) = &mut self.feed.disk else { return };
        let block_seq = disk.wal.on_disk_status(status);
        disk.send_durable_messages(&mut env.peers);
        before_replies(&disk.wal, env);
        self.finish_replica_fsyncs(env, block_seq);
        self.for_each_stored_change(|it, slot_index| it.send_committed_replies(env, slot_index));
    }

    /// Ends a turn after which the kernel has the blocks up to `block_seq`, and sends the replies
    /// that waited for them. Returns whether there may have been any.
    #[inline]
    pub(crate) fn on_blocks_written(&mut self, env: &mut ShardEnv, block_seq: u64) -> bool {
        let Some(disk) = &mut self.feed.disk else { return false };
        disk.wal.on_written(block_seq);
        disk.is_write_slow = disk.wal.awaited_block_seq().is_some();
        disk.commands_must_check_disk |= disk.is_write_slow;
        Path::SlowWalWrite.count_if(disk.is_write_slow);
        let has_earlier = std::mem::take(&mut disk.has_changes_stored_for_sibling);
        self.for_each_stored_change(|it, slot_index| it.send_committed_replies(env, slot_index))
            || has_earlier
    }

    /// Whether clients' writes must wait because the writer appends nothing for now. In a slot
    /// without followers, they would otherwise run at once, and then delay the reads of their slot.
    #[inline]
    pub(crate) fn awaits_blocked_writer(&mut self, context: &Context) -> bool {
        let Some(disk) = &mut self.feed.disk else { return false };
        if context.node_state().is_wal_writer_blocked.get() == 0 {
            disk.writer_blocked_since = None;
            return false;
        }
        if self.unreplicated.is_empty() || disk.wal.policy == SyncPolicy::Always {
            return false;
        }
        let now = context.now.moment;
        if disk.writer_blocked_since.is_none() {
            // The age of this request reveals a disk that hangs.
            disk.wal.request_sync();
        }
        now.since(*disk.writer_blocked_since.get_or_insert(now)) < BLOCKED_WRITER_WAIT_MAX
    }

    /// Passes the slot index of each change that the WAL has stored since the last call to `act`.
    /// Returns whether there were any.
    fn for_each_stored_change(&mut self, mut act: impl FnMut(&mut Self, usize)) -> bool {
        let Some(disk) = self.feed.disk.as_mut().filter(|it| it.wal.has_unstored_changes()) else {
            return false;
        };
        let mut slots = std::mem::take(&mut disk.stored_slots);
        disk.wal.take_stored_changes(&mut slots);
        let has_any = !slots.is_empty();
        for slot in slots.drain(..) {
            let slot_index = self.slot_index(slot);
            act(self, slot_index);
        }
        if let Some(disk) = &mut self.feed.disk {
            disk.stored_slots = slots;
        }
        has_any
    }

    /// Checkpoints the slot at `slot_index` if it is unlogged and the disk is healthy, because its
    /// next change must reach the WAL. Writes to a large slot wait until its checkpoint is
    /// complete.
    #[inline]
    pub(crate) fn checkpoint_if_unlogged(&mut self, slot_index: usize) {
        let (slot, local_slot) =
            (self.partition.slot_at(slot_index), &self.local_slots[slot_index]);
        if let Some(disk) = &mut self.feed.disk
            && disk.wal.is_unlogged(slot)
            && !disk.wal.has_incremental_checkpoint(slot)
            && disk.wal.is_disk_keeping_up()
            && let Some(position) = local_slot.position()
        {
            disk.wal.write_checkpoint(&SlotState { slot, position, table: &local_slot.table });
        }
    }

    pub(crate) fn inactive_replica_count(&self) -> u64 {
        self.feed.disk.as_ref().map_or(0, |disk| disk.inactive_replicas.len() as u64)
    }

    /// Finishes logging the received diffs and snapshots and seals the WAL buffer, for shutdown.
    pub(crate) fn seal_wal_for_shutdown(&mut self, env: &mut ShardEnv) {
        while let Some(slot) = self.diff_applications.first() {
            self.finish_diff(env, slot);
        }
        let Some(disk) = self.feed.disk.as_deref_mut() else { return };
        let replicas = ShardReplicas {
            partition: self.partition,
            local_slots: &self.local_slots,
            inactive: &disk.inactive_replicas,
        };
        disk.wal.finish_snapshot_checkpoints(&replicas);
        let is_incomplete =
            |it: &LocalSlot| it.group.as_ref().is_some_and(|it| it.may_have_forgotten());
        if disk.replayed_votes == StoredVotes::AfterCrash
            && (disk.replay.is_some()
                || disk.wal.has_unlogged_slots()
                || self.local_slots.iter().any(is_incomplete))
        {
            disk.wal.log_incomplete_replicas();
        }
        disk.wal.seal_if_not_empty();
    }

    /// Lets the WAL buffer write what is due at the end of a turn, and publishes the size of the
    /// replicas. Does nothing without a WAL or during replay.
    #[inline]
    pub(crate) fn write_wal(&mut self, context: &Context) {
        // During replay a WAL rewrite would find no slots, and treat that as the complete state.
        let Some(disk) = self.feed.disk.as_deref_mut().filter(|disk| disk.replay.is_none()) else {
            return;
        };
        let replicas = ShardReplicas {
            partition: self.partition,
            local_slots: &self.local_slots,
            inactive: &disk.inactive_replicas,
        };
        if disk.early_replies.needs_own_block.take() {
            disk.wal.seal();
        }
        disk.wal.end_turn(context.now, &replicas);
        context.own_shared_counters().wal.publish_replica_bytes(
            context.counters.entry_and_byte_totals.bytes()
                + disk.inactive_replicas.bytes()
                + disk.compression.bytes(context.now.moment, &replicas)
                + disk.wal.vote_bytes(),
        );
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::ClusterId;
    use piccolo_wal::message::DiskStatus;

    use super::*;
    use crate::shard::slots::siblings::NoSiblings;
    use crate::shard::testing::{add_wal, connect, send_line, single_shard, wait};
    use crate::shard::{ConnectionId, Control, Shard};

    /// A shard whose writes wait once a megabyte is not yet durable.
    fn shard(sync: SyncPolicy) -> Shard {
        let (mut shard, cluster) = (single_shard(NodeId(1), Now::default()), ClusterId(7));
        add_wal(&mut shard, sync, cluster, 1 << 20);
        shard.control(Control::Enter { cluster, create: true });
        sync_all(&mut shard, None);
        shard
    }

    /// Reports all blocks as durable. Returns how many there were.
    fn sync_all(shard: &mut Shard, fault: Option<DiskFault>) -> usize {
        let blocks = std::iter::from_fn(|| shard.take_block(true)).count();
        let synced = shard.slots.feed.disk.as_ref().unwrap().wal.last_nonempty_block_seq();
        shard.on_disk_status(DiskStatus { synced, rewrites: 0, fault });
        blocks
    }

    #[test]
    fn with_sync_always_no_client_sees_a_write_before_it_is_durable() {
        let mut shard = shard(SyncPolicy::Always);
        let [writer, reader, other] = [(); 3].map(|()| connect(&mut shard));
        assert_eq!(send_line(&mut shard, writer, "SET k v"), "");
        assert_eq!(send_line(&mut shard, reader, "GET k"), "");
        assert_eq!(send_line(&mut shard, other, "GET other"), "$-1\r\n");
        sync_all(&mut shard, None);
        assert_eq!(
            [writer, reader].map(|client| send_line(&mut shard, client, "")),
            ["+OK\r\n", "$1\r\nv\r\n"]
        );
    }

    /// Sends a command in a turn whose block is not written, and returns the client's output.
    fn send_unwritten(shard: &mut Shard, client: ConnectionId, line: &str) -> String {
        shard.received(client, format!("{line}\r\n").as_bytes());
        shard.turn_with_siblings(&mut NoSiblings);
        shard.finish_turn(0);
        let output = String::from_utf8_lossy(shard.output(client)).into_owned();
        shard.sent(client, output.len());
        output
    }

    /// A shard whose disk has written and fsynced every block so far, but no later one.
    pub(super) fn idle_shard() -> Shard {
        let (mut shard, cluster) = (single_shard(NodeId(1), Now::default()), ClusterId(7));
        add_wal(&mut shard, SyncPolicy::EverySecond, cluster, 1 << 20);
        shard.control(Control::Enter { cluster, create: true });
        shard.turn();
        let last = std::iter::from_fn(|| shard.take_block(false)).last().unwrap();
        shard.on_disk_status(DiskStatus::synced_through(&last));
        shard
    }

    #[test]
    fn a_slow_write_delays_only_its_reply_and_its_readers() {
        let mut shard = idle_shard();
        let [writer, early, late, other] = [(); 4].map(|()| connect(&mut shard));
        shard.received(writer, b"SET k v\r\n");
        shard.received(early, b"GET k\r\n");
        assert_eq!(send_unwritten(&mut shard, other, "GET other"), "$-1\r\n");
        assert_eq!(send_unwritten(&mut shard, late, "GET k"), "");
        assert_eq!([writer, early].map(|it| shard.output(it).len()), [0, 0]);
        assert_eq!(
            [writer, early, late].map(|client| send_line(&mut shard, client, "")),
            ["+OK\r\n", "$1\r\nv\r\n", "$1\r\nv\r\n"]
        );
    }

    #[test]
    fn a_write_that_waits_for_a_blocked_writer_delays_no_reader() {
        let mut shard = idle_shard();
        let [writer, reader] = [(); 2].map(|()| connect(&mut shard));
        shard.env.context.shared[0].publish_blocked_wal_writer(true);
        assert_eq!(send_unwritten(&mut shard, writer, "SET k v"), "");
        assert_eq!(send_unwritten(&mut shard, reader, "GET k"), "$-1\r\n");
        shard.env.context.shared[0].publish_blocked_wal_writer(false);
        wait(&mut shard, Duration::from_millis(100));
        assert_eq!(send_line(&mut shard, writer, ""), "+OK\r\n");
    }

    #[test]
    fn a_client_whose_write_cannot_reach_the_kernel_is_closed_without_a_reply() {
        let mut shard = idle_shard();
        let [writer, other] = [(); 2].map(|()| connect(&mut shard));
        assert_eq!(send_unwritten(&mut shard, writer, "SET k v"), "");
        shard.on_disk_status(DiskStatus { synced: 0, rewrites: 0, fault: Some(DiskFault::Failed) });
        assert_eq!(send_unwritten(&mut shard, other, "GET other"), "$-1\r\n");
        assert!(shard.clients.connections.get(writer).is_none());
        assert!(send_unwritten(&mut shard, other, "GET k").starts_with("-MISCONF"));
        assert_eq!(send_unwritten(&mut shard, other, "GET {k}same-slot"), "$-1\r\n");
    }

    #[test]
    fn a_save_succeeds_only_once_the_disk_has_the_earlier_writes() {
        let outcomes = [
            (true, None, "+OK", "status:ok"),
            (false, Some(DiskFault::Failed), "-MISCONF", "status:err"),
            (false, None, "-TRYAGAIN", "status:err"),
        ];
        for (is_synced, fault, reply, status) in outcomes {
            let mut shard = shard(SyncPolicy::Never);
            let client = connect(&mut shard);
            shard.on_disk_status(DiskStatus::default());
            assert_eq!(send_line(&mut shard, client, "SET k v\nSAVE"), "+OK\r\n");
            let last_block = std::iter::from_fn(|| shard.take_block(false)).last().unwrap();
            let synced = DiskStatus::synced_through(&last_block).synced - u64::from(!is_synced);
            assert_eq!(send_line(&mut shard, client, ""), "");
            shard.on_disk_status(DiskStatus { synced, rewrites: 0, fault });
            wait(&mut shard, Duration::from_secs(30));
            let output = send_line(&mut shard, client, "INFO persistence");
            assert!(output.starts_with(reply), "{output}");
            assert!(output.contains(&format!("rdb_last_bgsave_{status}")), "{output}");
        }
    }

    #[test]
    fn a_long_turn_does_not_count_against_the_disk() {
        let (mut shard, long) = (shard(SyncPolicy::EverySecond), Duration::from_secs(3));
        let client = connect(&mut shard);
        // This fills a block, which is sealed within the turn.
        send_line(&mut shard, client, &format!("SET k {}\n", "x".repeat(30_000)).repeat(10));
        shard.record_turn_duration(long);
        let mut fault_after_waiting = || {
            let Now { moment, wall } = shard.env.context.now;
            shard.set_now(Now { moment: moment + long, wall });
            shard.turn();
            DiskFault::from_metric_value(shard.slots.feed.disk.as_ref()?.fault_code())
        };
        assert_eq!(fault_after_waiting(), None);
        assert_eq!(fault_after_waiting(), Some(DiskFault::Stalled));
    }

    #[test]
    fn short_commands_that_make_long_changes_wait_for_the_disk_within_a_turn() {
        let mut shard = shard(SyncPolicy::EverySecond);
        let client = connect(&mut shard);
        let copies = "COPY {k}a {k}b REPLACE\n".repeat(40);
        let mut output =
            send_line(&mut shard, client, &format!("SETRANGE {{k}}a 600000 x\n{copies}"));
        for _ in 0..20 {
            assert!(sync_all(&mut shard, None) <= 2);
            output += &send_line(&mut shard, client, "");
        }
        assert_eq!(output, format!(":600001\r\n{}", ":1\r\n".repeat(40)));
    }

    #[test]
    fn on_a_full_disk_keys_are_only_deleted_and_no_transaction_is_done_in_part() {
        let mut shard = shard(SyncPolicy::EverySecond);
        let client = connect(&mut shard);
        send_line(&mut shard, client, "MSET a 1 b 2\nMULTI\nSET new 1\nDEL a");
        sync_all(&mut shard, Some(DiskFault::Full));
        for refused in ["EXEC", "EXPIRE a 100", "MSET a 3 c 4"] {
            assert!(send_line(&mut shard, client, refused).contains("MISCONF"), "{refused}");
        }
        let mut output = send_line(&mut shard, client, "DEL a\nFLUSHALL");
        // The flush continues after each write of the WAL.
        for _ in 0..Slot::COUNT {
            if output.ends_with("+OK\r\n") {
                break;
            }
            output += &send_line(&mut shard, client, "");
        }
        assert_eq!(output, ":1\r\n+OK\r\n");
        assert_eq!(send_line(&mut shard, client, "EXISTS b"), ":0\r\n");
    }
}
