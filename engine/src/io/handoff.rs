//! The bounded single-producer, single-consumer (SPSC) queues between the threads of a node.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use crossbeam_queue::ArrayQueue;
use mio::net::TcpStream;
use piccolo_core::shard::{Control, ListenerKind, MeshBatch};
use piccolo_schema::slot_message::Route;

use super::doorbell::Doorbell;
use super::wal_thread::{WalEndpoint, WalThread};
use crate::admin::Requests;

/// Capacity of the queue from the reactor to a shard; further items wait in the reactor.
const HANDOFFS_MAX: usize = 1024;

/// Capacity of the queue from one shard to another; later messages join one batch that waits in the
/// sender.
const BATCHES_MAX: usize = 256;

/// Capacity of the queue from a shard to the reactor, in batches of routes.
const ROUTES_MAX: usize = 256;

/// A message from the reactor to a shard.
#[derive(Debug)]
pub(super) enum Handoff {
    Client(TcpStream, SocketAddr, ListenerKind),
    Link(TcpStream),
    Control(Control),
    Stop,
}

/// The reactor's ends of the queues, each indexed by shard.
#[derive(Debug)]
pub(super) struct ReactorQueues {
    handoffs: Vec<Arc<ArrayQueue<Handoff>>>,
    /// The messages that are not in their queue yet, for example because it was full.
    pending: Vec<VecDeque<Handoff>>,
    bells: Vec<Arc<Doorbell>>,
    routes: Vec<Arc<ArrayQueue<Vec<Route>>>>,
    /// The shard that got the last connection.
    last_assigned: usize,
}

impl ReactorQueues {
    /// Assigns a connection to the next shard, round-robin. It stays there until it closes.
    pub(super) fn assign(&mut self, connection: Handoff) {
        self.last_assigned = (self.last_assigned + 1) % self.pending.len();
        self.pending[self.last_assigned].push_back(connection);
    }

    pub(super) fn broadcast(&mut self, control: &Control) {
        for pending in &mut self.pending {
            pending.push_back(Handoff::Control(control.clone()));
        }
    }

    /// Sends the pending messages, as far as the queues have room.
    pub(super) fn flush(&mut self) {
        for ((pending, queue), bell) in self.pending.iter_mut().zip(&self.handoffs).zip(&self.bells)
        {
            let has_pending = !pending.is_empty();
            while let Some(handoff) = pending.pop_front() {
                if let Err(rejected) = queue.push(handoff) {
                    pending.push_front(rejected);
                    break;
                }
            }
            if has_pending {
                bell.ring();
            }
        }
    }

    /// Sends [`Handoff::Stop`] to each shard, and waits for room if its queue is full.
    pub(super) fn stop(&self) {
        for (queue, bell) in self.handoffs.iter().zip(&self.bells) {
            while queue.push(Handoff::Stop).is_err() {
                bell.ring();
                std::thread::yield_now();
            }
            bell.ring();
        }
    }

    /// Takes the route updates of all shards.
    pub(super) fn take_routes(&self) -> impl Iterator<Item = Route> {
        self.routes.iter().flat_map(|queue| std::iter::from_fn(|| queue.pop())).flatten()
    }

    /// Whether all queues to the reactor are empty.
    pub(super) fn is_idle(&self) -> bool {
        self.routes.iter().all(|queue| queue.is_empty())
    }
}

/// A shard's ends of the queues.
#[derive(Debug)]
pub(super) struct ShardQueues {
    pub(super) bell: Arc<Doorbell>,
    pub(super) handoffs: Arc<ArrayQueue<Handoff>>,
    pub(super) routes: Arc<ArrayQueue<Vec<Route>>>,
    pub(super) reactor: Arc<Doorbell>,
    /// Requests to the reactor: client commands that affect the whole node (SHUTDOWN).
    pub(super) requests: Arc<Requests>,
    /// One queue from each sibling; the queue at the shard's own index is never used.
    pub(super) inbound: Vec<Arc<ArrayQueue<MeshBatch>>>,
    pub(super) outbound: Vec<Arc<ArrayQueue<MeshBatch>>>,
    pub(super) bells: Vec<Arc<Doorbell>>,
    pub(super) wal: Option<WalEndpoint>,
}

impl ShardQueues {
    /// Whether all queues to the shard are empty.
    pub(super) fn is_idle(&self) -> bool {
        self.handoffs.is_empty()
            && self.inbound.iter().all(|queue| queue.is_empty())
            && self.wal.as_ref().is_none_or(WalEndpoint::is_idle)
    }
}

/// Creates the queues between the reactor and the shards (one per bell), and among the shards.
pub(super) fn create_queues(
    bells: &[Arc<Doorbell>],
    reactor: &Arc<Doorbell>,
    requests: &Arc<Requests>,
    wal: Option<&WalThread>,
) -> (ReactorQueues, Vec<ShardQueues>) {
    let count = bells.len();
    let handoffs: Vec<_> = bells.iter().map(|_| Arc::new(ArrayQueue::new(HANDOFFS_MAX))).collect();
    let routes: Vec<_> = bells.iter().map(|_| Arc::new(ArrayQueue::new(ROUTES_MAX))).collect();
    let mesh: Vec<Vec<_>> = (0..count)
        .map(|_| (0..count).map(|_| Arc::new(ArrayQueue::new(BATCHES_MAX))).collect())
        .collect();
    let shard_queues = (0..count)
        .map(|index| ShardQueues {
            bell: bells[index].clone(),
            handoffs: handoffs[index].clone(),
            routes: routes[index].clone(),
            reactor: reactor.clone(),
            requests: requests.clone(),
            inbound: mesh.iter().map(|row| row[index].clone()).collect(),
            outbound: mesh[index].clone(),
            wal: wal.and_then(|wal| wal.endpoint_for(index as u16)),
            bells: bells.to_vec(),
        })
        .collect();
    let pending = bells.iter().map(|_| VecDeque::new()).collect();
    (
        ReactorQueues { handoffs, pending, bells: bells.to_vec(), routes, last_assigned: 0 },
        shard_queues,
    )
}
