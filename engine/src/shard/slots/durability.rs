//! What a log on disk means for slots: replies and acknowledgements may wait for it, and writes
//! are refused while it is in trouble.

use std::collections::VecDeque;

use piccolo_ring::group::Lane;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::link::RequestKind;
use piccolo_schema::slot_message::{Body, SlotMessage};
use piccolo_schema::time::Now;

use crate::command::Command;
use crate::command::run::any_command;
use crate::disk::SyncPolicy;
use crate::disk::journal::Journal;
use crate::disk::message::DiskTrouble;
use crate::disk::replay::Replay;
use crate::disk::shelf::Shelf;
use crate::measures::counters::Shared;
use crate::measures::disk::JournalGauges;
use crate::shard::mesh::work::Work;
use crate::shard::peers::Peers;
use crate::store::Tables;
use crate::store::record::{self, Record};

/// Part of the greatest backlog that is forgotten at each look: half of it in some four seconds.
const BACKLOG_FADES: u64 = 128;

/// What the slots of a shard have to do with the disk.
#[derive(Debug)]
pub(crate) struct Durability {
    pub(crate) journal: Journal,
    /// What is read of the log, until the node enters its cluster.
    pub(crate) replay: Option<Replay>,
    pub(crate) shelf: Shelf,
    /// Whether commands need more care than that their changes are noted.
    is_strict: bool,
    /// What is said to other nodes once the block of its ticket is on disk.
    deferred: VecDeque<(u64, NodeId, SlotMessage)>,
}

impl Durability {
    pub(crate) fn new(journal: Journal, replay: Replay) -> Self {
        Self {
            journal,
            replay: Some(replay),
            shelf: Shelf::default(),
            is_strict: true,
            deferred: VecDeque::new(),
        }
    }

    /// The journal has taken a change, which may be the last that it has room for.
    #[inline]
    pub(super) fn look_at_backlog(&mut self) {
        self.is_strict |= self.journal.is_overfull() || self.journal.has_lapses();
    }

    /// The leader of a slot has sent these records. It does not wait for this disk: what that
    /// cannot take is in memory only, until it can.
    #[inline]
    pub(super) fn follow(&mut self, slot: Slot, table: &Tables, records: &[u8]) {
        if !self.journal.keeps_up() && !self.takes_while_behind(table, records) {
            self.journal.lapse(slot, table.bytes());
        }
    }

    /// The leader of a slot has sent all of it.
    pub(super) fn follow_snapshot(&mut self, slot: Slot, table: &Tables) {
        self.follow(slot, table, &[]);
        self.journal.expect_snapshot(slot, table.bytes());
    }

    #[cold]
    fn takes_while_behind(&self, table: &Tables, mut records: &[u8]) -> bool {
        match self.journal.trouble() {
            None => self.journal.has_room_for(table.bytes()),
            Some(DiskTrouble::Full) => {
                let first = record::take_next(&mut records);
                matches!(
                    first,
                    Ok(Some((_, Record::Delete(_) | Record::Rename(_) | Record::Clear)))
                ) && !self.journal.is_overfull()
            }
            Some(_) => false,
        }
    }

    /// Whether a message would acknowledge what has to be on disk first. Beside a bad disk memory
    /// has to do: else no slot that needs this vote could even change its voters.
    #[inline]
    pub(super) fn defers(&self, message: &SlotMessage) -> bool {
        self.is_unsynced(message.slot)
            && matches!(message.body, Body::Ack { member: true, .. })
            && self.journal.trouble().is_none()
    }

    /// Says something once its slot is on disk as it is now. Beside a disk that is behind it says
    /// nothing, and is asked again.
    pub(crate) fn say_once_synced(&mut self, peers: &mut Peers, to: NodeId, message: SlotMessage) {
        if self.journal.has_lapsed(message.slot) {
            self.journal.hurry_replacement(message.slot);
        } else if !self.journal.is_behind() {
            self.deferred.push_back((self.journal.urge(), to, message));
            self.say_what_is_synced(peers);
        }
    }

    pub(super) fn say_what_is_synced(&mut self, peers: &mut Peers) {
        while let Some((_, to, message)) =
            self.deferred.pop_front_if(|(ticket, ..)| self.journal.has_synced(*ticket))
        {
            peers.send(to, Lane::Ordinary, message);
        }
    }

    #[inline]
    fn is_unsynced(&self, slot: Slot) -> bool {
        self.journal.synced_until(slot).is_some()
    }

    /// Whether a command may be answered without a look at the disk.
    #[inline]
    pub(super) fn is_plain(&self, slot: Slot, writes: bool) -> bool {
        !self.is_strict || !writes && !self.is_unsynced(slot)
    }

    /// Why work is not executed, if it is not. Nothing is read that would have to wait for a disk
    /// that does not write.
    #[inline]
    pub(super) fn refusal(
        &self,
        slot: Slot,
        kind: RequestKind,
        body: &[u8],
    ) -> Option<DiskTrouble> {
        self.journal.trouble().filter(|trouble| {
            (*trouble != DiskTrouble::Full || self.journal.has_lapsed(slot))
                && self.is_unsynced(slot)
                || any_command(kind, body, |command| self.refusal_of(command).is_some())
        })
    }

    /// Why a command is refused, if it is. On a full disk keys can still be deleted: that takes
    /// less room than it spares the next rewrite.
    pub(super) fn refusal_of(&self, command: &Command) -> Option<DiskTrouble> {
        let deletes = |trouble| trouble == DiskTrouble::Full && command.only_deletes();
        self.journal.trouble().filter(|trouble| command.is_write() && !deletes(*trouble))
    }

    /// Whether work that is on its way already has to wait for the disk: it may be another node's,
    /// or make so long a change that the next turn would be too late.
    #[inline]
    pub(super) fn holds_back(&self, work: &Work<'_>) -> bool {
        let journal = &self.journal;
        (journal.is_overfull() || journal.is_behind() || journal.awaits_replacement(work.head.slot))
            && work.writes()
            && self.refusal(work.head.slot, work.head.kind, work.body).is_none()
    }

    /// Looks at how far the disk is behind. Returns whether writes have to wait for it, here or in
    /// another shard: clients of each write to all.
    #[inline]
    pub(crate) fn begin_turn(&mut self, now: Now, shared: &[Shared], index: u16) -> bool {
        let gauges = &shared[usize::from(index)].journal;
        let waits = self.journal.begin_turn(now);
        if waits && gauges.holds_writes.get() == 0 {
            gauges.delays.set(gauges.delays.get() + 1);
        }
        self.is_strict = waits
            || self.journal.policy == SyncPolicy::Always
            || self.journal.trouble().is_some()
            || self.journal.has_lapses();
        gauges.holds_writes.set(waits.into());
        shared.iter().any(|shared| shared.journal.holds_writes.get() != 0)
    }

    pub(crate) fn publish(&self, gauges: &JournalGauges) {
        let is_late = self.journal.is_behind() || self.journal.has_overdue_lapses();
        let late = is_late.then_some(DiskTrouble::Late);
        gauges.state.set(self.journal.trouble().or(late).map_or(0, DiskTrouble::state));
        gauges.lag_micros.set(self.journal.lag().as_micros() as u64);
        let remembered = gauges.backlog_bytes.get() / BACKLOG_FADES * (BACKLOG_FADES - 1);
        gauges.backlog_bytes.set(remembered.max(self.journal.unsynced_bytes() as u64));
        gauges.saved_until.set(self.journal.saved_until().0);
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::ClusterId;

    use super::*;
    use crate::disk::DiskSettings;
    use crate::disk::message::DiskNews;
    use crate::shard::testing::{alone, connect, say};
    use crate::shard::{Control, Shard};

    /// One whose writes wait once a megabyte is not on disk.
    fn shard(sync: SyncPolicy) -> Shard {
        let (mut shard, cluster) = (alone(NodeId(1), Now::default()), ClusterId(7));
        shard.keep_on_disk(&DiskSettings { path: "d".into(), sync }, cluster, 1 << 20);
        shard.control(Control::Enter { cluster, create: true });
        sync_all(&mut shard, None);
        shard
    }

    /// Returns how many blocks there were.
    fn sync_all(shard: &mut Shard, trouble: Option<DiskTrouble>) -> usize {
        let blocks = std::iter::from_fn(|| shard.take_block(true)).count();
        shard.hear_disk(DiskNews { synced: u64::MAX, rewrites: 0, trouble });
        blocks
    }

    #[test]
    fn with_always_nobody_hears_of_a_write_before_it_is_on_disk() {
        let mut shard = shard(SyncPolicy::Always);
        let [writer, reader, other] = [(); 3].map(|()| connect(&mut shard));
        assert_eq!(say(&mut shard, writer, "SET k v"), "");
        assert_eq!(say(&mut shard, reader, "GET k"), "");
        assert_eq!(say(&mut shard, other, "GET other"), "$-1\r\n");
        sync_all(&mut shard, None);
        assert_eq!(
            [writer, reader].map(|client| say(&mut shard, client, "")),
            ["+OK\r\n", "$1\r\nv\r\n"]
        );
    }

    #[test]
    fn short_commands_that_make_long_changes_wait_for_the_disk_in_the_midst_of_a_turn() {
        let mut shard = shard(SyncPolicy::EverySecond);
        let client = connect(&mut shard);
        let copies = "COPY {k}a {k}b REPLACE\n".repeat(40);
        let mut said = say(&mut shard, client, &format!("SETRANGE {{k}}a 600000 x\n{copies}"));
        for _ in 0..20 {
            assert!(sync_all(&mut shard, None) <= 2);
            said += &say(&mut shard, client, "");
        }
        assert_eq!(said, format!(":600001\r\n{}", ":1\r\n".repeat(40)));
    }

    #[test]
    fn on_a_full_disk_keys_are_only_deleted_and_no_transaction_is_done_in_part() {
        let mut shard = shard(SyncPolicy::EverySecond);
        let client = connect(&mut shard);
        say(&mut shard, client, "MSET a 1 b 2\nMULTI\nSET new 1\nDEL a");
        sync_all(&mut shard, Some(DiskTrouble::Full));
        for refused in ["EXEC", "EXPIRE a 100", "MSET a 3 c 4"] {
            assert!(say(&mut shard, client, refused).contains("MISCONF"), "{refused}");
        }
        assert_eq!(say(&mut shard, client, "DEL a\nFLUSHALL"), ":1\r\n+OK\r\n");
        assert_eq!(say(&mut shard, client, "EXISTS b"), ":0\r\n");
    }
}
