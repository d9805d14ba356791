//! The bounded single-producer, single-consumer (SPSC) queues between the threads of a node.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use crossbeam_queue::ArrayQueue;
use mio::net::TcpStream;
use piccolo_core::shard::{Control, ListenerKind, MeshBatch};
use piccolo_schema::slot_message::Route;

use super::thread_waker::ThreadWaker;
use super::wal_thread::{WalEndpoint, WalThread};
use crate::admin::Requests;

/// Capacity of the queue from the reactor to a shard; further items wait in the reactor.
const QUEUED_HANDOFFS_MAX: usize = 1024;

/// Capacity of the queue from one shard to another; later messages join one batch that waits in the
/// sender.
const QUEUED_BATCHES_MAX: usize = 256;

/// Capacity of the queue from a shard to the reactor, in batches of routes.
const QUEUED_ROUTE_BATCHES_MAX: usize = 256;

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
    shard_wakers: Vec<Arc<ThreadWaker>>,
    routes: Vec<Arc<ArrayQueue<Vec<Route>>>>,
    /// The shard that got the last connection.
    last_assigned_shard: usize,
}

impl ReactorQueues {
    /// Assigns a connection to the next shard, round-robin. It stays there until it closes.
    pub(super) fn assign(&mut self, connection: Handoff) {
        self.last_assigned_shard = (self.last_assigned_shard + 1) % self.pending.len();
        self.pending[self.last_assigned_shard].push_back(connection);
    }

    pub(super) fn broadcast(&mut self, control: &Control) {
        for pending in &mut self.pending {
            pending.push_back(Handoff::Control(control.clone()));
        }
    }

    /// Sends the pending messages, as far as the queues have room.
    pub(super) fn flush(&mut self) {
        for ((pending, queue), waker) in
            self.pending.iter_mut().zip(&self.handoffs).zip(&self.shard_wakers)
        {
            let has_pending = !pending.is_empty();
            while let Some(handoff) = pending.pop_front() {
                if let Err(rejected) = queue.push(handoff) {
                    pending.push_front(rejected);
                    break;
                }
            }
            if has_pending {
                waker.wake();
            }
        }
    }

    /// Sends [`Handoff::Stop`] to each shard, and waits for room if its queue is full.
    pub(super) fn stop(&self) {
        for (queue, waker) in self.handoffs.iter().zip(&self.shard_wakers) {
            while queue.push(Handoff::Stop).is_err() {
                waker.wake();
                std::thread::yield_now();
            }
            waker.wake();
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
    pub(super) own_waker: Arc<ThreadWaker>,
    pub(super) handoffs: Arc<ArrayQueue<Handoff>>,
    pub(super) routes: Arc<ArrayQueue<Vec<Route>>>,
    pub(super) reactor_waker: Arc<ThreadWaker>,
    /// Requests to the reactor: client commands that affect the whole node (SHUTDOWN).
    pub(super) requests: Arc<Requests>,
    /// One queue from each sibling; the queue at the shard's own index is never used.
    pub(super) inbound: Vec<Arc<ArrayQueue<MeshBatch>>>,
    pub(super) outbound: Vec<Arc<ArrayQueue<MeshBatch>>>,
    pub(super) sibling_wakers: Vec<Arc<ThreadWaker>>,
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

/// Creates the queues between the reactor and the shards (one per waker), and among the shards.
pub(super) fn create_queues(
    shard_wakers: &[Arc<ThreadWaker>],
    reactor: &Arc<ThreadWaker>,
    requests: &Arc<Requests>,
    wal: Option<&WalThread>,
) -> (ReactorQueues, Vec<ShardQueues>) {
    let count = shard_wakers.len();
    let handoffs: Vec<_> =
        shard_wakers.iter().map(|_| Arc::new(ArrayQueue::new(QUEUED_HANDOFFS_MAX))).collect();
    let routes: Vec<_> =
        shard_wakers.iter().map(|_| Arc::new(ArrayQueue::new(QUEUED_ROUTE_BATCHES_MAX))).collect();
    let mesh: Vec<Vec<_>> = (0..count)
        .map(|_| (0..count).map(|_| Arc::new(ArrayQueue::new(QUEUED_BATCHES_MAX))).collect())
        .collect();
    let shard_queues = (0..count)
        .map(|index| ShardQueues {
            own_waker: shard_wakers[index].clone(),
            handoffs: handoffs[index].clone(),
            routes: routes[index].clone(),
            reactor_waker: reactor.clone(),
            requests: requests.clone(),
            inbound: mesh.iter().map(|row| row[index].clone()).collect(),
            outbound: mesh[index].clone(),
            wal: wal.and_then(|wal| wal.endpoint_for(index as u16)),
            sibling_wakers: shard_wakers.to_vec(),
        })
        .collect();
    let pending = shard_wakers.iter().map(|_| VecDeque::new()).collect();
    (
        ReactorQueues {
            handoffs,
            pending,
            shard_wakers: shard_wakers.to_vec(),
            routes,
            last_assigned_shard: 0,
        },
        shard_queues,
    )
}
