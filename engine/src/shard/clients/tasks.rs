//! The tasks of a shard that have something to do, and those whose client is gone: each slot would
//! do its part or not, by how far they have come. What writes goes on to its end, with nobody to
//! hear of it.

use std::collections::{BTreeMap, VecDeque};

use slab::Slab;

use super::reply_order::{ReplyOrder, ReplyTo, State};
use crate::shard::stream::StreamKey;
use crate::shard::task::Task;

/// What is to be done for the task of a connection and a ticket: an answer to its part of that
/// number is there, or else a new turn has begun.
type Input = (StreamKey, u64, Option<(u32, Vec<u8>)>);

#[derive(Debug, Default)]
pub(crate) struct Tasks {
    pub(crate) inputs: VecDeque<Input>,
    /// Those that go on in the next turn.
    pub(crate) resting: Vec<Input>,
    /// Those without a client, by the connection that asked and its ticket: answers come under
    /// these.
    pub(crate) orphans: BTreeMap<(StreamKey, u64), Box<Task>>,
    /// Errands that shards have not answered yet: whose, by number.
    pub(crate) errands: Slab<ReplyTo>,
}

impl Tasks {
    #[inline]
    pub(super) fn are_idle(&self) -> bool {
        self.inputs.is_empty() && self.resting.is_empty()
    }

    /// Another turn begins.
    #[inline]
    pub(super) fn wake(&mut self) {
        if !self.resting.is_empty() {
            self.inputs.extend(self.resting.drain(..));
        }
    }

    /// Keeps what a client that is gone has begun to write.
    pub(super) fn adopt(&mut self, key: StreamKey, replies: &mut ReplyOrder) {
        for (ticket, state) in replies.take_pending() {
            if let State::Task(mut task) = state
                && task.writes()
            {
                task.lose_client();
                self.orphans.insert((key, ticket), task);
            }
        }
    }

    /// Whether an answer is for a task without a client.
    pub(super) fn is_orphan(&self, to: ReplyTo) -> bool {
        self.orphans.contains_key(&(to.stream, to.ticket))
    }

    /// Keeps an answer for the task that it is for.
    pub(super) fn feed(&mut self, to: ReplyTo, answer: &[u8]) {
        self.inputs.push_back((to.stream, to.ticket, Some((to.part, answer.to_vec()))));
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::Now;

    use crate::shard::testing::{connect, exchange, leader, pair};
    use crate::shard::{Shard, task};

    const KEYS: usize = 20_000;

    fn on_all(name: &str, values: bool) -> Vec<u8> {
        let names: Vec<String> = (0..KEYS).map(|number| format!("key:{number}")).collect();
        let words = names.iter().flat_map(|key| std::iter::repeat_n(key, 1 + usize::from(values)));
        let words: Vec<&[u8]> = words.map(String::as_bytes).collect();
        task::command(&[&[name.as_bytes()], &words[..]].concat())
    }

    /// Has a client say `command` and go once that has begun. Returns whether it goes on.
    fn begin(shard: &mut Shard, command: &[u8]) -> bool {
        let client = connect(shard);
        shard.received(client, command);
        (0..3).for_each(|_| shard.turn());
        shard.closed(client);
        !shard.clients.tasks.orphans.is_empty()
    }

    fn finish(shard: &mut Shard) -> usize {
        while shard.deadline() <= shard.around.context.now.moment {
            shard.turn();
        }
        assert!(shard.clients.tasks.orphans.is_empty());
        shard.around.context.counters.tally.led()
    }

    #[test]
    fn what_writes_is_done_in_all_slots_though_its_client_goes() {
        let mut shard = leader(Now::default());
        let transaction = [b"MULTI\r\n", &on_all("DEL", false)[..], b"SET key:0 1\r\nEXEC\r\n"];
        assert!(begin(&mut shard, &on_all("MSET", true)));
        assert_eq!(finish(&mut shard), KEYS);
        assert!(!begin(&mut shard, &on_all("MGET", false)), "nobody wants to know");
        assert!(begin(&mut shard, &transaction.concat()));
        assert_eq!(finish(&mut shard), 1);
    }

    #[test]
    fn so_it_is_in_the_slots_of_others() {
        let mut shards = pair(Now::default());
        assert!(begin(&mut shards[0], &on_all("MSET", true)));
        while !shards[0].clients.tasks.orphans.is_empty() {
            exchange(&mut shards);
        }
        assert_eq!(
            shards.map(|shard| shard.around.context.counters.tally.led()).iter().sum::<usize>(),
            KEYS
        );
    }
}
