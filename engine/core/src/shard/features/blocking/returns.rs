//! Returns popped elements whose client disconnected before their reply was written to its socket.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use piccolo_command::blocking::Blocking;
use piccolo_command::blocking::take::key_and_elements;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::UnixMillis;
use smallvec::SmallVec;

use super::receipts::{AnsweredReceipt, ReceiptId};
use crate::shard::clients::connection::Connections;
use crate::shard::context::Context;
use crate::shard::features::messaging::with_messaging;
use crate::shard::protocol::encode_command;
use crate::shard::protocol::failure::{Cause, cause_of};
use crate::shard::protocol::internal::Internal;
use crate::shard::runtime::task_runner::queue::TaskQueue;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task, wait};
use crate::shard::transport::ConnectionId;

/// How long a client of a stopping node may take to read its popped elements.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(500);
/// The same after the setting `read-only` was turned on.
const READ_ONLY_GRACE_MILLIS: u64 = 2000;

/// The most bytes of replies that are merged into one undo request.
const MERGED_BYTES_MAX: usize = 4 << 20;

/// Where popped elements go back: a slot, a database, a key, and a [`Popped::place`].
type Destination = (Slot, Database, Vec<u8>, &'static [u8]);

/// The clients that must be disconnected now, so that the elements in their outboxes are put back
/// before the node exits, or before the data of a read-only cluster is final.
pub(crate) fn overdue_readers(connections: &Connections, context: &Context) -> Vec<ConnectionId> {
    let (now, read_only) = (context.now, context.read_only);
    let is_stopping =
        context.pops_paused_at.is_some_and(|at| now.moment.since(at) >= SHUTDOWN_GRACE);
    let is_read_only =
        read_only.is_on && now.wall.0 >= read_only.changed_at_millis + READ_ONLY_GRACE_MILLIS;
    if !is_stopping && !is_read_only {
        return Vec::new();
    }
    connections
        .iter()
        .filter(|connection| connection.session.unsent_pops.is_some())
        .map(|connection| connection.id)
        .collect()
}

/// The number of pops whose replies are in the outboxes of clients.
pub(crate) fn unsent_pop_count(connections: &Connections) -> usize {
    unsent_slots(connections).count()
}

/// The slot of each of those pops.
pub(super) fn unsent_slots(connections: &Connections) -> impl Iterator<Item = Slot> {
    let unsent =
        connections.iter().filter_map(|connection| connection.session.unsent_pops.as_ref());
    unsent.flat_map(|unsent| &unsent.pops).map(|(_, popped)| popped.slot)
}

/// What is needed to undo a pop.
#[derive(Debug)]
pub(super) struct Popped {
    pub(super) slot: Slot,
    database: Database,
    /// Where the elements go back: `head` or `tail` of a list, or `sorted` for a sorted set.
    place: &'static [u8],
    /// The key's expiry in Unix milliseconds, in case the pop has deleted the key; 0 for none.
    expiry: u64,
    /// The pop's reply, which has the key and the elements.
    reply: Vec<u8>,
}

impl Popped {
    /// `None` if the command leaves its elements in the database.
    pub(super) fn new(
        blocking: &Blocking,
        slot: Slot,
        database: Database,
        expiry: u64,
        reply: &[u8],
    ) -> Option<Self> {
        let place = blocking.return_place()?;
        Some(Self { slot, database, place, expiry, reply: reply.to_vec() })
    }

    fn destination(&self) -> Destination {
        let key = key_and_elements(&self.reply).first().copied().unwrap_or_default();
        (self.slot, self.database, key.to_vec(), self.place)
    }

    /// Removes the first pops of one destination's queue, which has the latest pop first, and
    /// merges them into one. `None` if the queue is empty.
    fn merge_first(queue: &mut VecDeque<Self>, now: UnixMillis) -> Option<Self> {
        let mut latest = queue.pop_front()?;
        let mut bytes = latest.reply.len();
        // Elements from an earlier key of the same name must not expire with this key.
        let has_expired = (1..=now.0).contains(&latest.expiry);
        let fitting = queue.iter().take_while(|popped| {
            bytes += popped.reply.len();
            bytes <= MERGED_BYTES_MAX && (!has_expired || popped.expiry == latest.expiry)
        });
        if let count @ 1.. = fitting.count() {
            let earlier: Vec<Self> = queue.drain(..count).rev().collect();
            let mut words = key_and_elements(&latest.reply);
            let elements = earlier.iter().flat_map(|pop| key_and_elements(&pop.reply).split_off(1));
            words.splice(1..1, elements);
            latest.reply = encode_command(&words);
        }
        Some(latest)
    }
}

/// The pops whose replies are in a client's outbox.
#[derive(Debug, Default)]
pub(crate) struct UnsentPops {
    /// Bytes written to the socket since the first pop was recorded.
    sent_bytes: usize,
    /// The pops, each with the value of `sent_bytes` at which its reply is completely written.
    pops: SmallVec<[(usize, Popped); 1]>,
}

impl UnsentPops {
    /// Records that `bytes` were written. Returns whether all replies are written now.
    #[cold]
    pub(crate) fn on_sent(&mut self, bytes: usize) -> bool {
        self.sent_bytes += bytes;
        self.pops.drain(..self.pops.partition_point(|(end, _)| *end <= self.sent_bytes));
        self.pops.is_empty()
    }

    /// The pops in the order in which they must be undone: the latest first.
    pub(super) fn into_latest_first(self) -> impl Iterator<Item = Popped> {
        self.pops.into_iter().rev().map(|(_, popped)| popped)
    }
}

/// The pops that one shard undoes because their clients have disconnected.
#[derive(Debug, Default)]
pub(super) struct Returns {
    /// The pops that wait for the task of their destination. It sends one request at a time, since
    /// a second could overtake the first, on another link or during a retry.
    waiting: BTreeMap<Destination, VecDeque<Popped>>,
    /// Counts the requests. The number names a request's receipt.
    last_number: u64,
}

impl Returns {
    /// Remembers a pop whose reply was just appended to the client's outbox.
    pub(super) fn keep_until_sent(
        all: &mut Connections,
        client: ConnectionId,
        popped: Option<Popped>,
    ) {
        if let (Some(client), Some(popped)) = (all.get_mut(client), popped)
            && let bytes @ 1.. = client.outbox.unsent_bytes()
        {
            let unsent = client.session.unsent_pops.get_or_insert_default();
            unsent.pops.push((unsent.sent_bytes + bytes, popped));
        }
    }

    /// Queues pops to be undone in this order, because their client has gone.
    pub(super) fn queue(&mut self, tasks: &mut TaskQueue, pops: impl IntoIterator<Item = Popped>) {
        for popped in pops {
            let queue =
                self.waiting.entry(popped.destination()).or_insert_with_key(|destination| {
                    let destination = destination.clone();
                    tasks.spawn(|| undo_all(destination));
                    VecDeque::new()
                });
            queue.push_back(popped);
        }
    }

    /// The number of destinations whose pops are still to be undone.
    pub(super) fn count(&self) -> usize {
        self.waiting.len()
    }

    /// The slots of those destinations.
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.waiting.keys().map(|(slot, ..)| *slot)
    }

    /// The next pops to undo at a destination, and their number. `None` ends its task.
    fn next(&mut self, destination: &Destination, now: UnixMillis) -> Option<(Popped, u64)> {
        let popped = Popped::merge_first(self.waiting.get_mut(destination)?, now);
        if popped.is_none() {
            self.waiting.remove(destination);
        }
        self.last_number += 1;
        Some((popped?, self.last_number))
    }
}

async fn undo_all(destination: Destination) {
    let next = || {
        with_messaging(|messaging, _| {
            messaging.blocked.returns.next(&destination, task::now().wall)
        })
    };
    while let Some((popped, number)) = next() {
        undo(&popped, ReceiptId::Return(number)).await;
    }
}

/// Has the slot's leader put elements back. Repeats the request while it may not have been
/// executed, and logs a failure.
async fn undo(popped: &Popped, id: ReceiptId) {
    let Popped { slot, database, place, expiry, ref reply } = *popped;
    let receipt = &with_shard(|shard| id.key(shard));
    let mut was_repeated = false;
    let answer = loop {
        let request = Internal::Return { receipt, place, expiry, reply }.to(slot, database);
        let answer = call::slot(request).await;
        let cause = cause_of(&answer);
        let is_unknown = cause == Some(Cause::Unknown);
        was_repeated |= is_unknown;
        // A cache may have lost the receipt, and a repeat would bring back deleted elements.
        let may_lack_receipt = is_unknown && with_shard(|shard| shard.env.context.is_cache());
        if may_lack_receipt || !(is_unknown || cause.is_some_and(Cause::is_temporary_refusal)) {
            break answer;
        }
        wait::until_retry().await;
    };
    with_messaging(|messaging, shard| {
        if let Err(failure) = answer {
            shard.env.context.warn(format!(
                "elements that were popped in slot {slot} for a client that has disconnected could \
                 not be put back: {}",
                failure.reply[1..].trim_ascii_end().escape_ascii()
            ));
        }
        let receipt = AnsweredReceipt { slot, id, number: 0, answer_bytes: 0, was_repeated };
        messaging.blocked.acknowledgments.schedule(receipt, shard.now());
    });
}
