//! A command on keys in several slots, such as MGET: it is split per slot and the answers merged.
//!
//! There may be millions of keys. Each turn handles a few thousand, so that other clients are
//! served in between, and little state is kept per key.

pub(crate) mod dispatch;

use std::collections::BTreeMap;

use piccolo_command::{Command, Merge};
use piccolo_resp::{Args, OwnedArgs, Reply, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::lender::Lender;
use piccolo_schema::locator::Locator;

use crate::shard::protocol::failure::{Cause, Failure, ReplyResult};
use crate::shard::protocol::slot_request::SlotRequest;
use crate::shard::runtime::task::{Event, OnDisconnect, Task};
use crate::shard::runtime::{call, task, wait};

/// Keys handled in one turn: about a millisecond of work. Other clients wait two turns at most.
const KEYS_PER_TURN_MAX: usize = 2048;

/// Maximum bytes of the array header before the values of a reply.
const ARRAY_HEADER_BYTES_MAX: usize = 24;

/// A command split per slot. Each part is atomic in its slot; the whole command is not.
#[derive(Debug)]
pub(crate) struct Split {
    command: &'static Command,
    /// How the slots' answers become one reply: OK, their sum, or their values in key order.
    merge: Merge,
    locator: Locator,
    database: Database,
    /// Kept until every key is assigned to a part.
    args: Option<OwnedArgs>,
    /// The arguments that follow the keys in every part.
    trailing_arguments: Vec<Vec<u8>>,
    key_count: usize,
    /// For each key, the index of its part.
    part_index_by_key: Vec<u16>,
    part_index_by_slot: BTreeMap<Slot, u16>,
    parts: Vec<SlotPart>,
    /// The answers of the slots that executed their parts before the task began.
    known_answers: BTreeMap<Slot, Vec<u8>>,
    /// The number of parts that were sent to their slots.
    parts_sent: usize,
    /// Keys in unanswered parts. Limited to one turn's worth, so that the leaders' other clients do
    /// not wait.
    keys_in_flight: usize,
    integer_reply_sum: i64,
    /// Total bytes of the answers with values.
    value_bytes: usize,
    value_bytes_max: usize,
    failure: Option<Failure>,
    /// Keys that may still be handled in this turn.
    turn_keys_left: usize,
}

/// The part of the command for one slot.
#[derive(Debug, Default)]
struct SlotPart {
    slot: Slot,
    /// The number of the command's keys that are in this slot.
    key_count: usize,
    /// The arguments in RESP; later the answer with their values.
    args_or_values_resp: Vec<u8>,
    /// The offset in the answer of the first value that is not copied into the reply yet.
    next_value_offset: usize,
}

impl Split {
    pub(crate) fn new(
        command: &'static Command,
        merge: Merge,
        locator: Locator,
        database: Database,
        args: &Args<'_>,
        lender: &Lender,
        value_bytes_max: usize,
    ) -> Self {
        let trailing = command.keys.trailing_arguments(args);
        Self {
            command,
            merge,
            locator,
            database,
            args: Some(args.owned(lender)),
            trailing_arguments: trailing.map(|index| args.get(index).to_vec()).collect(),
            key_count: command.keys(args).count(),
            part_index_by_key: Vec::new(),
            part_index_by_slot: BTreeMap::new(),
            parts: Vec::new(),
            known_answers: BTreeMap::new(),
            parts_sent: 0,
            keys_in_flight: 0,
            integer_reply_sum: 0,
            value_bytes: 0,
            value_bytes_max,
            failure: None,
            turn_keys_left: KEYS_PER_TURN_MAX,
        }
    }

    /// Takes these answers instead of sending the parts of their slots.
    pub(crate) fn with_answers<'a>(self, answers: impl Iterator<Item = (Slot, &'a [u8])>) -> Self {
        let known_answers = answers.map(|(slot, answer)| (slot, answer.to_vec())).collect();
        Self { known_answers, ..self }
    }

    pub(crate) fn into_task(mut self) -> Task {
        Task::new(OnDisconnect::continue_if(self.command.is_write()), async move {
            self.assign_keys_to_parts();
            while self.args.is_some() {
                self.yield_turn().await;
                self.assign_keys_to_parts();
            }
            self.execute_parts().await;
            Ok(match (self.failure.take(), self.merge) {
                (Some(failure), _) => return Err(failure),
                (None, Merge::Ok) => b"+OK\r\n".into(),
                (None, Merge::Sum) => task::reply(|reply| reply.integer(self.integer_reply_sum)),
                (None, Merge::Values) => self.merge_values().await,
            })
        })
    }

    async fn yield_turn(&mut self) {
        wait::for_next_turn().await;
        self.turn_keys_left = KEYS_PER_TURN_MAX;
    }

    /// Assigns this turn's share of the keys to their parts.
    fn assign_keys_to_parts(&mut self) {
        let Some(args) = &self.args else { return };
        let (args, step) = (args.args(), usize::from(self.command.keys.step.max(1)));
        let (from, to) = (
            self.part_index_by_key.len(),
            self.key_count.min(self.part_index_by_key.len() + self.turn_keys_left),
        );
        for key_index in from..to {
            let index = usize::from(self.command.keys.first) + key_index * step;
            let slot = self.locator.slot(self.database, args.get(index));
            let next = self.parts.len() as u16;
            let part = *self.part_index_by_slot.entry(slot).or_insert(next);
            if part == next {
                self.parts.push(SlotPart { slot, ..SlotPart::default() });
            }
            let SlotPart { key_count, args_or_values_resp, .. } =
                &mut self.parts[usize::from(part)];
            let mut words = Reply::new(args_or_values_resp, false);
            (index..index + step).for_each(|index| words.bulk(args.get(index)));
            *key_count += 1;
            self.part_index_by_key.push(part);
        }
        self.turn_keys_left -= to - from;
        if to == self.key_count {
            self.args = None;
        }
    }

    /// Sends the parts as the limits allow, and takes their answers.
    async fn execute_parts(&mut self) {
        loop {
            while self.can_send() && self.turn_keys_left > 0 {
                let request = self.next_request();
                match self.known_answers.remove(&request.slot) {
                    Some(answer) => {
                        self.on_answer(request.task_part_id, Cause::Command.result(answer));
                    }
                    None => call::send([request]),
                }
            }
            if self.can_send() {
                wait::request_turn();
            }
            match wait::for_event(|_| true).await {
                Some(Event::Answer(part, answer)) => self.on_answer(part, answer),
                Some(Event::Turn) => self.turn_keys_left = KEYS_PER_TURN_MAX,
                _ => return,
            }
        }
    }

    /// Whether a part remains, and there is room for it. After an error a read stops, since the
    /// error is the reply; a write continues in every slot where it can.
    fn can_send(&self) -> bool {
        self.parts_sent < self.parts.len()
            && self.keys_in_flight < KEYS_PER_TURN_MAX
            && (self.failure.is_none() || self.command.is_write())
    }

    /// Builds the request for the next part, and counts its keys as in flight and against the
    /// turn's budget.
    fn next_request(&mut self) -> SlotRequest<'static> {
        let step = usize::from(self.command.keys.step.max(1));
        let SlotPart { slot, key_count, args_or_values_resp, .. } =
            &mut self.parts[self.parts_sent];
        let mut body = Vec::with_capacity(args_or_values_resp.len() + 64);
        let mut head = Reply::new(&mut body, false);
        head.array(1 + *key_count * step + self.trailing_arguments.len());
        head.bulk(self.command.name.as_bytes());
        head.raw(&std::mem::take(args_or_values_resp));
        self.trailing_arguments.iter().for_each(|word| head.bulk(word));
        let (task_part_id, slot, is_write) =
            (self.parts_sent as u32, *slot, self.command.is_write());
        (self.turn_keys_left, self.keys_in_flight) =
            (self.turn_keys_left.saturating_sub(*key_count), self.keys_in_flight + *key_count);
        self.parts_sent += 1;
        let request = SlotRequest::command(slot, self.database, is_write, body.into());
        SlotRequest { task_part_id, ..request }
    }

    /// Merges a part's answer. The first error becomes the reply, unless a later one is an unknown
    /// outcome.
    fn on_answer(&mut self, part: u32, answer: ReplyResult) {
        self.keys_in_flight -= self.parts[part as usize].key_count;
        match (answer, self.merge) {
            (Err(failure), _) if self.failure.is_none() || failure.cause == Cause::Unknown => {
                let is_partial = self.command.is_write() && self.parts.len() > 1;
                self.failure = Some(if is_partial { failure.for_partial_write() } else { failure });
            }
            (Err(_), _) | (_, Merge::Ok) => {}
            (Ok(reply), Merge::Sum) => {
                self.integer_reply_sum += value::integer(&reply).unwrap_or(0);
            }
            (Ok(reply), Merge::Values) => self.store_values(part, reply),
        }
    }

    /// Keeps a part's values for merging. Over the reply limit or without a client, frees all
    /// values and makes the reply an error.
    fn store_values(&mut self, part: u32, answer: Vec<u8>) {
        self.value_bytes += answer.len();
        if self.value_bytes > self.value_bytes_max || task::is_client_gone() {
            let too_long = || task::reply(|reply| reply.too_long(self.value_bytes_max));
            self.failure.get_or_insert_with(|| Failure::of_command(too_long()));
            self.parts.iter_mut().for_each(|part| part.args_or_values_resp = Vec::new());
            task::drop_answers();
        } else if let Some(head) = answer.iter().position(|byte| *byte == b'\n') {
            let part = &mut self.parts[part as usize];
            (part.args_or_values_resp, part.next_value_offset) = (answer, head + 1);
        }
    }

    /// The array of all values. Each part has its values in the order of its keys.
    async fn merge_values(&mut self) -> Vec<u8> {
        let mut reply = Vec::with_capacity(self.value_bytes + ARRAY_HEADER_BYTES_MAX);
        Reply::new(&mut reply, false).array(self.key_count);
        let mut from = 0;
        loop {
            let to = self.key_count.min(from + self.turn_keys_left);
            for part in &self.part_index_by_key[from..to] {
                let part = &mut self.parts[usize::from(*part)];
                let values = &part.args_or_values_resp[part.next_value_offset..];
                let bytes = value::skip(values).ok().flatten().unwrap_or_default();
                reply.extend_from_slice(&values[..bytes]);
                part.next_value_offset += bytes;
            }
            if to == self.key_count {
                return reply;
            }
            from = to;
            self.yield_turn().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use piccolo_command as command;
    use piccolo_resp::Span;
    use piccolo_resp::parse::{Limits, Parser};
    use piccolo_schema::time::Now;
    use proptest::prelude::*;

    use super::*;
    use crate::shard::clients::session::ListenerKind;
    use crate::shard::protocol;
    use crate::shard::testing::{leader, lookups};

    /// Otherwise a shard that gets no turn for a while would have to do all of it in its next turn.
    #[test]
    fn keys_in_flight_are_limited_to_one_turn() {
        let names: Vec<String> = (0..20_000).map(|number| format!("key:{number}")).collect();
        let words = std::iter::once(&b"DEL"[..]).chain(names.iter().map(String::as_bytes));
        let (body, mut spans) =
            (protocol::encode_command(&words.collect::<Vec<_>>()), Vec::<Span>::new());
        Parser::new(Limits::default()).next(&body, 0, &mut spans).unwrap();
        let args = Args::new(&body, &spans);
        let (command, lender) = (command::resolve(&args).unwrap(), Lender::default());
        let mut split =
            Split::new(command, Merge::Sum, Locator::default(), Database::FIRST, &args, &lender, 0)
                .into_task();
        let (mut requests, mut events, mut part_count) = (Vec::new(), Vec::new(), 0);
        for turn in 1.. {
            let progress = split.resume(events.drain(..), Now::default(), false);
            if let Some(reply) = progress.reply {
                return assert_eq!(value::integer(&reply.unwrap()), Some(part_count));
            }
            requests.extend(progress.requests);
            let key_count =
                |it: &SlotRequest<'_>| value::array_items(&it.body).unwrap().count() - 1;
            let keys_in_flight: usize = requests.iter().map(key_count).sum();
            assert!(keys_in_flight < KEYS_PER_TURN_MAX + 100, "{keys_in_flight} keys are out");
            events.extend(progress.needs_next_turn.then_some(Event::Turn));
            if turn % 9 == 0 {
                part_count += requests.len() as i64;
                let answer =
                    |it: SlotRequest<'_>| Event::Answer(it.task_part_id, Ok(b":1\r\n".into()));
                events.extend(requests.drain(..).map(answer));
            }
        }
    }

    #[test]
    fn an_error_of_one_slot_does_not_deny_the_writes_of_the_others() {
        let (body, mut spans) =
            (protocol::encode_command(&[b"DEL", b"a", b"b"]), Vec::<Span>::new());
        Parser::new(Limits::default()).next(&body, 0, &mut spans).unwrap();
        let args = Args::new(&body, &spans);
        let (command, lender) = (command::resolve(&args).unwrap(), Lender::default());
        let mut split =
            Split::new(command, Merge::Sum, Locator::default(), Database::FIRST, &args, &lender, 0)
                .into_task();
        assert_eq!(split.resume(None, Now::default(), false).requests.len(), 2);
        let error = b"-CLUSTERDOWN no leader. Nothing was changed; try again.\r\n";
        let answers = [
            Event::Answer(0, Cause::decode(error).result(error.into())),
            Event::Answer(1, Ok(b":1\r\n".into())),
        ];
        let reply = b"-CLUSTERDOWN no leader. Other slots may have been changed; try again.\r\n";
        assert_eq!(
            split.resume(answers, Now::default(), false).reply.unwrap().unwrap_err().reply,
            reply
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// For any distribution of keys and order of answers, the task always makes progress and
        /// returns the values in key order.
        #[test]
        #[ignore = "needs more time than `cargo test` has"]
        fn values_come_in_the_order_of_their_keys(
            count in 1_usize..30_000, distinct in 1_usize..600, seed: u64,
        ) {
            let names: Vec<String> = (0..count).map(|at| format!("k:{}", at % distinct)).collect();
            let words = std::iter::once(&b"MGET"[..]).chain(names.iter().map(String::as_bytes));
            let body = protocol::encode_command(&words.collect::<Vec<_>>());
            let mut spans = Vec::<Span>::new();
            Parser::new(Limits::default()).next(&body, 0, &mut spans).unwrap();
            let args = Args::new(&body, &spans);
            let command = command::resolve(&args).unwrap();
            let (plain, first, lender) = (Locator::default(), Database::FIRST, Lender::default());
            let split =
                Split::new(command, Merge::Values, plain, first, &args, &lender, usize::MAX);
            let (mut split, mut event) = (split.into_task(), None);
            let (mut requests, mut random, mut is_due) = (Vec::new(), seed, false);
            let actual = loop {
                let progress = split.resume(event, Now::default(), false);
                if let Some(reply) = progress.reply {
                    break reply.unwrap();
                }
                requests.extend(progress.requests);
                is_due |= progress.needs_next_turn;
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                event = if is_due && (random >> 60 < 8 || requests.is_empty()) {
                    is_due = false;
                    Some(Event::Turn)
                } else {
                    prop_assert!(!requests.is_empty(), "the task is stuck without a request");
                    let request = requests.swap_remove((random >> 33) as usize % requests.len());
                    Some(Event::Answer(request.task_part_id, Ok(echo(&request.body))))
                };
            };
            let mut wanted = Vec::new();
            let mut reply = Reply::new(&mut wanted, false);
            reply.array(count);
            for name in &names {
                reply.bulk(name.as_bytes());
            }
            prop_assert!(actual == wanted, "{} bytes in place of {}", actual.len(), wanted.len());
        }
    }

    /// The answer of a slot in which each key has its own name as its value.
    fn echo(body: &[u8]) -> Vec<u8> {
        let mut spans = Vec::<Span>::new();
        Parser::new(Limits::default()).next(body, 0, &mut spans).unwrap();
        let args = Args::new(body, &spans);
        let names: Vec<&[u8]> = (1..args.len()).map(|index| args.get(index)).collect();
        protocol::encode_command(&names)
    }

    /// Other clients wait for a turn, so its length must not grow with one client's command.
    #[test]
    #[ignore = "needs more time than `cargo test` has"]
    fn a_command_of_very_many_keys_takes_many_turns_and_others_are_answered_in_between() {
        let mut shard = leader(Now::default());
        let clients =
            [(); 2].map(|()| shard.accept_client(([127, 0, 0, 1], 1).into(), ListenerKind::Client));
        let names: Vec<String> = (0..50_000).map(|number| format!("key:{number}")).collect();
        let pairs = names.iter().flat_map(|name| [name.as_bytes(); 2]);
        let keys = || names.iter().map(String::as_bytes);
        let command = |name: &'static str, args: Vec<&[u8]>| {
            protocol::encode_command(&[&[name.as_bytes()], &args[..]].concat())
        };
        let values = protocol::encode_command(&keys().collect::<Vec<_>>());
        for (command, wanted) in [
            (command("MSET", pairs.collect()), &b"+OK\r\n"[..]),
            (command("MGET", keys().collect()), &values),
            (command("EXISTS", keys().collect()), b":50000\r\n"),
            (command("DEL", keys().collect()), b":50000\r\n"),
        ] {
            shard.received(clients[0], &command);
            let mut turns = 0;
            while shard.output(clients[0]).is_empty() {
                shard.received(clients[1], b"PING\r\n");
                let looked_up = lookups(&shard);
                shard.turn();
                let looked_up = lookups(&shard) - looked_up;
                assert!(looked_up < 5_000, "{looked_up} keys in a turn");
                assert_eq!(shard.output(clients[1]), b"+PONG\r\n");
                shard.sent(clients[1], 7);
                let is_done = !shard.output(clients[0]).is_empty();
                assert!(
                    is_done || shard.deadline() <= shard.env.context.now.moment,
                    "the next turn is due at once"
                );
                turns += 1;
            }
            assert!(turns > 20, "{turns} turns");
            assert!(shard.output(clients[0]) == wanted);
            shard.sent(clients[0], wanted.len());
        }
    }
}
