//! What the seed of a case chooses.

use std::time::Duration;

use piccolo_wal::SyncPolicy;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::{Case, Condition, SECOND};

/// Two nodes that fail at least this far apart may lose no write, according to the guarantees.
const CRASH_GAP_MIN: Duration = Duration::from_secs(3);

/// The configuration of a cluster.
#[derive(Clone, Debug)]
pub(super) struct Setup {
    pub(super) seed: u64,
    /// The first hosts, which form the cluster. The others join later.
    pub(super) members: usize,
    /// For each host.
    pub(super) shards: Vec<u16>,
    pub(super) has_zones: bool,
    /// `None` without disks.
    pub(super) sync: Option<SyncPolicy>,
    pub(super) has_users: bool,
    pub(super) evicts: bool,
    pub(super) down_grace: Duration,
    /// The host on which leaders gather before the load starts. Otherwise they stay spread.
    pub(super) home: Option<usize>,
    pub(super) has_local_reads: bool,
}

impl Setup {
    pub(super) fn new(rng: &mut Xoshiro256PlusPlus, nodes: usize, hosts: usize) -> Self {
        let everysec = Some(SyncPolicy::EverySecond);
        Self {
            seed: rng.random(),
            members: nodes,
            shards: (0..hosts).map(|_| [1, 1, 1, 1, 2, 2, 3][rng.random_range(0..7)]).collect(),
            has_zones: nodes > 3,
            sync: [None, everysec, everysec, Some(SyncPolicy::Always)][rng.random_range(0..4)],
            has_users: rng.random_bool(0.5),
            evicts: rng.random_bool(0.3),
            // With the shorter one, a dead node's replicas are recreated during the case.
            down_grace: [2 * SECOND, 30 * SECOND][rng.random_range(0..2)],
            home: None,
            has_local_reads: false,
        }
    }
}

/// A condition at a host.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Fault {
    pub(super) condition: Condition,
    pub(super) host: usize,
    /// Selects the second form of a condition that has two.
    pub(super) is_severe: bool,
    /// The affected directions of links: (sender, receiver).
    pub(super) links: Vec<(usize, usize)>,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) setup: Setup,
    pub(super) faults: [Fault; 2],
    /// The time between the faults. With `None`, the cluster first has its full time to react.
    pub(super) gap: Option<Duration>,
    pub(super) heals_second_first: bool,
}

impl Plan {
    pub(super) fn new(case: Case, seed: u64) -> Self {
        // By name, so that a new condition changes no other case.
        let mix = |hash: u64, byte: u8| hash.wrapping_mul(257).wrapping_add(byte.into());
        let rng = &mut Xoshiro256PlusPlus::seed_from_u64(case.to_string().bytes().fold(seed, mix));
        let mut regular: Vec<usize> = (0..case.nodes).collect();
        regular.shuffle(rng);
        let (hosts, members) = choose_hosts(case, [regular[0], regular[1]]);
        let host_count = case.nodes.max(hosts[0].max(hosts[1]) + 1);
        let mut setup = Setup { members, ..Setup::new(rng, case.nodes, host_count) };
        if case.conditions.iter().any(|it| it.needs_disk()) {
            setup.sync.get_or_insert(SyncPolicy::EverySecond);
        }
        let peers = [regular[2], regular[if case.is_same_node { 1 } else { case.nodes - 1 }]];
        let faults = [0, 1].map(|at| {
            let (condition, host, peer) = (case.conditions[at], hosts[at], peers[at]);
            let is_severe = rng.random();
            let links = match (condition, is_severe) {
                (Condition::OneWayLink, true) => vec![(peer, host)],
                (Condition::LossyLink | Condition::LargePackets, true) => {
                    (0..host_count).filter(|it| *it != host).map(|it| (it, host)).collect()
                }
                _ => condition.links(host, &[peer]),
            };
            Fault { condition, host, is_severe, links }
        });
        let gap = choose_gap(case, &setup, rng);
        let heals_second_first = rng.random_bool(0.3);
        // No hot slot leaves a home node, and a larger cluster has none.
        if rng.random_bool(0.25) && !case.has(Condition::HotSlot) && members == 3 {
            setup.home = Some(regular[rng.random_range(0..3)]);
        }
        Self { setup, faults, gap, heals_second_first }
    }
}

/// Returns the hosts of the faults, and the number of initial members. Nodes that join or leave are
/// extra hosts, so that at least three nodes stay.
fn choose_hosts(case: Case, mut hosts: [usize; 2]) -> ([usize; 2], usize) {
    let [first, second] = case.conditions;
    if case.is_same_node {
        let is_extra = case.has(Condition::Join) || case.has(Condition::Leave);
        let is_member = case.has(Condition::Leave) && first != Condition::Join;
        let host = if is_extra { case.nodes } else { hosts[0] };
        return ([host; 2], case.nodes + usize::from(is_member));
    }
    let with = |condition| (0..2).filter(move |at| [first, second][*at] == condition);
    for (at, host) in with(Condition::Leave).chain(with(Condition::Join)).zip(case.nodes..) {
        hosts[at] = host;
    }
    (hosts, case.nodes + with(Condition::Leave).count())
}

fn choose_gap(case: Case, setup: &Setup, rng: &mut Xoshiro256PlusPlus) -> Option<Duration> {
    let short = Duration::from_millis(rng.random_range(0..2500));
    match (case.conditions, case.is_same_node) {
        // An operator waits for the first of these to finish.
        ([Condition::ReplacedDisk, Condition::ReplacedDisk], false)
        | ([Condition::Leave, Condition::Join], true) => None,
        ([first, _], _) if first.lasts() && rng.random_bool(0.5) => None,
        _ if setup.sync == Some(SyncPolicy::Always) && !case.has(Condition::ReplacedDisk) => {
            Some(short)
        }
        ([first, second], false) if first.ends_process() && second.ends_process() => {
            Some(CRASH_GAP_MIN + short)
        }
        _ => Some(short),
    }
}
