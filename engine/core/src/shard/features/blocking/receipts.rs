//! Names the receipts of this shard's takes and returns, and acknowledges them. That frees the
//! stored answer, and lets a kept receipt expire. A pop is acknowledged only once its elements are
//! delivered or back, so its receipt tells a cut-over whether to wait for an unreachable node.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_command::blocking::take::KEPT_RECEIPT_PREFIX;
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;
use slab::Slab;

use super::Waiter;
use super::returns::{Returns, unsent_slots};
use crate::shard::features::messaging::with_messaging;
use crate::shard::protocol::internal::Internal;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{call, task};

/// An answer of this length is freed soon, because it counts toward the memory limit.
const LONG_ANSWER_BYTES_MIN: usize = 256;
/// Time between two passes that send acknowledgments, and the delay for a long answer.
const PASS_INTERVAL: Duration = Duration::from_millis(250);
/// The delay for a short answer. The next take of a busy worker replaces its receipt sooner.
/// So only an idle worker pays for a second write.
const SHORT_ANSWER_DELAY: Duration = Duration::from_secs(2);
/// The delay after a repeat. The receipt must stop the original, which TCP may retransmit on an old
/// link two minutes after a partition has healed.
const REPEAT_DELAY: Duration = Duration::from_mins(3);
/// The most acknowledgments in flight, so that those for an unreachable slot stall no client.
const IN_FLIGHT_MAX: usize = 1024;

/// Names a receipt of this shard within a slot. Takes use their waiter's index, so that short-lived
/// connections leave no more receipts than long-lived ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum ReceiptId {
    /// A take that leaves its elements in the database. Its receipt expires by itself.
    Take(u32),
    Pop(u32),
    Return(u64),
}

impl ReceiptId {
    /// The receipt's key in the system database.
    pub(super) fn key(self, io: &ShardIo<'_>) -> Vec<u8> {
        let shard = &io.own_address().encode()[..];
        match self {
            Self::Take(waiter) => [b"t:", shard, &waiter.to_le_bytes()].concat(),
            Self::Pop(waiter) => [KEPT_RECEIPT_PREFIX, shard, b"t", &waiter.to_le_bytes()].concat(),
            Self::Return(number) => {
                [KEPT_RECEIPT_PREFIX, shard, b"r", &number.to_le_bytes()].concat()
            }
        }
    }
}

/// A receipt whose answer has arrived.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnsweredReceipt {
    pub(super) slot: Slot,
    pub(super) id: ReceiptId,
    pub(super) number: u64,
    pub(super) answer_bytes: usize,
    pub(super) was_repeated: bool,
}

/// The receipts that this shard has yet to acknowledge.
#[derive(Debug, Default)]
pub(crate) struct Acknowledgments {
    /// The latest number under each receipt, and when its acknowledgment is due.
    waiting: BTreeMap<(Slot, ReceiptId), (u64, Moment)>,
    due: Vec<(Slot, ReceiptId, u64)>,
    /// The tasks that send those in `due`, each one at a time.
    task_count: usize,
    last_pass: Moment,
}

impl Acknowledgments {
    pub(super) fn schedule(&mut self, receipt: AnsweredReceipt, now: Moment) {
        let AnsweredReceipt { slot, id, number, answer_bytes, was_repeated } = receipt;
        let is_kept = !matches!(id, ReceiptId::Take(_));
        if is_kept && was_repeated {
            self.postpone(slot, id, number, now + REPEAT_DELAY);
        } else if answer_bytes >= LONG_ANSWER_BYTES_MIN {
            self.postpone(slot, id, number, now + PASS_INTERVAL);
        } else if is_kept {
            self.postpone(slot, id, number, now + SHORT_ANSWER_DELAY);
        }
    }

    pub(super) fn tick(&mut self, io: &mut ShardIo<'_>, waiters: &Slab<Waiter>, returns: &Returns) {
        let now = io.now();
        if now.since(self.last_pass) >= PASS_INTERVAL && self.due.is_empty() {
            let undelivered = LazyCell::new(|| {
                let earlier =
                    waiters.iter().flat_map(|(_, waiter)| &waiter.earlier_pops).map(|pop| pop.slot);
                earlier
                    .chain(returns.slots())
                    .chain(unsent_slots(io.connections))
                    .collect::<BTreeSet<_>>()
            });
            let may_hold_elements = |&(slot, id): &(Slot, ReceiptId)| {
                let ReceiptId::Pop(waiter) = id else { return false };
                waiters.get(waiter as usize).is_some_and(|waiter| waiter.pops_in == Some(slot))
                    || undelivered.contains(&slot)
            };
            let due =
                self.waiting.extract_if(.., |key, (_, at)| *at <= now && !may_hold_elements(key));
            self.due = due.map(|((slot, id), (number, _))| (slot, id, number)).collect();
            self.last_pass = now;
            let new_tasks = self.due.len().min(IN_FLIGHT_MAX - self.task_count);
            self.task_count += new_tasks;
            (0..new_tasks).for_each(|_| io.tasks().spawn(send_due));
        }
    }

    fn postpone(&mut self, slot: Slot, id: ReceiptId, number: u64, until: Moment) {
        let (latest, due_at) = self.waiting.entry((slot, id)).or_default();
        (*latest, *due_at) = (number.max(*latest), until.max(*due_at));
    }
}

/// Sends acknowledgments while any is due. One that fails is due again later.
async fn send_due() {
    let next = || with_messaging(|messaging, _| messaging.blocked.acknowledgments.due.pop());
    while let Some((slot, id, number)) = next() {
        let receipt = &with_shard(|shard| id.key(shard));
        let request = Internal::Forget { receipt, number }.to(slot, Database::SYSTEM);
        if call::slot(request).await.is_err() {
            let until = task::now().moment + SHORT_ANSWER_DELAY;
            with_messaging(|messaging, _| {
                messaging.blocked.acknowledgments.postpone(slot, id, number, until);
            });
        }
    }
    with_messaging(|messaging, _| messaging.blocked.acknowledgments.task_count -= 1);
}
