//! The requester's side of [direct requests](crate::shard::protocol::direct).
//!
//! The answers to a request go to its [`Recipient`]. A request is *lost* with its link, when
//! its node becomes silent, and if it stands at a leader, when the slot's route changes. The sender
//! decides whether to send it again.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_ring::group::Lane;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::link::Validity;
use piccolo_schema::time::Moment;

use super::table::PendingTable;
use crate::shard::context::Context;
use crate::shard::env::{ShardEnv, UNANSWERED_ID};
use crate::shard::mesh::work::{Requester, ReturnAddress};
use crate::shard::protocol::answer::Answer;
use crate::shard::protocol::direct::{DIRECT_REQUEST_BIT, Direct};
use crate::shard::replicas::routes::Destination;
use crate::shard::runtime::inbox::{DirectAnswer, Inbox, Recipient};
use crate::shard::runtime::task_runner::queue::TaskQueue;
use crate::shard::slots::Slots;

/// Time between two pings on a link with standing requests. Heartbeats are datagrams, and do not
/// show that a link has stopped delivering.
const PING_INTERVAL: Duration = Duration::from_millis(250);
/// Time without an answer to a ping after which the link's standing requests are lost.
const PING_TIMEOUT: Duration = Duration::from_secs(1);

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

/// A [`Target`] without its node. Each tracked key has one, so it is small.
#[derive(Clone, Copy, Debug)]
enum Place {
    Once(u16),
    Shard(u16),
    Leader(Slot, Database),
}

/// An unfinished request to one particular shard, which is never redirected or retried.
#[derive(Debug)]
struct DirectRequest {
    /// Where the answers go, and the sender's number for them.
    recipient: Recipient,
    tag: u64,
    /// The node to which the request was sent.
    node: NodeId,
    place: Place,
}

/// A peer that holds standing requests of this shard, and is pinged to check the link.
#[derive(Debug, Default)]
struct PingedPeer {
    /// The number of this shard's requests that wait at the peer for a key to change.
    standing_count: usize,
    last_ping_at: Moment,
    /// The request id of the last ping.
    last_ping: u64,
}

/// The open direct requests of a shard.
#[derive(Debug, Default)]
pub(crate) struct DirectRequests {
    /// Apart from the forwarded requests, whose scans would be slow with a million tracked keys.
    open: PendingTable<DirectRequest, DIRECT_REQUEST_BIT>,
    /// The peers that hold standing requests of this shard, with the state of their pings.
    peers: BTreeMap<NodeId, PingedPeer>,
    /// The routes' count of destination changes when the requests at leaders were last checked.
    checked_destination_change_count: u64,
}

/// A request that is not sent yet.
pub(in crate::shard::runtime) struct NewRequest<'a> {
    /// Gets the answers, each together with `tag`.
    pub(crate) recipient: Recipient,
    pub(crate) tag: u64,
    pub(crate) target: Target,
    pub(crate) body: &'a [u8],
}

impl DirectRequests {
    /// Sends a request, and returns its id. If it cannot be sent, it is lost at once.
    pub(in crate::shard::runtime) fn send(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        tasks: &mut TaskQueue,
        NewRequest { recipient, tag, target, body }: NewRequest<'_>,
    ) -> u64 {
        let (node, place) = match target {
            Target::Once(to) => (to.node, Place::Once(to.shard)),
            Target::Shard(to) => (to.node, Place::Shard(to.shard)),
            Target::Leader(slot, database) => {
                (leader_of(slots, &env.context, slot), Place::Leader(slot, database))
            }
        };
        let id = self.open.insert(DirectRequest { recipient, tag, node, place });
        if node != env.context.me && !matches!(target, Target::Once(_)) {
            let new =
                || PingedPeer { last_ping_at: env.context.now.moment, ..PingedPeer::default() };
            self.peers.entry(node).or_insert_with(new).standing_count += 1;
        }
        if env.peers.is_cut_off(node) || !transmit(slots, env, node, place, id, body) {
            self.lose(tasks, id);
        }
        id
    }

    /// Opens a request that the caller passes to another part of its own shard.
    pub(in crate::shard::runtime) fn open_here(
        &mut self,
        context: &Context,
        recipient: Recipient,
    ) -> Requester {
        let (node, shard) = (context.me, context.index);
        let place = Place::Once(shard);
        let id = self.open.insert(DirectRequest { recipient, tag: 0, node, place });
        Requester { shard, address: ReturnAddress::Own(id) }
    }

    /// Forgets a request that its shard has dropped, or will drop by itself.
    pub(crate) fn forget(&mut self, id: u64) {
        self.remove(id);
    }

    /// Forgets a standing request, and tells its shard to drop it.
    pub(crate) fn cancel(&mut self, slots: &mut Slots, env: &mut ShardEnv, id: u64) {
        if let Some(DirectRequest { node, place, .. }) = self.remove(id) {
            let body = Direct::Cancel { id }.encode();
            transmit(slots, env, node, place, UNANSWERED_ID, &body);
        }
    }

    /// Passes an answer to the request's sender. Does nothing for an unknown id.
    #[inline(never)]
    pub(super) fn on_answer(&mut self, tasks: &mut TaskQueue, id: u64, answer: Answer<'_>) {
        let Some(request) = self.open.get(id) else { return };
        let (Answer::Reply(reply) | Answer::Failure(reply)) = answer else {
            return self.lose(tasks, id);
        };
        request.answer(tasks, id, Some(reply));
        if matches!(request.place, Place::Once(_)) {
            self.remove(id);
        }
    }

    /// Reports all requests to `node` as lost. The node drops them when it sees the link close.
    pub(crate) fn lose_all_at(&mut self, tasks: &mut TaskQueue, node: NodeId) {
        for id in self.ids(|request| request.node == node) {
            self.lose(tasks, id);
        }
        self.peers.remove(&node);
    }

    /// As [`Self::lose_all_at`], for a node that has become silent. Its link may stay open, so its
    /// standing requests must be canceled.
    pub(crate) fn cancel_all_at(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        tasks: &mut TaskQueue,
        node: NodeId,
    ) {
        for id in self.standing_ids_at(node) {
            self.open.get(id).inspect(|request| request.answer(tasks, id, None));
            self.cancel(slots, env, id);
        }
        self.lose_all_at(tasks, node);
    }

    /// Pings the peers at which requests stand. Cancels and loses the requests at a peer that does
    /// not answer, and those at a former leader.
    pub(crate) fn tick(&mut self, slots: &mut Slots, env: &mut ShardEnv, tasks: &mut TaskQueue) {
        let (now, mut lost) = (env.context.now.moment, Vec::new());
        let changes = slots.routes.destination_change_count();
        if std::mem::replace(&mut self.checked_destination_change_count, changes) != changes {
            lost = self.ids(|request| match request.place {
                Place::Leader(slot, _) => leader_of(slots, &env.context, slot) != request.node,
                _ => false,
            });
        }
        self.peers
            .retain(|_, peer| peer.standing_count > 0 || self.open.get(peer.last_ping).is_some());
        for node in self.peers.keys().copied().collect::<Vec<_>>() {
            let PingedPeer { last_ping_at, last_ping, .. } = self.peers[&node];
            let is_unanswered = self.open.get(last_ping).is_some();
            if is_unanswered && now.since(last_ping_at) >= PING_TIMEOUT {
                lost.extend(self.standing_ids_at(node));
            } else if !is_unanswered && now.since(last_ping_at) >= PING_INTERVAL {
                let ping = NewRequest {
                    // Nobody reads the answer, which only has to arrive.
                    recipient: Recipient::StateMachine(Inbox::default()),
                    tag: 0,
                    target: Target::Once(ShardAddress { node, shard: 0 }),
                    body: &Direct::Ping.encode(),
                };
                let id = self.send(slots, env, tasks, ping);
                self.peers
                    .entry(node)
                    .and_modify(|peer| (peer.last_ping_at, peer.last_ping) = (now, id));
            }
        }
        for id in lost {
            self.open.get(id).inspect(|request| request.answer(tasks, id, None));
            self.cancel(slots, env, id);
        }
        self.open.shrink();
    }

    fn remove(&mut self, id: u64) -> Option<DirectRequest> {
        let request = self.open.remove(id)?;
        if let Some(peer) = self.peers.get_mut(&request.node)
            && !matches!(request.place, Place::Once(_))
        {
            peer.standing_count -= 1;
        }
        Some(request)
    }

    /// Removes a request, and tells its sender that no answer will come.
    fn lose(&mut self, tasks: &mut TaskQueue, id: u64) {
        self.remove(id).inspect(|request| request.answer(tasks, id, None));
    }

    fn standing_ids_at(&self, node: NodeId) -> Vec<u64> {
        self.ids(|request| request.node == node && !matches!(request.place, Place::Once(_)))
    }

    /// The ids of the matching requests, oldest first.
    fn ids(&self, matches: impl Fn(&DirectRequest) -> bool) -> Vec<u64> {
        let found = self.open.iter().filter(|(_, request)| matches(request));
        let mut ids: Vec<u64> = found.map(|(id, _)| id).collect();
        ids.sort_unstable();
        ids
    }
}

impl DirectRequest {
    fn answer(&self, tasks: &mut TaskQueue, request: u64, reply: Option<&[u8]>) {
        self.recipient
            .push(tasks, DirectAnswer { tag: self.tag, request, reply: reply.map(Into::into) });
    }
}

/// Sends a request that has no answer, unless its node is out of reach.
pub(crate) fn send_unanswered(
    slots: &mut Slots,
    env: &mut ShardEnv,
    to: ShardAddress,
    body: &[u8],
) {
    if !env.peers.is_cut_off(to.node) {
        transmit(slots, env, to.node, Place::Once(to.shard), UNANSWERED_ID, body);
    }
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
    place: Place,
    id: u64,
    body: &[u8],
) -> bool {
    // Shard `i` owns slot `i`.
    let (slot, database) = match place {
        Place::Once(shard) | Place::Shard(shard) => (Slot::of_hash(shard), Database::FIRST),
        Place::Leader(slot, database) => (slot, database),
    };
    let (work, address) = (env.direct_request(slot, database, body), ReturnAddress::Own(id));
    if node != env.context.me {
        return env.send_request(node, Lane::Ordinary, id, &work, Validity::default());
    }
    match slots.partition.sibling_shard_of(slot) {
        Some(sibling) => env.mesh.batch_for(sibling).push_slot_request(address, &work),
        None => slots.serve_direct(env, &work, Requester { shard: env.context.index, address }),
    }
    true
}
