//! The bounded single-producer, single-consumer (SPSC) queues between the threads of a node.

mod sibling_queues;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use crossbeam_queue::ArrayQueue;
use mio::net::TcpStream;
use piccolo_core::interface::ClusterView;
use piccolo_core::shard::Control;
use piccolo_schema::slot_message::Route;
use piccolo_schema::time::Moment;

use super::listeners::ConnectionKind;
use super::thread_waker::ThreadWaker;
use super::wal_thread::{ShardWalChannelEnd, WalThread};
use super::worker::SiblingMessage;
use crate::admin::Requests;
use sibling_queues::SiblingQueues;

/// Capacity of the queues from the reactor, which is divided among the shards as new connections
/// are. Further items wait in the reactor.
const REACTOR_TO_SHARDS_CAPACITY: usize = 1024;
const REACTOR_TO_SHARD_CAPACITY_MIN: usize = 64;

/// Capacity of the queue from a shard to the reactor, in batches of routes.
const ROUTE_UPDATE_QUEUE_CAPACITY: usize = 256;

/// A message from the reactor to a shard.
#[derive(Debug)]
pub(super) enum ReactorToShardMessage {
    /// A newly accepted connection, with its remote address.
    Accepted(TcpStream, SocketAddr, ConnectionKind),
    /// A connection of a thread that loads or writes an RDB file.
    Loader(TcpStream),
    /// News or an order from the node's state machine, which every shard gets.
    Control(Control),
    /// The node's next view, which every shard gets.
    View(ClusterView),
    /// Tells the shard's thread to finish its turn and exit. Until this deadline it may wait for
    /// clients to read their last replies.
    Stop(Moment),
}

/// The reactor's ends of the queues.
#[derive(Debug)]
pub(super) struct ReactorQueues {
    shards: Vec<ReactorEnd>,
    /// The shard that got the last connection.
    last_assigned_shard: usize,
}

/// The reactor's ends of the queues to and from one shard.
#[derive(Debug)]
struct ReactorEnd {
    to_shard: Arc<ArrayQueue<ReactorToShardMessage>>,
    /// The messages that are not in the queue yet, for example because it was full.
    unsent: VecDeque<ReactorToShardMessage>,
    waker: Arc<ThreadWaker>,
    /// The changes of slot leaders that the shard reports.
    route_updates: Arc<ArrayQueue<Vec<Route>>>,
}

impl ReactorQueues {
    /// Assigns a connection to the next shard, round-robin. The shard gets it at the next `flush`.
    pub(super) fn assign_to_next_shard(&mut self, connection: ReactorToShardMessage) {
        self.last_assigned_shard = (self.last_assigned_shard + 1) % self.shards.len();
        self.shards[self.last_assigned_shard].unsent.push_back(connection);
    }

    /// Makes the next assignment pass over blocked shards, unless all are blocked.
    pub(super) fn skip_blocked_shards(&mut self, is_blocked: impl Fn(usize) -> bool) {
        let (last, count) = (self.last_assigned_shard, self.shards.len());
        let skipped = (1..=count).take_while(|step| is_blocked((last + step) % count)).count();
        self.last_assigned_shard = (last + skipped) % count;
    }

    /// Queues a message for every shard; `flush` sends it.
    pub(super) fn broadcast(&mut self, message: impl Fn() -> ReactorToShardMessage) {
        for shard in &mut self.shards {
            shard.unsent.push_back(message());
        }
    }

    /// Sends the pending messages, as far as the queues have room, and wakes their shards.
    pub(super) fn flush(&mut self) {
        for ReactorEnd { to_shard, unsent, waker, .. } in &mut self.shards {
            let has_pending = !unsent.is_empty();
            while let Some(handoff) = unsent.pop_front() {
                if let Err(rejected) = to_shard.push(handoff) {
                    unsent.push_front(rejected);
                    break;
                }
            }
            if has_pending {
                waker.wake();
            }
        }
    }

    /// Sends [`ReactorToShardMessage::Stop`] to each shard, and waits for room if its queue is
    /// full.
    pub(super) fn stop(&self, deadline: Moment) {
        for ReactorEnd { to_shard, waker, .. } in &self.shards {
            while to_shard.push(ReactorToShardMessage::Stop(deadline)).is_err() {
                waker.wake();
                std::thread::yield_now();
            }
            waker.wake();
        }
    }

    /// Takes the route updates of all shards.
    pub(super) fn take_routes(&self) -> impl Iterator<Item = Route> {
        self.shards
            .iter()
            .flat_map(|shard| std::iter::from_fn(|| shard.route_updates.pop()))
            .flatten()
    }

    /// Whether all queues to the reactor are empty.
    pub(super) fn is_idle(&self) -> bool {
        self.shards.iter().all(|shard| shard.route_updates.is_empty())
    }
}

/// A shard's ends of the queues.
#[derive(Debug)]
pub(super) struct ShardQueues {
    /// This shard's waker, through which it announces that it goes to sleep.
    pub(super) own_waker: Arc<ThreadWaker>,
    pub(super) from_reactor: Arc<ArrayQueue<ReactorToShardMessage>>,
    pub(super) route_updates_to_reactor: Arc<ArrayQueue<Vec<Route>>>,
    pub(super) reactor_waker: Arc<ThreadWaker>,
    /// Requests to the reactor: client commands that affect the whole node (SHUTDOWN).
    pub(super) admin_requests: Arc<Requests>,
    pub(super) siblings: SiblingQueues<SiblingMessage>,
    /// The channel to the WAL thread; `None` if the node keeps no keys on disk.
    pub(super) wal: Option<ShardWalChannelEnd>,
}

impl ShardQueues {
    /// Whether all queues to the shard are empty.
    pub(super) fn is_idle(&self) -> bool {
        self.from_reactor.is_empty()
            && self.siblings.is_idle()
            && self.wal.as_ref().is_none_or(ShardWalChannelEnd::is_idle)
    }
}

/// Creates the queues between the reactor and the shards (one per waker), and among the shards.
pub(super) fn create_queues(
    shard_wakers: &[Arc<ThreadWaker>],
    reactor: &Arc<ThreadWaker>,
    requests: &Arc<Requests>,
    wal: Option<&WalThread>,
) -> (ReactorQueues, Vec<ShardQueues>) {
    let capacity =
        (REACTOR_TO_SHARDS_CAPACITY / shard_wakers.len()).max(REACTOR_TO_SHARD_CAPACITY_MIN);
    let reactor_end = |waker: &Arc<ThreadWaker>| ReactorEnd {
        to_shard: Arc::new(ArrayQueue::new(capacity)),
        unsent: VecDeque::new(),
        waker: waker.clone(),
        route_updates: Arc::new(ArrayQueue::new(ROUTE_UPDATE_QUEUE_CAPACITY)),
    };
    let shards: Vec<_> = shard_wakers.iter().map(reactor_end).collect();
    let shard_queues = SiblingQueues::create(shard_wakers)
        .enumerate()
        .map(|(index, siblings)| ShardQueues {
            own_waker: shard_wakers[index].clone(),
            from_reactor: shards[index].to_shard.clone(),
            route_updates_to_reactor: shards[index].route_updates.clone(),
            reactor_waker: reactor.clone(),
            admin_requests: requests.clone(),
            siblings,
            wal: wal.and_then(|wal| wal.endpoint_for(index as u16)),
        })
        .collect();
    (ReactorQueues { shards, last_assigned_shard: 0 }, shard_queues)
}
