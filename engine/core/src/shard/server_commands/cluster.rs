//! The CLUSTER command: describes the cluster as a Redis Cluster node would.

use std::collections::BTreeMap;

use piccolo_command as command;
use piccolo_gossip::State;
use piccolo_resp::{Args, Reply, number};
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::key_slot::slot_of;

use super::client::wrong_arguments;
use super::dispatch::ServerCommandCall;
use super::info::field;
use crate::leadership::listing::SlotListing;
use crate::shard::clients::session::{ListenerKind, Session};
use crate::shard::clients::topology::{LeaderSlotRange, leader_slot_ranges, listed_node};
use crate::shard::context::Context;
use crate::shard::context::members::NodeView;
use crate::shard::features::keyspace::slot_query::list_keys;
use crate::shard::mesh::shard_request::ShardRequest;
use crate::shard::mesh::slot_stats::SlotStatsQuery;
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::write_reply;
use crate::shard::runtime::broadcast::AnswerMergeFormat;
use crate::shard::runtime::call;
use crate::shard::runtime::forwarding::direct::leader_of;
use crate::shard::runtime::task::{OnDisconnect, Task};

pub(super) const CLUSTER_DISABLED_ERROR: &str = "ERR This instance has cluster support disabled";
const NOT_A_NUMBER: &str = "ERR value is not an integer or out of range";

/// Which CLUSTER subcommand a cached reply answers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum TopologyReplyKind {
    Slots,
    Shards,
    Nodes,
}

/// Caches the replies to CLUSTER SLOTS, SHARDS and NODES.
///
/// Clients request them in bursts, for instance after a node failure. So the encoded replies are
/// kept until a route or a member changes.
#[derive(Debug, Default)]
pub(super) struct TopologyCache {
    /// The number of route changes, and the listing, when `encoded_replies` were encoded.
    encoded_for: (u64, Option<SlotListing>),
    /// By subcommand, and by whether the reply is in RESP3.
    encoded_replies: BTreeMap<(TopologyReplyKind, bool), Box<[u8]>>,
}

impl ServerCommandCall<'_> {
    /// Answers CLUSTER, or starts a task for a subcommand that reads slots; an error except on
    /// the cluster port. Returns false if the command must wait for earlier commands.
    pub(crate) fn cluster(&mut self, args: &Args<'_>) -> bool {
        if self.listener_kind() != ListenerKind::Cluster {
            return self.refuse(CLUSTER_DISABLED_ERROR);
        }
        let result = match &args.get(1).to_ascii_lowercase()[..] {
            b"slot-stats" => return self.slot_stats(args),
            b"countkeysinslot" => self.count_keys_in_slot(args),
            b"getkeysinslot" => self.get_keys_in_slot(args),
            _ => {
                self.send_answer(|call, reply| call.write_cluster_subcommand_reply(args, reply));
                return true;
            }
        };
        result.unwrap_or_else(|text| self.refuse(text))
    }

    fn count_keys_in_slot(&mut self, args: &Args<'_>) -> Result<bool, &'static str> {
        let slot = parse_slot(args.get(2))?.ok_or("ERR Invalid slot")?;
        let Some(&Session { database, .. }) = self.session() else { return Ok(true) };
        let request = Internal::Count.to(slot, database);
        let is_listed_here = self.is_listed_here(slot);
        let count = async move {
            if is_listed_here { call::slot(request).await } else { Ok(b":0\r\n".into()) }
        };
        Ok(self.begin_task(|| Task::new(OnDisconnect::Cancel, count)))
    }

    fn get_keys_in_slot(&mut self, args: &Args<'_>) -> Result<bool, &'static str> {
        let slot = parse_slot(args.get(2))?;
        let count = usize::try_from(number::parse_i64(args.get(3)).ok_or(NOT_A_NUMBER)?).ok();
        let (slot, count) = slot.zip(count).ok_or("ERR Invalid slot or number of keys")?;
        let Some(&Session { database, .. }) = self.session() else { return Ok(true) };
        let count_max = if self.is_listed_here(slot) { count } else { 0 };
        Ok(self.begin_task(|| list_keys(slot, database, b"*".into(), count_max)))
    }

    /// Whether the slot is listed under this node. Otherwise it reports no keys in it.
    fn is_listed_here(&self, slot: Slot) -> bool {
        let context = &self.env.context;
        let leader = leader_of(self.slots, context, slot);
        listed_node(context, slot, leader) == context.me
    }

    fn slot_stats(&mut self, args: &Args<'_>) -> bool {
        match SlotStatsQuery::parse(args).unwrap_or_else(|| Err(wrong_arguments(args, "CLUSTER"))) {
            Ok(query) => {
                self.broadcast(&ShardRequest::SlotStats(query), AnswerMergeFormat::SlotStats(query))
            }
            Err(text) => self.refuse(&text),
        }
    }

    /// Writes the reply to a CLUSTER subcommand that reads no slot.
    fn write_cluster_subcommand_reply(&mut self, args: &Args<'_>, reply: &mut Reply<'_>) {
        let sub = args.get(1).to_ascii_lowercase();
        let me = self.env.context.me;
        match &sub[..] {
            b"slots" => self.write_topology(TopologyReplyKind::Slots, reply),
            b"shards" => self.write_topology(TopologyReplyKind::Shards, reply),
            b"nodes" => self.write_topology(TopologyReplyKind::Nodes, reply),
            b"info" => reply.verbatim(*b"txt", &self.cluster_info()),
            b"myid" | b"myshardid" => reply.bulk(format_redis_node_id(me).as_bytes()),
            b"keyslot" => reply.integer(slot_of(args.get(2)).number().into()),
            b"replicas" | b"slaves" | b"count-failure-reports"
                if !self.is_member_id(args.get(2)) =>
            {
                reply.error(&format!("ERR Unknown node {}", String::from_utf8_lossy(args.get(2))));
            }
            b"replicas" | b"slaves" => reply.array(0),
            b"count-failure-reports" => reply.integer(0),
            b"help" => command::help::write(args, reply),
            _ => reply.error(
                "ERR the cluster manages slots and membership itself: start a node to \
                 add it, or see `piccolo --help`",
            ),
        }
    }

    /// Writes a reply from the cache, which any route change since the last call first empties.
    fn write_topology(&mut self, kind: TopologyReplyKind, reply: &mut Reply<'_>) {
        let (context, routes, resp3) = (&self.env.context, &self.slots.routes, reply.resp3());
        let cache = &mut self.server_commands.topology;
        let current = (routes.change_count(), context.conditions.slot_listing.clone());
        if cache.encoded_for != current {
            cache.encoded_replies.clear();
            cache.encoded_for = current;
        }
        reply.raw(cache.encoded_replies.entry((kind, resp3)).or_insert_with(|| {
            let ranges =
                &leader_slot_ranges(&context.members, routes, cache.encoded_for.1.as_ref());
            write_reply(resp3, |reply| match kind {
                TopologyReplyKind::Slots => write_cluster_slots(context, ranges, reply),
                TopologyReplyKind::Shards => write_cluster_shards(context, ranges, reply),
                TopologyReplyKind::Nodes => write_cluster_nodes(context, ranges, reply),
            })
            .into()
        }));
    }

    /// Whether a member has this id.
    fn is_member_id(&self, id: &[u8]) -> bool {
        self.env
            .context
            .members
            .nodes
            .iter()
            .any(|node| format_redis_node_id(node.id).as_bytes() == id)
    }

    /// The text of CLUSTER INFO. The state is `fail` only if no slot at all is served.
    /// `cluster_slots_ok` omits slots that lack a quorum, or whose leader is unreachable.
    fn cluster_info(&self) -> String {
        let routed =
            Slot::all().filter(|slot| self.slots.routes.get(*slot).leader.is_some()).count();
        let Context { members, conditions, .. } = &self.env.context;
        let ranges = leader_slot_ranges(members, &self.slots.routes, None);
        let led_by = |matches: fn(State) -> bool| -> u32 {
            let state = |range: &LeaderSlotRange| {
                let NodeView { id, state, .. } = self.env.context.members.nodes[range.leader_index];
                let is_silent = state.is_live() && self.env.peers.liveness.is_silent(id);
                if is_silent { State::Suspect } else { state }
            };
            let led = ranges.iter().filter(|range| matches(state(range)));
            led.map(|range| u32::from(range.last_slot - range.first_slot) + 1).sum()
        };
        let led = led_by(|_| true);
        let (suspect, dead) = (led_by(|s| s == State::Suspect), led_by(|s| s == State::Dead));
        let stranded = self.env.context.shared.iter().map(|of| of.slots_stranded.get() as u32);
        let ok = (led - suspect - dead).min((routed as u32).saturating_sub(stranded.sum()));
        let count = |matches: fn(&NodeView) -> bool| {
            let nodes = self.env.context.members.nodes.iter();
            nodes.filter(|node| matches(node)).count()
        };
        let listed =
            leader_slot_ranges(members, &self.slots.routes, conditions.slot_listing.as_ref());
        let mut leaders: Vec<usize> = listed.iter().map(|range| range.leader_index).collect();
        leaders.sort_unstable();
        leaders.dedup();
        // Commands wait inside the node for a slot that is unavailable, so the state is "ok" unless
        // no slot is served.
        let state = if ok == 0 { "fail" } else { "ok" };
        let mut text = String::new();
        field(&mut text, "cluster_enabled", "1");
        field(&mut text, "cluster_state", state);
        field(&mut text, "cluster_slots_assigned", routed);
        field(&mut text, "cluster_slots_ok", ok);
        field(&mut text, "cluster_slots_pfail", suspect);
        field(&mut text, "cluster_slots_fail", routed as u32 - ok - suspect);
        field(&mut text, "cluster_known_nodes", self.env.context.members.nodes.len());
        field(&mut text, "cluster_size", leaders.len());
        field(&mut text, "cluster_current_epoch", self.slots.routes.change_count());
        field(&mut text, "cluster_my_epoch", self.slots.routes.change_count());
        field(&mut text, "piccolo_nodes_suspect", count(|node| node.state == State::Suspect));
        field(&mut text, "piccolo_nodes_dead", count(|node| node.state == State::Dead));
        text
    }
}

/// `None` for a number that is no slot.
fn parse_slot(word: &[u8]) -> Result<Option<Slot>, &'static str> {
    Ok(u16::try_from(number::parse_i64(word).ok_or(NOT_A_NUMBER)?).ok().and_then(Slot::new))
}

/// A node id with 40 digits, as in Redis. The 32 real digits come first: tools show the first
/// eight.
pub(super) fn format_redis_node_id(id: NodeId) -> String {
    format!("{:032x}{:08}", id.0, 0)
}

fn write_cluster_slots(context: &Context, ranges: &[LeaderSlotRange], reply: &mut Reply<'_>) {
    reply.array(ranges.len());
    for range in ranges {
        let node = &context.members.nodes[range.leader_index];
        reply.array(3);
        reply.integer(range.first_slot.into());
        reply.integer(range.last_slot.into());
        reply.array(4);
        reply.bulk(context.cluster_host(node).as_bytes());
        reply.integer(node.cluster_client.port().into());
        reply.bulk(format_redis_node_id(node.id).as_bytes());
        // Additional networking metadata.
        let has_name = context.cluster_host_name(node).is_some();
        reply.map(has_name.into());
        if has_name {
            reply.field("ip").bulk(node.cluster_client.ip().to_string().as_bytes());
        }
    }
}

fn write_cluster_shards(context: &Context, ranges: &[LeaderSlotRange], reply: &mut Reply<'_>) {
    reply.array(context.members.nodes.len());
    for (node_index, node) in context.members.nodes.iter().enumerate() {
        let own: Vec<&LeaderSlotRange> =
            ranges.iter().filter(|range| range.leader_index == node_index).collect();
        reply.map(2);
        reply.field("slots").array(own.len() * 2);
        for range in own {
            reply.integer(range.first_slot.into());
            reply.integer(range.last_slot.into());
        }
        reply.field("nodes").array(1);
        let host_name = context.cluster_host_name(node).map(|name| ("hostname", name));
        reply.map(7 + usize::from(host_name.is_some()));
        let health = match node.state {
            State::Joining => "loading",
            State::Dead | State::Left => "failed",
            State::Alive | State::Leaving | State::Suspect => "online",
        };
        let (ip, host) = (node.cluster_client.ip().to_string(), context.cluster_host(node));
        reply.field("id").bulk(format_redis_node_id(node.id).as_bytes());
        reply.field("port").integer(node.cluster_client.port().into());
        let hosts = [("ip", &ip[..]), ("endpoint", &host)].into_iter().chain(host_name);
        for (name, value) in hosts.chain([("role", "master"), ("health", health)]) {
            reply.field(name).bulk(value.as_bytes());
        }
        reply.field("replication-offset").integer(0);
    }
}

/// One line per node: id, address, flags, leader, pings, epoch, link, slots.
fn write_cluster_nodes(context: &Context, ranges: &[LeaderSlotRange], reply: &mut Reply<'_>) {
    let mut text = String::new();
    for (node_index, node) in context.members.nodes.iter().enumerate() {
        let own = if node.id == context.me { "myself," } else { "" };
        let fault = match node.state {
            State::Suspect => ",fail?",
            State::Dead | State::Left => ",fail",
            State::Joining | State::Alive | State::Leaving => "",
        };
        let link = if fault == ",fail" { "disconnected" } else { "connected" };
        let (id, address, bus) =
            (format_redis_node_id(node.id), context.cluster_address(node), node.peer.port());
        // Redis has the name only after the comma, which many clients ignore.
        let name = context.cluster_host_name(node).map(|it| format!(",{it}")).unwrap_or_default();
        let mut words = vec![
            id,
            format!("{address}@{bus}{name}"),
            format!("{own}master{fault}"),
            format!("- 0 0 {} {link}", node_index + 1),
        ];
        for range in ranges.iter().filter(|range| range.leader_index == node_index) {
            words.push(match (range.first_slot, range.last_slot) {
                (first, last) if first == last => first.to_string(),
                (first, last) => format!("{first}-{last}"),
            });
        }
        text += &words.join(" ");
        text.push('\n');
    }
    reply.verbatim(*b"txt", &text);
}
