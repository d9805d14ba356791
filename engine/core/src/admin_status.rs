//! Builds the status that the reactor publishes for the admin API, and the report that it sends to
//! peers. The simulator checks that the status is accurate.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use piccolo_admin_api::locator::SharedSlot;
use piccolo_admin_api::status::{
    BootstrapStatus, DiskState, LinkDown, MemberState, MemberStatus, MovesHealth, NodeHealth,
    RangeStatus, ReactorCounts, ShardStatus, SlotRangeStatus, Status, WholeDatabase,
};
use piccolo_gossip::{Member, Report, State};
use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::slot_message::Route;
use piccolo_schema::time::Moment;

use crate::interface::ShardReports;
use crate::node::{MigrationTotals, Node, PendingMigrations, Progress};
use crate::shard::{Gauge, SharedCounters};

/// The leader of every slot, as reported by the shards.
#[derive(Debug)]
pub struct RouteTable {
    /// The leader of each slot, indexed by slot; `NodeId::NONE` if unknown.
    leaders: Vec<NodeId>,
    /// The first and last slot of each run with one leader; cached, since it rarely changes.
    leader_ranges: OnceCell<Vec<(u16, u16)>>,
}

impl Default for RouteTable {
    fn default() -> Self {
        Self {
            leaders: vec![NodeId::NONE; usize::from(Slot::COUNT)],
            leader_ranges: OnceCell::new(),
        }
    }
}

impl RouteTable {
    /// Records a route and returns the previous leader. Shards report their own slots, in order.
    pub fn replace_leader(&mut self, route: &Route) -> NodeId {
        self.leader_ranges.take();
        std::mem::replace(&mut self.leaders[route.slot.index()], route.leader)
    }

    /// Whether every slot has a leader.
    pub fn is_complete(&self) -> bool {
        !self.leaders.contains(&NodeId::NONE)
    }

    fn named_leader_ranges(&self, names: &BTreeMap<NodeId, String>) -> Vec<SlotRangeStatus> {
        let range = |&(first, last): &(u16, u16)| {
            let leader = self.leaders[usize::from(first)];
            let name = || names.get(&leader).cloned().unwrap_or_else(|| leader.to_string());
            SlotRangeStatus { first, last, leader: leader.is_some().then(name) }
        };
        self.leader_ranges.get_or_init(|| self.find_leader_ranges()).iter().map(range).collect()
    }

    fn find_leader_ranges(&self) -> Vec<(u16, u16)> {
        let mut end = 0;
        let bounds = |run: &[NodeId]| {
            end += run.len() as u16;
            (end - run.len() as u16, end - 1)
        };
        self.leaders.chunk_by(NodeId::eq).map(bounds).collect()
    }
}

/// The member's SWIM state as the admin API shows it: a member that replays its WAL is joining, an
/// overdue one is dead, and `Left` is split into stopped and left.
fn displayed_member_state(node: &Node, member: &Member) -> MemberState {
    match member.state {
        _ if node.is_replaying(member) => MemberState::Joining,
        _ if node.is_overdue(member) => MemberState::Dead,
        State::Joining => MemberState::Joining,
        State::Alive => MemberState::Alive,
        State::Suspect => MemberState::Suspect,
        State::Dead => MemberState::Dead,
        State::Leaving => MemberState::Leaving,
        State::Left if member.has_stopped() => MemberState::Stopped,
        State::Left => MemberState::Left,
    }
}

/// The health report that this node sends to its peers. `elsewhere` is whether another node is
/// migrating slots. Also updates `progress`, which estimates the time left for migrations.
pub fn node_report(
    shared: &[SharedCounters],
    elsewhere: bool,
    progress: &mut Progress,
    now: Moment,
) -> Report {
    let shards = ShardReports::read(shared);
    let sum = |of: fn(&SharedCounters) -> &Gauge| {
        shared.iter().map(|shared| of(shared).get()).sum::<u64>()
    };
    let (moving, queued) = (sum(|it| &it.slots_moving), sum(|it| &it.slots_waiting));
    let work = shards.migrations();
    // Blocked slots alone are no rebalancing: they may wait for an operator.
    let waiting =
        if moving + queued == 0 { 0 } else { queued.max(work.slots.saturating_sub(moving)) };
    let left = PendingMigrations { moving, waiting, elsewhere };
    let moved = MigrationTotals { slots: work.finished_slots, bytes: sum(|it| &it.snapshot_bytes) };
    let (moved, time_left) = progress.update_with_sizes(now, left, moved, work);
    let mut databases = [(0, 0); _];
    for (reported, database) in databases.iter_mut().zip(Database::whole()) {
        let size = SharedCounters::size_led(shared, database);
        *reported = (size.entries as u64, size.bytes as u64);
    }
    let behind: BTreeSet<NodeId> =
        shards.iter().flat_map(|it| &it.followers_behind).copied().collect();
    Report {
        behind: behind.into_iter().collect(),
        under_replicated: shards.sum(|it| it.census.under_replicated_slots) as u16,
        databases,
        lasting: SharedCounters::unevictable_bytes(shared) as u64,
        led: shards.sum(|it| it.census.led_slots_with_quorum) as u16,
        short: shards.sum(|it| it.census.slots_lacking_up_to_date_voters) as u16,
        stranded: shards.sum(|it| it.census.slots_without_quorum) as u16,
        stranded_keys: shards.sum(|it| it.census.keys_in_slots_without_quorum),
        left: (left.moving + left.waiting) as u16,
        moved: moved.slots as u32,
        moved_bytes: moved.bytes,
        // At least one second, since 0 means unknown.
        seconds_left: time_left.map_or(0, |time_left| time_left.as_secs() as u32 + 1),
        keys: sum(|shared| &shared.keys),
        memory: shards.memory_bytes,
        memory_max: shards.memory_bytes_max(),
        evicts: shards.iter().any(|it| it.evicts),
        disk_trouble: shards.disk_fault_code() as u8,
        read_only: shards.sum(|it| it.census.read_only_slots) as u16,
        unreadable: shards.sum(|it| it.service.unreadable_here) as u16,
        lacking_disks: shards.sum(|it| it.service.lacking_disks) as u16,
        is_out_of_memory: shards.iter().any(|it| it.is_out_of_memory),
        held_slots: shards.sum(|it| it.replicas) as u16,
        held_keys: shards.sum(|it| it.held_keys),
        missing_replicas: work.replicas as u32,
        missing_kibibytes: work.bytes.div_ceil(1024).try_into().unwrap_or(u32::MAX),
        shared_slot: shared_slot_size(shared),
        refused_slots: shards.sum(|it| it.refused_slots) as u16,
        refused_bytes: shards.sum(|it| it.refused_bytes),
        ..Report::default()
    }
}

/// The keys and bytes that these shards lead of the single-slot databases below 16.
fn shared_slot_size(shared: &[SharedCounters]) -> (u64, u64) {
    let locator = shared.first().and_then(|shard| shard.state.locator.get());
    let databases = locator.into_iter().flat_map(|it| it.single_slot_databases().databases());
    let sizes =
        databases.map(|it| SharedCounters::size_led(shared, it)).filter(|it| it.entries > 0);
    sizes.fold((0, 0), |(keys, bytes), it| (keys + it.entries as u64, bytes + it.bytes as u64))
}

/// The slot of the single-slot databases below 16, if it has keys and a live leader.
pub fn shared_slot(node: &Node) -> Option<SharedSlot> {
    let locator = node.locator()?;
    let slot = locator.database_slot(locator.single_slot_databases().databases().next()?)?;
    let reports: BTreeMap<NodeId, &Report> = node.reports().collect();
    let live = node.members().filter(|it| it.state.is_live() && !node.is_unreachable(it.id));
    let mut sizes = live.filter_map(|it| Some((it, reports.get(&it.id)?.shared_slot)));
    let (leader, (keys, bytes)) = sizes.find(|(_, (keys, _))| *keys > 0)?;
    let room = |owner| {
        let report = reports.get(owner)?;
        // A cache counts these databases as free, because it can evict them.
        Some(report.free_bytes()?.saturating_sub(if report.evicts { bytes } else { 0 }))
    };
    let room_bytes = node.target().placement.owners(slot).iter().filter_map(room).min();
    Some(SharedSlot::new(leader.name.clone(), keys, bytes, room_bytes))
}

/// The largest slot of which this node has a replica, and its bytes. `None` while the node has half
/// of its memory free.
pub fn largest_slot(shared: &[SharedCounters]) -> Option<(Slot, u64)> {
    ShardReports::read(shared).iter().filter_map(|it| it.largest_slot).max_by_key(|it| it.1)
}

/// Converts a member's report for the admin API, omitting single-slot databases without keys.
fn node_health(
    member: &Member,
    report: &Report,
    free_bytes: impl Fn(Database) -> Option<u64>,
) -> NodeHealth {
    let led = Database::whole().zip(report.databases).filter(|(_, (keys, _))| *keys > 0);
    let databases = led.map(|(database, (keys, bytes))| WholeDatabase {
        number: database.number(),
        keys,
        bytes,
        room_bytes: free_bytes(database),
    });
    NodeHealth {
        name: member.name.clone(),
        has_data_dir: member.has_disk(),
        ready: report.ready,
        slots_led: report.led.into(),
        slots_short_of_copies: report.short.into(),
        slots_under_replicated: report.under_replicated.into(),
        slots_without_majority: report.stranded.into(),
        keys_without_majority: report.stranded_keys,
        moves: MovesHealth {
            slots_left: report.left.into(),
            slots_done: report.moved,
            bytes_done: report.moved_bytes,
            seconds_left: (report.seconds_left > 0).then_some(report.seconds_left),
        },
        keys: report.keys,
        memory_used_bytes: report.memory,
        memory_limit_bytes: report.memory_max,
        evicts: report.evicts,
        loading: report.loading,
        stalled: report.stalled,
        disk_trouble: (report.disk_trouble > 0).then(|| DiskState::of(report.disk_trouble.into())),
        load: report.load.map(Into::into),
        databases: databases.collect(),
    }
}

/// The health of each live member that has reported, and of each member that replays its WAL.
fn collect_node_health(node: &Node) -> Vec<NodeHealth> {
    let reports: BTreeMap<NodeId, &Report> = node.reports().collect();
    let replay = Report { loading: true, ..Report::default() };
    let free_bytes = |database: Database| {
        let owners = node.target().placement.owners(node.locator()?.database_slot(database)?);
        owners.iter().filter_map(|owner| reports.get(owner)?.free_bytes()).min()
    };
    let health_of = |member: &Member| {
        let last = reports.get(&member.id).copied().filter(|_| member.state.is_live());
        let report = if node.is_replaying(member) { &replay } else { last? };
        let mut health = node_health(member, report, free_bytes);
        health.moves.seconds_left.take_if(|_| node.are_moves_stalled());
        Some(health)
    };
    node.members().filter_map(health_of).collect()
}

/// The links that this node and its peers report as down.
fn links_down(node: &Node) -> Vec<LinkDown> {
    let mut links = Vec::new();
    for (id, Report { no_tcp, no_udp, .. }) in node.reports() {
        if no_tcp.is_empty() && no_udp.is_empty() {
            continue;
        }
        let Some(from) = node.members().find(|member| member.id == id) else { continue };
        for to in node.members() {
            let (tcp, udp) = (no_tcp.contains(to.id), no_udp.contains(to.id));
            let link = || LinkDown { from: from.name.clone(), to: to.name.clone(), tcp, udp };
            links.extend((tcp || udp).then(link));
        }
    }
    links
}

/// What the admin API's events describe, except the disk: cheap to build and to compare.
#[derive(PartialEq, Eq, Debug, Default)]
pub struct EventSubjects {
    members: Vec<(NodeId, MemberState)>,
    is_migrating: bool,
    is_paused: bool,
}

impl EventSubjects {
    /// Their current state.
    pub fn of(node: &Node) -> Self {
        let own = node.reports().next();
        Self {
            members: node.members().map(|it| (it.id, displayed_member_state(node, it))).collect(),
            is_migrating: own.is_some_and(|(_, own)| own.left > 0) || node.are_others_migrating(),
            is_paused: node.is_rebalancing_paused(),
        }
    }
}

/// The parts of [`status`] from which events are derived.
pub fn outline(node: &Node, uptime_seconds: u64) -> Status {
    Status {
        name: node.name().to_owned(),
        uptime_seconds,
        members: node.members().map(|member| member_status(node, member)).collect(),
        moves_paused: node.is_rebalancing_paused(),
        nodes: collect_node_health(node),
        ..Status::default()
    }
}

/// Publishes the number of rejected connections, for INFO.
pub fn publish_rejected_connections(shared: &[SharedCounters], count: u64) {
    SharedCounters::publish_rejected(shared, count);
}

/// The node's current status. The caller adds the cluster key fingerprints and the disk status.
/// Also publishes the number of rejected connections to `shared`, for INFO.
pub fn status(
    node: &Node,
    routes: &RouteTable,
    shared: &[SharedCounters],
    uptime_seconds: u64,
    counts: &ReactorCounts,
) -> Status {
    // INFO reports the rejected connections, too.
    SharedCounters::publish_rejected(
        shared,
        counts.clients_refused_full + counts.clients_refused_leaving,
    );
    let names: BTreeMap<NodeId, String> =
        node.members().map(|member| (member.id, member.name.clone())).collect();
    let name_of = |id: &NodeId| names.get(id).cloned().unwrap_or_else(|| id.to_string());
    let placement = &node.target().placement;
    let me = node.me();
    let not_ready_because = node.not_ready_because();
    // The routes still name the previous instance of a node that replays its WAL.
    let running = || node.members().filter(|member| !node.is_replaying(member));
    let leaders = running().map(|member| (member.id, member.name.clone())).collect();
    let unreachable =
        running().filter(|member| member.state.is_live() && node.is_unreachable(member.id));
    Status {
        cluster: node.cluster().is_some().then(|| format!("{:032x}", node.cluster().0)),
        name: name_of(&me),
        id: format!("{:032x}", me.0),
        version: env!("CARGO_PKG_VERSION").into(),
        uptime_seconds,
        ready: not_ready_because.is_none(),
        not_ready_because,
        foreign_seed: node.foreign_seed().map(|seed| seed.to_string()),
        founding: node
            .bootstrap_nodes()
            .map(|(expected, found)| BootstrapStatus { expected, found }),
        leaving: node.leaving(),
        departure: node.departure(),
        majority: node.sees_majority(),
        members: node.members().map(|member| member_status(node, member)).collect(),
        ring: placement
            .ranges()
            .map(|(range, owners)| RangeStatus {
                first: range.start().number(),
                last: range.end().number(),
                owners: owners.iter().map(name_of).collect(),
            })
            .collect(),
        ring_digest: format!("{:016x}", placement.digest()),
        slots: routes.named_leader_ranges(&leaders),
        shards: (0..).zip(shared).map(|(shard, shared)| shard_status(shard, shared)).collect(),
        copies: placement.replicas() as u32,
        moves_paused: node.is_rebalancing_paused(),
        nodes: collect_node_health(node),
        unreachable: unreachable.map(|member| member.name.clone()).collect(),
        links_down: links_down(node),
        counts: *counts,
        ..Status::default()
    }
}

fn member_status(node: &Node, member: &Member) -> MemberStatus {
    MemberStatus {
        name: member.name.clone(),
        id: format!("{:032x}", member.id.0),
        state: displayed_member_state(node, member),
        lapsed: node.has_grace_expired_without_data(member),
        peer: member.peer.to_string(),
        client: address_if_known(member, member.client),
        cluster_client: address_if_known(member, member.cluster_client),
        admin: address_if_known(member, member.admin),
        zone: member.zone.clone(),
        weight: member.weight,
        shards: member.shards,
    }
}

/// The address as text; empty for a member that is known only from the roster.
fn address_if_known(member: &Member, address: SocketAddr) -> String {
    if member.is_known_only_from_roster() { String::new() } else { address.to_string() }
}

fn shard_status(shard: u16, shared: &SharedCounters) -> ShardStatus {
    ShardStatus {
        shard,
        slots_led: shared.slots_led.get() as u32,
        keys: shared.keys.get(),
        bytes: shared.bytes.get(),
        connections: shared.connections.get(),
        commands: shared.commands.get(),
        moving: shared.slots_moving.get() as u32,
    }
}
