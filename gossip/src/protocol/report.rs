//! Status reports, which nodes exchange with their heartbeats.

use capnp::primitive_list;
use piccolo_schema::database::Database;
use piccolo_schema::gossip_capnp::report;
use piccolo_schema::ids::NodeId;

use super::home::HomeReport;
use super::hot_slots::HotSlotReport;
use super::worker::WorkerName;

/// Maximum number of members in a [`ShortIds`].
const SHORT_IDS_MAX: usize = 8;

/// A node's status, shared so that an operator can query any node about all of them. Gossip only
/// transports it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// How many times rebalancing was paused or resumed, as far as the node knows: odd while it is
    /// paused.
    pub pauses: u32,
    /// Whether it has every slot that is assigned to it.
    pub ready: bool,
    /// Slots that it leads, with a majority of their voters.
    pub led: u16,
    /// Led slots that have fewer live replicas than configured.
    pub short: u16,
    /// Slots without a majority that this node could recover if the absent members were removed.
    pub stranded: u16,
    /// Keys in the stranded slots.
    pub stranded_keys: u64,
    /// Slots that still have to migrate from this node.
    pub left: u16,
    /// Slots migrated since the current rebalancing began.
    pub moved: u32,
    /// Bytes of entries sent for those migrations.
    pub moved_bytes: u64,
    /// Estimated seconds until the last migration ends; 0 if unknown.
    pub seconds_left: u32,
    /// Keys that it leads.
    pub keys: u64,
    /// Bytes used by entries.
    pub memory: u64,
    /// The memory limit in bytes; 0 for no limit.
    pub memory_max: u64,
    /// Whether it evicts at that limit instead of refusing writes.
    pub evicts: bool,
    /// Whether it is replaying its WAL.
    pub loading: bool,
    /// The disk's state: 0 healthy, 1 slow, 2 full, 3 failing.
    pub disk_trouble: u8,
    /// Whether other nodes should lead its slots: it is slow, or its disk or clock is faulty.
    pub ails: bool,
    /// Client load; `None` from a version that does not report it.
    pub load: Option<Load>,
    /// Keys and bytes of each single-slot database; zeros unless the node leads it.
    pub databases: [(u64, u64); Database::OF_EACH_KIND],
    /// Bytes of `memory` that are never evicted.
    pub lasting: u64,
    /// Slots of `short` that are known to lack a complete replica; in the others a follower is only
    /// slow to answer. Zero from a version that does not tell them apart.
    pub under_replicated: u16,
    /// Members whose replica of a slot led here is incomplete or unreachable.
    pub behind: ShortIds,
    /// Running members to which the node cannot open a link.
    pub no_tcp: ShortIds,
    /// Running members that reply to none of its heartbeats.
    pub no_udp: ShortIds,
    /// Whether one of its shards has not run for seconds, so that its counts are stale.
    pub stalled: bool,
    /// How slow it is, from 0 to 100.
    pub slow_score: u8,
    /// Why it is slow: 1 network, 2 pauses, 3 stalls, 4 recovering, 5 disk; otherwise 0.
    pub slow_cause: u8,
    /// How long its recent fsyncs took; 0 if unknown.
    pub fsync_millis: u16,
    /// Whether its disk is too full even for votes and configs.
    pub lacks_vote_space: bool,
    /// Whether it ails because of its disk.
    pub has_unhealthy_disk: bool,
    /// Whether it ails because of its clock.
    pub has_wrong_clock: bool,
    /// The node's version, packed as `gossip.capnp` describes.
    pub version: u64,
    /// A code for the value of each setting that should be equal on all nodes; 0 if it is absent.
    pub settings: [u8; 8],
    /// Led slots whose writes need a second voter that no node can provide.
    pub read_only: u16,
    /// Slots whose routes name the node, and that it has not served for seconds.
    pub unreadable: u16,
    /// Readable led slots whose writes it refuses because of disk faults.
    pub lacking_disks: u16,
    /// Whether its clients can read every slot.
    pub serves_all: bool,
    /// Whether it refuses writes because some node is full.
    pub is_out_of_memory: bool,
    /// Keys and bytes of the single-slot databases below 16, if it leads the slot that they share.
    pub shared_slot: (u64, u64),
    /// The slots that the ring assigns to the node, and for which it has no room.
    pub refused_slots: u16,
    /// Their size when the node refused them.
    pub refused_bytes: u64,
    /// Its load as leader, and the hot slots that it takes and gives away.
    pub hot_slots: HotSlotReport,
    /// Its clients' work, and its claim to be the home node.
    pub home: HomeReport,
    /// The machine that runs it, if it knows.
    pub worker: Option<WorkerName>,
    /// Whether it finds that some node lacks the memory to keep replicas on different workers.
    pub vetoes_workers: bool,
    /// Whether one of its shards runs so rarely that it answers handshakes late.
    pub is_lagging: bool,
    /// Slots of which it has a replica, as leader or follower.
    pub held_slots: u16,
    /// The keys in those replicas.
    pub held_keys: u64,
    /// The replicas of its led slots that it still has to copy to other nodes.
    pub missing_replicas: u32,
    /// The size of those replicas.
    pub missing_kibibytes: u32,
    /// The pace of rebalancing that its clients tolerate, as `gossip.capnp` numbers it.
    pub rebalancing_pace: u8,
    /// Whether its drain is half over, it stops during a leave, or it leaves urgently.
    pub is_stopping: bool,
    /// Whether it has recently found that acknowledged writes may have been lost.
    pub has_lost_writes: bool,
    /// Whether its certificate lacks a name that it announces to clients.
    pub certificate_lacks_name: bool,
}

/// A node's client load in the last second.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Load {
    /// Commands received.
    pub commands_per_second: u32,
    /// Median latency; 0 if there were no commands.
    pub p50_micros: u32,
    /// 99th percentile latency.
    pub p99_micros: u32,
    /// Open connections.
    pub connections: u32,
}

impl Report {
    /// Whether the node is over its memory limit.
    pub const fn is_full(&self) -> bool {
        self.memory_max > 0 && self.memory > self.memory_max
    }

    /// Bytes by which a whole database can grow on the node; `None` without a limit. On a node that
    /// evicts, only the unevictable bytes count as taken.
    pub fn free_bytes(&self) -> Option<u64> {
        let taken = if self.evicts { self.lasting } else { self.memory };
        (self.memory_max > 0).then(|| self.memory_max.saturating_sub(taken))
    }

    /// Encodes the report into its Cap'n Proto struct.
    pub(crate) fn write(&self, mut to: report::Builder<'_>) {
        to.set_pauses(self.pauses);
        to.set_ready(self.ready);
        to.set_ails(self.ails);
        to.set_led(self.led);
        to.set_short(self.short);
        to.set_stranded(self.stranded);
        to.set_stranded_keys(self.stranded_keys);
        to.set_left(self.left);
        to.set_moved(self.moved);
        to.set_moved_bytes(self.moved_bytes);
        to.set_seconds_left(self.seconds_left);
        to.set_keys(self.keys);
        to.set_memory(self.memory);
        to.set_memory_max(self.memory_max);
        to.set_evicts(self.evicts);
        to.set_loading(self.loading);
        to.set_disk_trouble(self.disk_trouble);
        if let Some(load) = self.load {
            to.set_measured(true);
            to.set_commands_per_second(load.commands_per_second);
            to.set_p50_micros(load.p50_micros);
            to.set_p99_micros(load.p99_micros);
            to.set_connections(load.connections);
        }
        to.set_lasting(self.lasting);
        to.set_stalled(self.stalled);
        to.set_under_replicated(self.under_replicated);
        self.behind.write(|count| to.reborrow().init_behind(count));
        self.no_tcp.write(|count| to.reborrow().init_no_tcp(count));
        self.no_udp.write(|count| to.reborrow().init_no_udp(count));
        to.set_slow_score(self.slow_score);
        to.set_slow_cause(self.slow_cause);
        to.set_unhealthy_disk(self.has_unhealthy_disk);
        to.set_wrong_clock(self.has_wrong_clock);
        to.set_fsync_millis(self.fsync_millis);
        to.set_lacks_vote_space(self.lacks_vote_space);
        to.set_version(self.version);
        to.set_settings(u64::from_le_bytes(self.settings));
        to.set_read_only(self.read_only);
        to.set_unreadable(self.unreadable);
        to.set_lacking_disks(self.lacking_disks);
        to.set_serves_all(self.serves_all);
        to.set_out_of_memory(self.is_out_of_memory);
        to.set_shared_slot_keys(self.shared_slot.0);
        to.set_shared_slot_bytes(self.shared_slot.1);
        to.set_refused_slots(self.refused_slots);
        to.set_refused_bytes(self.refused_bytes);
        self.hot_slots.write(to.reborrow());
        self.home.write(to.reborrow());
        to.set_lagging(self.is_lagging);
        to.set_held_slots(self.held_slots);
        to.set_held_keys(self.held_keys);
        to.set_missing_replicas(self.missing_replicas);
        to.set_missing_kibibytes(self.missing_kibibytes);
        to.set_rebalancing_pace(self.rebalancing_pace);
        to.set_stopping(self.is_stopping);
        to.set_lost_writes(self.has_lost_writes);
        to.set_certificate_lacks_name(self.certificate_lacks_name);
        to.set_vetoes_workers(self.vetoes_workers);
        if let Some(worker) = &self.worker {
            to.set_worker(worker.as_str());
        }
        let led = (0..).zip(self.databases).filter(|(_, (keys, _))| *keys > 0);
        let numbers: Vec<u64> = led.flat_map(|(at, (keys, bytes))| [at, keys, bytes]).collect();
        if !numbers.is_empty() {
            let mut list = to.init_databases(numbers.len() as u32);
            (0..).zip(numbers).for_each(|(at, number)| list.set(at, number));
        }
    }

    pub(crate) fn read(from: report::Reader<'_>) -> Self {
        let mut databases = [(0, 0); Database::OF_EACH_KIND];
        let mut numbers = from.get_databases().into_iter().flatten();
        while let [Some(at), Some(keys), Some(bytes)] = [(); 3].map(|()| numbers.next()) {
            databases[at as usize % Database::OF_EACH_KIND] = (keys, bytes);
        }
        Self {
            pauses: from.get_pauses(),
            databases,
            lasting: from.get_lasting(),
            stalled: from.get_stalled(),
            under_replicated: from.get_under_replicated(),
            behind: ShortIds::read(from.get_behind()),
            no_tcp: ShortIds::read(from.get_no_tcp()),
            no_udp: ShortIds::read(from.get_no_udp()),
            ready: from.get_ready(),
            ails: from.get_ails(),
            led: from.get_led(),
            short: from.get_short(),
            stranded: from.get_stranded(),
            stranded_keys: from.get_stranded_keys(),
            left: from.get_left(),
            moved: from.get_moved(),
            moved_bytes: from.get_moved_bytes(),
            seconds_left: from.get_seconds_left(),
            keys: from.get_keys(),
            memory: from.get_memory(),
            memory_max: from.get_memory_max(),
            evicts: from.get_evicts(),
            loading: from.get_loading(),
            disk_trouble: from.get_disk_trouble(),
            load: from.get_measured().then(|| Load {
                commands_per_second: from.get_commands_per_second(),
                p50_micros: from.get_p50_micros(),
                p99_micros: from.get_p99_micros(),
                connections: from.get_connections(),
            }),
            slow_score: from.get_slow_score(),
            slow_cause: from.get_slow_cause(),
            has_unhealthy_disk: from.get_unhealthy_disk(),
            has_wrong_clock: from.get_wrong_clock(),
            fsync_millis: from.get_fsync_millis(),
            lacks_vote_space: from.get_lacks_vote_space(),
            version: from.get_version(),
            settings: from.get_settings().to_le_bytes(),
            read_only: from.get_read_only(),
            unreadable: from.get_unreadable(),
            lacking_disks: from.get_lacking_disks(),
            serves_all: from.get_serves_all(),
            is_out_of_memory: from.get_out_of_memory(),
            shared_slot: (from.get_shared_slot_keys(), from.get_shared_slot_bytes()),
            refused_slots: from.get_refused_slots(),
            refused_bytes: from.get_refused_bytes(),
            hot_slots: HotSlotReport::read(from),
            home: HomeReport::read(from),
            worker: from.get_worker().ok().and_then(|it| WorkerName::new(it.to_str().ok()?).ok()),
            vetoes_workers: from.get_vetoes_workers(),
            is_lagging: from.get_lagging(),
            held_slots: from.get_held_slots(),
            held_keys: from.get_held_keys(),
            missing_replicas: from.get_missing_replicas(),
            missing_kibibytes: from.get_missing_kibibytes(),
            rebalancing_pace: from.get_rebalancing_pace(),
            is_stopping: from.get_stopping(),
            has_lost_writes: from.get_lost_writes(),
            certificate_lacks_name: from.get_certificate_lacks_name(),
        }
    }
}

/// Up to eight members; further ones are left out. Each id is truncated to four bytes, so that a
/// report fits into a datagram. Ids are random, so 31 bits tell members apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ShortIds([u32; SHORT_IDS_MAX]);

impl ShortIds {
    /// Whether the list contains this member.
    pub fn contains(&self, id: NodeId) -> bool {
        self.0.contains(&short_node_id(id))
    }

    /// Whether the list is empty.
    pub fn is_empty(&self) -> bool {
        self.0[0] == 0
    }

    /// Writes the ids into the list that `init` allocates, unless there are none.
    fn write<'a>(self, init: impl FnOnce(u32) -> primitive_list::Builder<'a, u32>) {
        let ids = || self.0.into_iter().take_while(|id| *id != 0);
        if !self.is_empty() {
            let mut list = init(ids().count() as u32);
            (0..).zip(ids()).for_each(|(at, id)| list.set(at, id));
        }
    }

    fn read(list: capnp::Result<primitive_list::Reader<'_, u32>>) -> Self {
        Self::from_short_ids(list.into_iter().flatten().map(|id| id | 1))
    }

    fn from_short_ids(mut ids: impl Iterator<Item = u32>) -> Self {
        Self([(); SHORT_IDS_MAX].map(|()| ids.next().unwrap_or(0)))
    }
}

impl FromIterator<NodeId> for ShortIds {
    fn from_iter<I: IntoIterator<Item = NodeId>>(ids: I) -> Self {
        Self::from_short_ids(ids.into_iter().map(short_node_id).fuse())
    }
}

/// The top 32 bits of an id, with the lowest of them set.
/// Never zero, which marks an unused element.
const fn short_node_id(id: NodeId) -> u32 {
    (id.0 >> 96) as u32 | 1
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::protocol::hot_slots::tests::full_hot_slot_report;

    /// A report with the largest possible encoding.
    pub(crate) fn full_report() -> Report {
        let ids = |first: u128| (first..first + 8).map(|at| NodeId(!(at << 100))).collect();
        Report {
            pauses: u32::MAX,
            ready: true,
            ails: true,
            led: u16::MAX,
            short: u16::MAX,
            stranded: u16::MAX,
            stranded_keys: u64::MAX,
            left: u16::MAX,
            moved: u32::MAX,
            moved_bytes: u64::MAX,
            seconds_left: u32::MAX,
            keys: u64::MAX,
            memory: u64::MAX,
            memory_max: u64::MAX,
            evicts: true,
            loading: true,
            disk_trouble: u8::MAX,
            databases: [(u64::MAX, u64::MAX - 1); _],
            lasting: u64::MAX,
            stalled: true,
            under_replicated: u16::MAX,
            behind: ids(0),
            no_tcp: ids(8),
            no_udp: ids(16),
            load: Some(Load {
                commands_per_second: u32::MAX,
                p50_micros: u32::MAX - 1,
                p99_micros: u32::MAX - 2,
                connections: u32::MAX - 3,
            }),
            slow_score: 100,
            slow_cause: 4,
            fsync_millis: u16::MAX,
            lacks_vote_space: true,
            version: u64::MAX,
            settings: [u8::MAX; 8],
            read_only: u16::MAX,
            unreadable: u16::MAX,
            lacking_disks: u16::MAX - 1,
            serves_all: true,
            is_out_of_memory: true,
            shared_slot: (u64::MAX, u64::MAX - 1),
            refused_slots: u16::MAX,
            refused_bytes: u64::MAX,
            hot_slots: full_hot_slot_report(),
            home: HomeReport {
                commands: u32::MAX,
                routed_percent: 99,
                transactions: u32::MAX - 1,
                busy_percent: 100,
                generation: u16::MAX,
                reason: 3,
                vetoes: true,
                is_followed: true,
            },
            worker: Some(WorkerName::new(&"w".repeat(64)).unwrap()),
            has_unhealthy_disk: true,
            has_wrong_clock: true,
            vetoes_workers: true,
            is_lagging: true,
            held_slots: u16::MAX,
            held_keys: u64::MAX,
            missing_replicas: u32::MAX,
            missing_kibibytes: u32::MAX - 1,
            rebalancing_pace: 5,
            is_stopping: true,
            has_lost_writes: true,
            certificate_lacks_name: true,
        }
    }

    #[test]
    fn the_first_eight_members_are_named() {
        let id = |number: u128| NodeId(number << 100);
        let ids: ShortIds = (0..10).map(id).collect();
        let named: Vec<u128> = (0..10).filter(|number| ids.contains(id(*number))).collect();
        assert_eq!(named, [0, 1, 2, 3, 4, 5, 6, 7]);
        assert!(!ids.is_empty() && !ShortIds::default().contains(id(0)));
    }
}
