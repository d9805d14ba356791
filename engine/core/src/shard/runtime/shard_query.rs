//! Asks a question about many slots, with one direct request to each shard that leads any.
//!
//! A shard answers at once, and only for the slots that it can read at once. It *declines* the
//! others, as a lost request does. The task then sends an ordinary request to each
//! declined slot, which waits for locks and follows redirects.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::limits::FRAME_BYTES_TARGET;
use piccolo_schema::shard_message::{Question, ShardMessage, SlotAnswers, SlotQuery};
use piccolo_schema::time::Moment;

use super::forwarding::SHARD_QUERY_TIMEOUT;
use super::forwarding::direct::{Target, leader_of};
use super::io::ShardIo;
use super::task_runner::with_shard;
use super::{call, task, wait};

/// The tag of the direct requests, which is none of the task's own.
pub(crate) const TAG: u64 = u64::MAX;

/// The slots of one shard.
#[derive(Debug)]
struct Part {
    node: NodeId,
    /// The id of the request, until it is answered or lost.
    request: Option<u64>,
    /// The id of a request that stands until it is canceled.
    standing: Option<u64>,
    answers: SlotAnswers,
}

/// The answers to one question, by the position of each slot in it.
#[derive(Debug)]
pub(crate) struct ShardQuery {
    parts: Vec<Part>,
    /// The index of each slot's part, and its position there.
    places: Vec<Option<(u32, u32)>>,
    sent_at: Moment,
    timeout: Duration,
}

impl ShardQuery {
    /// Sends the requests. `command_for` gets the positions of one shard's slots.
    pub(crate) fn send(
        question: Question,
        database: Database,
        slots: &[Slot],
        command_for: impl Fn(&[usize]) -> Vec<u8>,
    ) -> Self {
        let (mut parts, mut places) = (Vec::new(), vec![None; slots.len()]);
        let stands = matches!(question, Question::Hold | Question::LockRounds);
        for (to, positions) in with_shard(|shard| group_by_shard(shard, slots)) {
            for (index, position) in (0..).zip(&positions) {
                places[*position] = Some((parts.len() as u32, index));
            }
            let slots = positions.iter().map(|at| slots[*at]).collect();
            let query = SlotQuery::new(question, database, slots, command_for(&positions));
            let own = with_shard(|it| {
                (to == it.own_address() && !stands).then(|| it.slots.answer_query(it.env, &query))
            });
            let target = if stands { Target::Shard(to) } else { Target::Once(to) };
            let request = if own.is_none() { send(TAG, target, query) } else { None };
            let standing = request.filter(|_| stands);
            parts.push(Part { node: to.node, request, standing, answers: own.unwrap_or_default() });
        }
        Self { parts, places, sent_at: task::now().moment, timeout: timeout() }
    }

    /// Waits until every slot is answered or declined.
    pub(crate) async fn complete(mut self) -> Self {
        while self.parts.iter().any(|part| part.request.is_some()) {
            self.wait().await;
        }
        self
    }

    /// As [`Self::complete`], with a shorter timeout.
    pub(crate) async fn complete_within(self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(self.timeout), ..self }.complete().await
    }

    /// Waits until the task is woken, and takes the answers that have arrived.
    pub(crate) async fn wait(&mut self) {
        // Only a shard that uses messaging reports the requests to a silent node as lost.
        wait::until_woken(wait::retry_time(task::now().moment)).await;
        let is_late = !self.lost_time().is_zero();
        for part in &mut self.parts {
            let Some(request) = part.request else { continue };
            if let Some(answer) = call::take_direct_answers(|id| id == request).pop() {
                part.request = None;
                let message = answer.reply.and_then(|reply| ShardMessage::decode(&reply));
                if let Some(ShardMessage::SlotAnswers(answers)) = message {
                    part.answers = answers;
                }
            } else if is_late || !with_shard(|shard| shard.can_reach(part.node)) {
                part.forget_request();
            }
        }
    }

    /// The timeout if it has passed. The requests to declined slots should wait so much less.
    pub(crate) fn lost_time(&self) -> Duration {
        let is_late = task::now().moment.since(self.sent_at) >= self.timeout;
        if is_late { self.timeout } else { Duration::ZERO }
    }

    /// Gives up the answers that have not arrived, and cancels the standing requests.
    pub(crate) fn close(&mut self) {
        self.parts.iter_mut().for_each(Part::forget_request);
    }

    /// The id of the request that stands for a slot.
    pub(crate) fn standing_request(&self, position: usize) -> Option<u64> {
        self.place(position)?.0.standing
    }

    pub(crate) fn is_pending(&self, position: usize) -> bool {
        self.place(position).is_some_and(|(part, _)| part.request.is_some())
    }

    /// Whether one shard has answered for the first `count` slots, and so at one instant.
    pub(crate) fn is_atomic_up_to(&self, count: usize) -> bool {
        let part = |at: usize| self.places[at].map(|(part, _)| part);
        (0..count).all(|at| part(at) == part(0) && self.count(at).is_some())
    }

    /// `None` if the slot is declined or pending.
    pub(crate) fn count(&self, position: usize) -> Option<u32> {
        self.place(position).and_then(|(part, index)| *part.answers.counts.get(index)?)
    }

    /// `None` if the slot is declined or pending.
    pub(crate) fn version(&self, position: usize) -> Option<u64> {
        let (part, index) = self.count(position).and(self.place(position))?;
        part.answers.versions.get(index).copied()
    }

    /// `None` if the slot is declined or pending.
    pub(crate) fn take_reply(&mut self, position: usize) -> Option<Vec<u8>> {
        let (part, index) = self.count(position).and(self.places[position])?;
        self.parts[part as usize].answers.replies.get_mut(index as usize).map(std::mem::take)
    }

    fn place(&self, position: usize) -> Option<(&Part, usize)> {
        self.places[position].map(|(part, index)| (&self.parts[part as usize], index as usize))
    }
}

impl Part {
    fn forget_request(&mut self) {
        if let Some(request) = self.standing.take() {
            with_shard(|shard| shard.cancel(request));
        }
        if let Some(request) = self.request.take() {
            with_shard(|shard| shard.forwarder.direct.forget(request));
        }
    }
}

/// How long a task waits for a shard before it asks the slots.
pub(crate) fn timeout() -> Duration {
    SHARD_QUERY_TIMEOUT.min(with_shard(|shard| shard.slots.leader_wait / 4))
}

/// How many shards of a node can be asked: all, or none.
pub(crate) fn shard_count(io: &ShardIo<'_>, node: NodeId) -> u16 {
    let context = &io.env.context;
    match node {
        _ if node == context.me => context.shards,
        _ if !io.can_reach(node) => 0,
        _ => context.members.node(node).map_or(1, |it| it.shards),
    }
}

/// Sends a query and returns its id, unless it is so long that it would stall its link.
pub(crate) fn send(tag: u64, target: Target, query: SlotQuery) -> Option<u64> {
    (query.command.len() <= FRAME_BYTES_TARGET)
        .then(|| call::send_direct(tag, target, &ShardMessage::QuerySlots(query).encode()))
}

/// The positions of `slots` for each shard that is believed to lead them, and can be asked.
pub(crate) fn group_by_shard(io: &ShardIo<'_>, slots: &[Slot]) -> Vec<(ShardAddress, Vec<usize>)> {
    let context = &io.env.context;
    let mut nodes = BTreeMap::<NodeId, Vec<Vec<usize>>>::new();
    for (position, slot) in slots.iter().enumerate() {
        let node = leader_of(io.slots, context, *slot);
        let shards =
            nodes.entry(node).or_insert_with(|| vec![Vec::new(); shard_count(io, node).into()]);
        if let Some(shard) = slot.number().checked_rem(shards.len() as u16) {
            let (shard_count, positions) = (shards.len(), &mut shards[usize::from(shard)]);
            if positions.is_empty() {
                positions
                    .reserve(2 * slots.len() / (context.members.peers.len() + 1) / shard_count);
            }
            positions.push(position);
        }
    }
    let groups = nodes.into_iter().flat_map(|(node, shards)| {
        (0..).map(move |shard| ShardAddress { node, shard }).zip(shards)
    });
    groups.filter(|(_, positions)| !positions.is_empty()).collect()
}
