//! How nodes are, as they tell each other with their heartbeats.

use piccolo_schema::database::Database;
use piccolo_schema::gossip_capnp::report;

use crate::short_ids::ShortIds;

/// How a node is, for operators, who may ask any node about all of them. The core carries it, and
/// decides nothing by it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Report {
    /// How often moves of slots were paused or went on, as far as the node has heard: odd while
    /// they are paused.
    pub pauses: u32,
    /// Whether it has every slot that is meant for it.
    pub ready: bool,
    /// Slots that it leads, with a majority of their voters.
    pub led: u16,
    /// Those of them that have fewer live copies than asked for.
    pub short: u16,
    /// Slots without a majority that would go on here, if those who are away were given up.
    pub stranded: u16,
    /// Keys in those.
    pub stranded_keys: u64,
    /// Slots still to be moved from here.
    pub left: u16,
    /// Slots moved since the first of these.
    pub moved: u32,
    /// Bytes of entries sent for them.
    pub moved_bytes: u64,
    /// Seconds until the last of them is moved, about; 0 if that is not known.
    pub seconds_left: u32,
    /// Keys that it leads.
    pub keys: u64,
    /// Bytes that entries take.
    pub memory: u64,
    /// Bytes that they may take; 0 for no limit.
    pub memory_max: u64,
    /// Whether it makes room at that limit, and refuses no write.
    pub evicts: bool,
    /// Whether it reads its log.
    pub loading: bool,
    /// What is wrong with its disk: 0 nothing, 1 late, 2 full, 3 failing.
    pub disk_trouble: u8,
    /// Whether its disk is so bad that others are to lead its slots.
    pub ails: bool,
    /// None from a version that does not tell it.
    pub load: Option<Load>,
    /// Keys and bytes of each whole database; zeros unless the node leads it.
    pub databases: [(u64, u64); Database::OF_EACH_KIND],
    /// Bytes of `memory` that are never evicted.
    pub lasting: u64,
    /// Slots of `short` that are known to lack a complete replica; in the others a follower is only
    /// slow to answer. Zero from a version that does not tell them apart.
    pub under_replicated: u16,
    /// Members whose replica of a slot led here is incomplete or out of reach.
    pub behind: ShortIds,
    /// Members that run, and to which the node cannot open a link.
    pub no_tcp: ShortIds,
    /// Members that run, and answer none of its heartbeats.
    pub no_udp: ShortIds,
    /// Whether one of its shards has not run for seconds, so that its counts are old.
    pub stalled: bool,
}

/// What clients asked of a node in the last second.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Load {
    /// Commands taken in.
    pub commands_per_second: u32,
    /// Time in which half of them were answered; 0 if there were none.
    pub p50_micros: u32,
    /// Time in which 99 % were.
    pub p99_micros: u32,
    /// Connections that are open.
    pub connections: u32,
}

impl Report {
    /// Whether its node holds more bytes than it may.
    pub const fn is_full(&self) -> bool {
        self.memory_max > 0 && self.memory > self.memory_max
    }

    /// Bytes by which a whole database can grow at its node; none without a limit.
    pub fn room(&self) -> Option<u64> {
        let taken = if self.evicts { self.lasting } else { self.memory };
        (self.memory_max > 0).then(|| self.memory_max.saturating_sub(taken))
    }

    pub(crate) fn write(self, mut to: report::Builder<'_>) {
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
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use piccolo_schema::ids::NodeId;

    use super::{Load, Report};

    /// One in which every number is as long as can be.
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
        }
    }
}
