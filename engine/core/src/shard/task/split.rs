//! A command on keys in several slots, such as MGET: it is split per slot and the answers merged.
//!
//! There may be millions of keys. Each turn handles a few thousand, so that other clients are
//! served in between, and little state is kept per key.

use std::collections::BTreeMap;

use piccolo_command::{Command, Merge, ReplyErrorKind};
use piccolo_resp::{Args, OwnedArgs, Reply, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::lender::Lender;
use piccolo_schema::link::RequestKind;

use super::slot_request::{SlotRequest, is_error, to_partial_write_error};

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
    database: Database,
    /// Kept until every key is assigned to a part.
    args: Option<OwnedArgs>,
    key_count: usize,
    /// For each key, the index of its part.
    part_index_by_key: Vec<u16>,
    part_index_by_slot: BTreeMap<Slot, u16>,
    parts: Vec<SlotPart>,
    /// The answers of the slots that executed their parts before the task began.
    known_answers: BTreeMap<Slot, Vec<u8>>,
    /// The number of parts that were sent to their slots.
    parts_sent: usize,
    unanswered_part_count: usize,
    /// Keys in unanswered parts. Limited to one turn's worth, so that the leaders' other clients do
    /// not wait.
    keys_in_flight: usize,
    integer_reply_sum: i64,
    values: MergedValues,
    error_reply: Option<Vec<u8>>,
    /// Keys that may still be handled in this turn.
    turn_keys_left: usize,
    /// The task has already requested the next turn.
    needs_next_turn: bool,
}

/// The part of the command for one slot.
#[derive(Debug)]
struct SlotPart {
    slot: Slot,
    /// The number of the command's keys that are in this slot.
    key_count: usize,
    /// The arguments in RESP; after the answer, their values.
    args_or_values_resp: Vec<u8>,
    /// Bytes of the values that are already copied into the reply.
    bytes_copied_to_reply: usize,
}

/// The merged values, in the order of their keys.
#[derive(Debug, Default)]
struct MergedValues {
    /// Total bytes of all answers.
    total_answer_bytes: usize,
    /// The limit for `total_answer_bytes`.
    answer_bytes_max: usize,
    /// The RESP array for the client, as far as it is assembled.
    reply: Vec<u8>,
    /// The number of keys whose values are in `reply` already.
    merged_count: usize,
}

impl Split {
    pub(crate) fn new(
        command: &'static Command,
        merge: Merge,
        database: Database,
        args: &Args<'_>,
        lender: &Lender,
        answer_bytes_max: usize,
    ) -> Self {
        Self {
            command,
            merge,
            database,
            args: Some(args.owned(lender)),
            key_count: command.keys(args).count(),
            part_index_by_key: Vec::new(),
            part_index_by_slot: BTreeMap::new(),
            parts: Vec::new(),
            known_answers: BTreeMap::new(),
            parts_sent: 0,
            unanswered_part_count: 0,
            keys_in_flight: 0,
            integer_reply_sum: 0,
            values: MergedValues { answer_bytes_max, ..MergedValues::default() },
            error_reply: None,
            turn_keys_left: KEYS_PER_TURN_MAX,
            needs_next_turn: false,
        }
    }

    /// Takes these answers instead of sending the parts of their slots.
    pub(crate) fn with_answers<'a>(self, answers: impl Iterator<Item = (Slot, &'a [u8])>) -> Self {
        let known_answers = answers.map(|(slot, answer)| (slot, answer.to_vec())).collect();
        Self { known_answers, ..self }
    }

    pub(super) fn writes(&self) -> bool {
        self.command.is_write()
    }

    /// Sets the reply limit to zero, so that the next answer frees the values and fails the
    /// command.
    pub(super) fn discard_values(&mut self) {
        self.values.answer_bytes_max = 0;
    }

    /// Whether the values exceeded the reply limit and were freed.
    pub(super) fn is_reply_too_long(&self) -> bool {
        self.values.total_answer_bytes > self.values.answer_bytes_max
    }

    /// Renews the work budget for a new turn.
    pub(super) fn reset_turn_key_budget(&mut self) {
        (self.turn_keys_left, self.needs_next_turn) = (KEYS_PER_TURN_MAX, false);
    }

    /// Whether the task must be polled in the next turn even if no answer arrives. Returns true
    /// once per turn.
    pub(super) fn needs_next_turn(&mut self) -> bool {
        let can_send = self.has_unsent_parts() && self.keys_in_flight < KEYS_PER_TURN_MAX;
        let waits = self.args.is_none() && self.unanswered_part_count > 0 && !can_send;
        let needs_next_turn = self.turn_keys_left == 0 && !waits && !self.is_done();
        needs_next_turn && !std::mem::replace(&mut self.needs_next_turn, true)
    }

    /// Does this turn's share of the work: assigns keys to parts, returns the requests that may be
    /// sent, and merges the values once all parts are answered.
    pub(super) fn poll(&mut self) -> Vec<SlotRequest<'static>> {
        self.assign_keys_to_parts();
        let mut requests = Vec::new();
        while self.args.is_none()
            && self.turn_keys_left > 0
            && self.keys_in_flight < KEYS_PER_TURN_MAX
            && self.has_unsent_parts()
        {
            let request = self.next_request();
            match self.known_answers.remove(&request.slot) {
                Some(answer) => self.on_answer(request.task_part_id, &answer),
                None => requests.push(request),
            }
        }
        if self.are_all_parts_answered()
            && self.merge == Merge::Values
            && self.error_reply.is_none()
        {
            self.merge_values();
        }
        requests
    }

    /// Assigns the next keys to their parts.
    fn assign_keys_to_parts(&mut self) {
        let Some(args) = &self.args else { return };
        let (args, step) = (args.args(), usize::from(self.command.keys.step.max(1)));
        let (from, to) = (
            self.part_index_by_key.len(),
            self.key_count.min(self.part_index_by_key.len() + self.turn_keys_left),
        );
        for key_index in from..to {
            let index = usize::from(self.command.keys.first) + key_index * step;
            let slot = slot_of(args.get(index));
            let next = self.parts.len() as u16;
            let part = *self.part_index_by_slot.entry(slot).or_insert(next);
            if part == next {
                self.parts.push(SlotPart {
                    slot,
                    key_count: 0,
                    args_or_values_resp: Vec::new(),
                    bytes_copied_to_reply: 0,
                });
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

    /// Builds the request for the next part, and counts its keys as in flight and against the
    /// turn's budget.
    fn next_request(&mut self) -> SlotRequest<'static> {
        let step = usize::from(self.command.keys.step.max(1));
        let SlotPart { slot, key_count, args_or_values_resp, .. } =
            &mut self.parts[self.parts_sent];
        let mut body = Vec::with_capacity(args_or_values_resp.len() + 64);
        let mut head = Reply::new(&mut body, false);
        head.array(1 + *key_count * step);
        head.bulk(self.command.name.as_bytes());
        head.raw(&std::mem::take(args_or_values_resp));
        let (task_part_id, slot, is_write) =
            (self.parts_sent as u32, *slot, self.command.is_write());
        (self.turn_keys_left, self.keys_in_flight) =
            (self.turn_keys_left.saturating_sub(*key_count), self.keys_in_flight + *key_count);
        (self.parts_sent, self.unanswered_part_count) =
            (self.parts_sent + 1, self.unanswered_part_count + 1);
        SlotRequest {
            task_part_id,
            slot,
            database: self.database,
            kind: RequestKind::Command,
            is_write,
            body: body.into(),
        }
    }

    /// Merges a part's answer. The first error becomes the reply, unless a later one is an unknown
    /// outcome.
    pub(super) fn on_answer(&mut self, part: u32, answer: &[u8]) {
        self.unanswered_part_count -= 1;
        self.keys_in_flight -= self.parts[part as usize].key_count;
        if is_error(answer) {
            // An unknown outcome takes precedence over a refusal.
            if self.error_reply.is_none()
                || ReplyErrorKind::of(answer) == Some(ReplyErrorKind::OutcomeUnknown)
            {
                let is_partial = self.writes() && self.parts.len() > 1;
                let error =
                    if is_partial { to_partial_write_error(answer) } else { answer.to_vec() };
                self.error_reply = Some(error);
            }
            return;
        }
        match self.merge {
            Merge::Ok => {}
            Merge::Sum => self.integer_reply_sum += value::integer(answer).unwrap_or(0),
            Merge::Values => self.store_values(part, answer),
        }
    }

    /// Keeps a part's values for merging. Over the reply limit, frees all values and makes the
    /// reply an error.
    fn store_values(&mut self, part: u32, answer: &[u8]) {
        self.values.total_answer_bytes += answer.len();
        if self.is_reply_too_long() {
            let mut error = Vec::new();
            Reply::new(&mut error, false).too_long(self.values.answer_bytes_max);
            self.error_reply.get_or_insert(error);
            self.parts.iter_mut().for_each(|part| part.args_or_values_resp = Vec::new());
        } else if let Some(head) = answer.iter().position(|byte| *byte == b'\n') {
            self.parts[part as usize].args_or_values_resp = answer[head + 1..].to_vec();
        }
    }

    /// Appends the next values to the reply. Each part has its values in the order of its keys.
    fn merge_values(&mut self) {
        let MergedValues { total_answer_bytes, reply, merged_count, .. } = &mut self.values;
        if reply.is_empty() {
            reply.reserve_exact(*total_answer_bytes + ARRAY_HEADER_BYTES_MAX);
            Reply::new(reply, false).array(self.key_count);
        }
        let next = self.key_count.min(*merged_count + self.turn_keys_left);
        for part in &self.part_index_by_key[*merged_count..next] {
            let SlotPart { args_or_values_resp, bytes_copied_to_reply, .. } =
                &mut self.parts[usize::from(*part)];
            let value = value::skip(&args_or_values_resp[*bytes_copied_to_reply..])
                .ok()
                .flatten()
                .unwrap_or_default();
            reply.extend_from_slice(
                &args_or_values_resp[*bytes_copied_to_reply..*bytes_copied_to_reply + value],
            );
            *bytes_copied_to_reply += value;
        }
        self.turn_keys_left -= next - *merged_count;
        *merged_count = next;
        if next == self.key_count {
            self.parts = Vec::new();
            self.parts_sent = 0;
        }
    }

    /// Whether parts remain to be sent. After an error a read stops, since the error is the reply;
    /// a write continues in every slot where it can.
    fn has_unsent_parts(&self) -> bool {
        self.parts_sent < self.parts.len()
            && (self.error_reply.is_none() || self.command.is_write())
    }

    fn are_all_parts_answered(&self) -> bool {
        self.args.is_none() && !self.has_unsent_parts() && self.unanswered_part_count == 0
    }

    pub(super) fn is_done(&self) -> bool {
        let merged = self.merge != Merge::Values || self.values.merged_count == self.key_count;
        self.are_all_parts_answered() && (merged || self.error_reply.is_some())
    }

    pub(super) fn take_reply(&mut self, resp3: bool) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, resp3);
        match (self.error_reply.take(), self.merge) {
            (Some(error), _) => return error,
            (None, Merge::Values) => return std::mem::take(&mut self.values.reply),
            (None, Merge::Ok) => reply.ok(),
            (None, Merge::Sum) => reply.integer(self.integer_reply_sum),
        }
        bytes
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
    use crate::shard::task;
    use crate::shard::testing::{leader, lookups};

    /// Otherwise a shard that gets no turn for a while would have to do all of it in its next turn.
    #[test]
    fn keys_in_flight_are_limited_to_one_turn() {
        let names: Vec<String> = (0..20_000).map(|number| format!("key:{number}")).collect();
        let words = std::iter::once(&b"DEL"[..]).chain(names.iter().map(String::as_bytes));
        let (body, mut spans) =
            (task::encode_command(&words.collect::<Vec<_>>()), Vec::<Span>::new());
        Parser::new(Limits::default()).next(&body, 0, &mut spans).unwrap();
        let args = Args::new(&body, &spans);
        let mut split = Split::new(
            command::resolve(&args).unwrap(),
            Merge::Sum,
            Database::FIRST,
            &args,
            &Lender::default(),
            0,
        );
        let (mut requests, mut turns) = (Vec::new(), 0);
        while !split.is_done() {
            split.reset_turn_key_budget();
            requests.extend(split.poll());
            assert!(
                split.keys_in_flight < KEYS_PER_TURN_MAX + 100,
                "{} keys are out",
                split.keys_in_flight
            );
            turns += 1;
            if turns % 9 == 0 {
                for SlotRequest { task_part_id, .. } in std::mem::take(&mut requests) {
                    split.on_answer(task_part_id, b":1\r\n");
                }
            }
        }
        assert_eq!(split.integer_reply_sum as usize, split.parts.len());
    }

    #[test]
    fn an_error_of_one_slot_does_not_deny_the_writes_of_the_others() {
        let (body, mut spans) = (task::encode_command(&[b"DEL", b"a", b"b"]), Vec::<Span>::new());
        Parser::new(Limits::default()).next(&body, 0, &mut spans).unwrap();
        let args = Args::new(&body, &spans);
        let (command, lender) = (command::resolve(&args).unwrap(), Lender::default());
        let mut split = Split::new(command, Merge::Sum, Database::FIRST, &args, &lender, 0);
        assert_eq!(split.poll().len(), 2);
        split.on_answer(0, b"-CLUSTERDOWN no leader. Nothing was changed; try again.\r\n");
        split.on_answer(1, b":1\r\n");
        let reply = b"-CLUSTERDOWN no leader. Other slots may have been changed; try again.\r\n";
        assert_eq!(split.take_reply(false), reply);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// For any distribution of keys and order of answers, the task always makes progress and
        /// returns the values in key order.
        #[test]
        fn values_come_in_the_order_of_their_keys(
            count in 1_usize..30_000, distinct in 1_usize..600, seed: u64,
        ) {
            let names: Vec<String> = (0..count).map(|at| format!("k:{}", at % distinct)).collect();
            let words = std::iter::once(&b"MGET"[..]).chain(names.iter().map(String::as_bytes));
            let body = task::encode_command(&words.collect::<Vec<_>>());
            let mut spans = Vec::<Span>::new();
            Parser::new(Limits::default()).next(&body, 0, &mut spans).unwrap();
            let args = Args::new(&body, &spans);
            let command = command::resolve(&args).unwrap();
            let (first, lender) = (Database::FIRST, Lender::default());
            let mut split = Split::new(command, Merge::Values, first, &args, &lender, usize::MAX);
            let (mut requests, mut random, mut is_due) = (split.poll(), seed, false);
            while !split.is_done() {
                is_due |= split.needs_next_turn();
                random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                if is_due && (random >> 60 < 8 || requests.is_empty()) {
                    is_due = false;
                    split.reset_turn_key_budget();
                } else {
                    prop_assert!(!requests.is_empty(), "the task is stuck without a request");
                    let request = requests.swap_remove((random >> 33) as usize % requests.len());
                    split.on_answer(request.task_part_id, &echo(&request.body));
                }
                requests.extend(split.poll());
            }
            let (actual, mut wanted) = (split.take_reply(false), Vec::new());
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
        task::encode_command(&names)
    }

    /// Other clients wait for a turn, so its length must not grow with one client's command.
    #[test]
    fn a_command_of_very_many_keys_takes_many_turns_and_others_are_answered_in_between() {
        let mut shard = leader(Now::default());
        let clients =
            [(); 2].map(|()| shard.accept_client(([127, 0, 0, 1], 1).into(), ListenerKind::Client));
        let names: Vec<String> = (0..50_000).map(|number| format!("key:{number}")).collect();
        let pairs = names.iter().flat_map(|name| [name.as_bytes(); 2]);
        let keys = || names.iter().map(String::as_bytes);
        let command = |name: &'static str, args: Vec<&[u8]>| {
            task::encode_command(&[&[name.as_bytes()], &args[..]].concat())
        };
        let values = task::encode_command(&keys().collect::<Vec<_>>());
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
