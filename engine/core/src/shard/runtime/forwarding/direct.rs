//! The requester's side of [direct requests](crate::shard::protocol::direct).
//!
//! Each request has an [`Owner`], which gets its answers. A request is *lost* with its link, when
//! its node becomes silent, and if it stands at a leader, when the slot's route changes. The owner
//! decides whether to send it again.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_ring::group::Lane;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;
use slab::Slab;

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::messaging::owner::{Answered, Answers, Owner, Purpose};
use crate::shard::mesh::work::{Requester, ReturnAddress, SlotRequestHeader, SlotWorkRequest};
use crate::shard::protocol::Kind;
use crate::shard::protocol::answer::Answer;
use crate::shard::protocol::direct::{DIRECT_REQUEST_BIT, Direct};
use crate::shard::slots::Slots;
use crate::shard::slots::routes::Destination;

/// Time between two pings on a link with standing requests. Heartbeats are datagrams, and do not
/// show that a link has stopped delivering.
const PING_INTERVAL: Duration = Duration::from_millis(250);
/// Time without an answer to a ping after which the link's standing requests are lost.
const PING_TIMEOUT: Duration = Duration::from_secs(1);

/// The id of a request whose answers are ignored.
const UNANSWERED_ID: u64 = u32::MAX as u64;

/// Where a direct request goes, and whether it is a standing request: one that stays there until a
/// key changes, and may be answered several times.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Target {
    /// To a shard, for one answer.
    Once(ShardAddress),
    /// To a shard, as a standing request.
    Shard(ShardAddress),
    /// To the leader of a slot, as a standing request.
    Leader(Slot, Database),
}

/// An unfinished request to one particular shard, which is never redirected or retried.
#[derive(Debug)]
struct DirectRequest {
    /// The upper half of the request's id, which tells it from earlier requests at its slab index.
    generation: u32,
    /// The part of messaging that gets the answers.
    owner: Owner,
    /// The node to which the request was sent.
    node: NodeId,
    target: Target,
}

/// A peer that holds standing requests of this shard, and is pinged to check the link.
#[derive(Debug, Default)]
struct PingedPeer {
    /// The number of this shard's requests that wait at the peer for a key to change.
    standing_count: usize,
    last_ping_at: Moment,
    /// The request id of the ping in flight.
    unanswered_ping: Option<u64>,
}

/// The open direct requests of a shard.
#[derive(Debug, Default)]
pub(crate) struct DirectRequests {
    open: Slab<DirectRequest>,
    /// The [`DirectRequest::generation`] of the last request.
    generation: u32,
    /// The peers that hold standing requests of this shard, with the state of their pings.
    peers: BTreeMap<NodeId, PingedPeer>,
    /// The routes' count of destination changes when the requests at leaders were last checked.
    checked_destination_change_count: u64,
}

impl DirectRequests {
    /// Sends a request, and returns its id. If it cannot be sent, it is lost at once.
    pub(crate) fn send(
        &mut self,
        (slots, env, answers): (&mut Slots, &mut ShardEnv, &mut Answers),
        owner: Owner,
        target: Target,
        body: &[u8],
    ) -> u64 {
        let node = match target {
            Target::Once(to) | Target::Shard(to) => to.node,
            Target::Leader(slot, _) => leader_of(slots, &env.context, slot),
        };
        self.generation = self.generation.wrapping_add(1);
        let request = DirectRequest { generation: self.generation, owner, node, target };
        let id = request_id(self.generation, self.open.insert(request));
        if node != env.context.me && !matches!(target, Target::Once(_)) {
            let new =
                || PingedPeer { last_ping_at: env.context.now.moment, ..PingedPeer::default() };
            self.peers.entry(node).or_insert_with(new).standing_count += 1;
        }
        if env.peers.liveness.is_silent(node) || !transmit(slots, env, node, target, id, body) {
            self.lose(answers, id);
        }
        id
    }

    /// Forgets a request that its shard has dropped, or will drop by itself.
    pub(crate) fn forget(&mut self, id: u64) {
        self.remove(id);
    }

    /// Forgets a standing request, and tells its shard to drop it.
    pub(crate) fn cancel(&mut self, slots: &mut Slots, env: &mut ShardEnv, id: u64) {
        if let Some(DirectRequest { node, target, .. }) = self.remove(id) {
            let body = Direct::Cancel { id }.encode();
            transmit(slots, env, node, target, UNANSWERED_ID, &body);
        }
    }

    /// Passes an answer to the request's owner. Does nothing for an unknown id.
    #[inline(never)]
    pub(super) fn on_answer(&mut self, answers: &mut Answers, id: u64, answer: Answer<'_>) {
        let Some(&DirectRequest { owner, node, target, .. }) = self.get(id) else { return };
        let (Answer::Reply(answer) | Answer::Failure(answer)) = answer else {
            return self.lose(answers, id);
        };
        if matches!(target, Target::Once(_)) {
            self.remove(id);
        }
        if owner.purpose != Purpose::Ping {
            answers.push_back(Answered { owner, request: id, answer: Some(answer.into()) });
        } else if let Some(peer) = self.peers.get_mut(&node) {
            peer.unanswered_ping = None;
        }
    }

    /// Reports all requests to `node` as lost: the link has closed, or the node has become silent.
    pub(crate) fn lose_all_at(&mut self, answers: &mut Answers, node: NodeId) {
        for id in self.ids(|request| request.node == node) {
            self.lose(answers, id);
        }
        self.peers.remove(&node);
    }

    /// Pings the peers at which requests stand. Cancels and loses the requests at a peer that does
    /// not answer, and those at a former leader.
    pub(crate) fn tick(&mut self, slots: &mut Slots, env: &mut ShardEnv, answers: &mut Answers) {
        let (now, mut lost) = (env.context.now.moment, Vec::new());
        let changes = slots.routes.destination_change_count();
        if std::mem::replace(&mut self.checked_destination_change_count, changes) != changes {
            lost = self.ids(|request| match request.target {
                Target::Leader(slot, _) => leader_of(slots, &env.context, slot) != request.node,
                _ => false,
            });
        }
        self.peers.retain(|_, peer| peer.standing_count > 0 || peer.unanswered_ping.is_some());
        for node in self.peers.keys().copied().collect::<Vec<_>>() {
            let PingedPeer { last_ping_at, unanswered_ping, .. } = self.peers[&node];
            if unanswered_ping.is_some() && now.since(last_ping_at) >= PING_TIMEOUT {
                lost.extend(
                    self.ids(|it| it.node == node && !matches!(it.target, Target::Once(_))),
                );
            } else if unanswered_ping.is_none() && now.since(last_ping_at) >= PING_INTERVAL {
                let (owner, to) =
                    (Purpose::Ping.of(0), Target::Once(ShardAddress { node, shard: 0 }));
                let id = self.send((slots, env, answers), owner, to, &Direct::Ping.encode());
                let ping = self.get(id).map(|_| id);
                self.peers.entry(node).and_modify(|peer| {
                    (peer.last_ping_at, peer.unanswered_ping) = (now, ping);
                });
            }
        }
        for id in lost {
            let owner = self.get(id).map(|request| request.owner);
            answers.extend(owner.map(|owner| Answered { owner, request: id, answer: None }));
            self.cancel(slots, env, id);
        }
        if self.open.capacity() > 4 * self.open.len().max(1024) {
            self.open.shrink_to_fit();
        }
    }

    fn get(&self, id: u64) -> Option<&DirectRequest> {
        let request = self.open.get((id & (DIRECT_REQUEST_BIT - 1)) as usize)?;
        (id & DIRECT_REQUEST_BIT != 0 && u64::from(request.generation) == id >> 32)
            .then_some(request)
    }

    fn remove(&mut self, id: u64) -> Option<DirectRequest> {
        self.get(id)?;
        let request = self.open.remove((id & (DIRECT_REQUEST_BIT - 1)) as usize);
        if let Some(peer) = self.peers.get_mut(&request.node)
            && !matches!(request.target, Target::Once(_))
        {
            peer.standing_count -= 1;
        }
        Some(request)
    }

    /// Removes a request, and tells its owner that no answer will come.
    fn lose(&mut self, answers: &mut Answers, id: u64) {
        let owner = self.remove(id).map(|request| request.owner);
        answers.extend(owner.map(|owner| Answered { owner, request: id, answer: None }));
    }

    /// The ids of the matching requests, oldest first.
    fn ids(&self, matches: impl Fn(&DirectRequest) -> bool) -> Vec<u64> {
        let found = self.open.iter().filter(|(_, request)| matches(request));
        let mut ids: Vec<u64> = found.map(|(index, it)| request_id(it.generation, index)).collect();
        ids.sort_unstable();
        ids
    }
}

/// Sends a request that has no answer, unless its node is out of reach.
pub(crate) fn send_unanswered(
    slots: &mut Slots,
    env: &mut ShardEnv,
    to: ShardAddress,
    body: &[u8],
) {
    if !env.peers.liveness.is_silent(to.node) {
        transmit(slots, env, to.node, Target::Once(to), UNANSWERED_ID, body);
    }
}

/// The id of a direct request: its generation, the bit that marks it as direct, and its slab index.
fn request_id(generation: u32, index: usize) -> u64 {
    u64::from(generation) << 32 | DIRECT_REQUEST_BIT | index as u64
}

/// The presumed leader of a slot; `NodeId::NONE` if none is known.
pub(crate) fn leader_of(slots: &Slots, context: &Context, slot: Slot) -> NodeId {
    match slots.destination(context, slot, 0) {
        Destination::Here | Destination::Sibling(_) => context.me,
        Destination::Peer(node, _) => node,
        Destination::Unknown => NodeId::NONE,
    }
}

/// Passes a request to this shard, a sibling or a peer. Returns false if the link is not open.
fn transmit(
    slots: &mut Slots,
    env: &mut ShardEnv,
    node: NodeId,
    target: Target,
    id: u64,
    body: &[u8],
) -> bool {
    // Shard `i` owns slot `i`.
    let (slot, database) = match target {
        Target::Once(to) | Target::Shard(to) => (Slot::of_hash(to.shard), Database::FIRST),
        Target::Leader(slot, database) => (slot, database),
    };
    let head = SlotRequestHeader {
        slot,
        database,
        kind: Kind::Direct,
        resp3: false,
        redirect_round: 0,
        source: env.request_source(),
        deadline: Moment::NEVER,
    };
    let (work, address) = (SlotWorkRequest { head, body }, ReturnAddress::Own(id));
    if node != env.context.me {
        let request = work.request(id, env.context.now.moment);
        let link = env.peers.outbound_batch(node, Lane::Ordinary);
        return link.map(|link| link.push_request(&request)).is_some();
    }
    match slots.partition.sibling_shard_of(slot) {
        Some(sibling) => env.mesh.batch_for(sibling).push_slot_request(address, &work),
        None => slots.serve_direct(env, &work, Requester { shard: env.context.index, address }),
    }
    true
}
