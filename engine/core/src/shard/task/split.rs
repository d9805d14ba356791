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

use super::slot_request::{SlotRequest, error_of_one_slot, is_error};

/// Keys handled in one turn: about a millisecond of work. Other clients wait two turns at most.
const TURN_KEYS_MAX: usize = 2048;

/// Maximum bytes of the array header before the values of a reply.
const ARRAY_HEADER_BYTES_MAX: usize = 24;

/// A command split per slot. Each part is atomic in its slot; the whole command is not.
#[derive(Debug)]
pub(crate) struct Split {
    command: &'static Command,
    merge: Merge,
    database: Database,
    /// Kept until every key is assigned to a part.
    args: Option<OwnedArgs>,
    keys: usize,
    /// For each key, the index of its part.
    key_parts: Vec<u16>,
    slots: BTreeMap<Slot, u16>,
    parts: Vec<Part>,
    /// Number of parts sent; the next field counts those not answered yet.
    parts_sent: usize,
    outstanding: usize,
    /// Keys in unanswered parts. Limited to one turn's worth, so that the leaders' other clients do
    /// not wait.
    keys_in_flight: usize,
    sum: i64,
    values: Values,
    error: Option<Vec<u8>>,
    /// Keys that may still be handled in this turn.
    turn_keys_left: usize,
    /// The task has already requested the next turn.
    needs_next_turn: bool,
}

/// The part of the command for one slot.
#[derive(Debug)]
struct Part {
    slot: Slot,
    keys: usize,
    /// The arguments in RESP; after the answer, their values.
    args_or_values_resp: Vec<u8>,
    /// Bytes of the values that are already copied into the reply.
    merged_bytes: usize,
}

/// The merged values, in the order of their keys.
#[derive(Debug, Default)]
struct Values {
    /// Total bytes of all answers.
    bytes: usize,
    /// The limit for `bytes`.
    bytes_max: usize,
    reply: Vec<u8>,
    merged_count: usize,
}

impl Split {
    pub(crate) fn new(
        command: &'static Command,
        merge: Merge,
        database: Database,
        args: &Args<'_>,
        lender: &Lender,
        bytes_max: usize,
    ) -> Self {
        Self {
            command,
            merge,
            database,
            args: Some(args.owned(lender)),
            keys: command.keys(args).count(),
            key_parts: Vec::new(),
            slots: BTreeMap::new(),
            parts: Vec::new(),
            parts_sent: 0,
            outstanding: 0,
            keys_in_flight: 0,
            sum: 0,
            values: Values { bytes_max, ..Values::default() },
            error: None,
            turn_keys_left: TURN_KEYS_MAX,
            needs_next_turn: false,
        }
    }

    pub(super) fn writes(&self) -> bool {
        self.command.is_write()
    }

    pub(super) fn discard_values(&mut self) {
        self.values.bytes_max = 0;
    }

    /// Whether the values exceeded the reply limit and were freed.
    pub(super) fn is_too_long(&self) -> bool {
        self.values.bytes > self.values.bytes_max
    }

    /// Renews the work budget for a new turn.
    pub(super) fn begin_turn(&mut self) {
        (self.turn_keys_left, self.needs_next_turn) = (TURN_KEYS_MAX, false);
    }

    /// Whether the task must be polled in the next turn even if no answer arrives. Returns true
    /// once per turn.
    pub(super) fn needs_next_turn(&mut self) -> bool {
        let can_send = self.has_unsent_parts() && self.keys_in_flight < TURN_KEYS_MAX;
        let waits = self.args.is_none() && self.outstanding > 0 && !can_send;
        let needs_next_turn = self.turn_keys_left == 0 && !waits && !self.is_done();
        needs_next_turn && !std::mem::replace(&mut self.needs_next_turn, true)
    }

    pub(super) fn poll(&mut self) -> Vec<SlotRequest<'static>> {
        self.assign_keys();
        let mut requests = Vec::new();
        while self.args.is_none()
            && self.turn_keys_left > 0
            && self.keys_in_flight < TURN_KEYS_MAX
            && self.has_unsent_parts()
        {
            requests.push(self.next_request());
        }
        if self.is_answered() && self.merge == Merge::Values && self.error.is_none() {
            self.merge_values();
        }
        requests
    }

    /// Assigns the next keys to their parts.
    fn assign_keys(&mut self) {
        let Some(args) = &self.args else { return };
        let (args, step) = (args.args(), usize::from(self.command.keys.step.max(1)));
        let (from, to) =
            (self.key_parts.len(), self.keys.min(self.key_parts.len() + self.turn_keys_left));
        for key_index in from..to {
            let index = usize::from(self.command.keys.first) + key_index * step;
            let slot = slot_of(args.get(index));
            let next = self.parts.len() as u16;
            let part = *self.slots.entry(slot).or_insert(next);
            if part == next {
                self.parts.push(Part {
                    slot,
                    keys: 0,
                    args_or_values_resp: Vec::new(),
                    merged_bytes: 0,
                });
            }
            let Part { keys, args_or_values_resp, .. } = &mut self.parts[usize::from(part)];
            let mut words = Reply::new(args_or_values_resp, false);
            (index..index + step).for_each(|index| words.bulk(args.get(index)));
            *keys += 1;
            self.key_parts.push(part);
        }
        self.turn_keys_left -= to - from;
        if to == self.keys {
            self.args = None;
        }
    }

    /// The request for the next slot.
    fn next_request(&mut self) -> SlotRequest<'static> {
        let step = usize::from(self.command.keys.step.max(1));
        let Part { slot, keys, args_or_values_resp, .. } = &mut self.parts[self.parts_sent];
        let mut body = Vec::with_capacity(args_or_values_resp.len() + 64);
        let mut head = Reply::new(&mut body, false);
        head.array(1 + *keys * step);
        head.bulk(self.command.name.as_bytes());
        head.raw(&std::mem::take(args_or_values_resp));
        let (part, slot, write) = (self.parts_sent as u32, *slot, self.command.is_write());
        (self.turn_keys_left, self.keys_in_flight) =
            (self.turn_keys_left.saturating_sub(*keys), self.keys_in_flight + *keys);
        (self.parts_sent, self.outstanding) = (self.parts_sent + 1, self.outstanding + 1);
        SlotRequest {
            part,
            slot,
            database: self.database,
            kind: RequestKind::Command,
            write,
            body: body.into(),
        }
    }

    pub(super) fn on_answer(&mut self, part: u32, answer: &[u8]) {
        self.outstanding -= 1;
        self.keys_in_flight -= self.parts[part as usize].keys;
        if is_error(answer) {
            // An unknown outcome takes precedence over a refusal.
            if self.error.is_none()
                || ReplyErrorKind::of(answer) == Some(ReplyErrorKind::OutcomeUnknown)
            {
                let is_partial = self.writes() && self.parts.len() > 1;
                let error = if is_partial { error_of_one_slot(answer) } else { answer.to_vec() };
                self.error = Some(error);
            }
            return;
        }
        match self.merge {
            Merge::Ok => {}
            Merge::Sum => self.sum += value::integer(answer).unwrap_or(0),
            Merge::Values => self.store_values(part, answer),
        }
    }

    fn store_values(&mut self, part: u32, answer: &[u8]) {
        self.values.bytes += answer.len();
        if self.is_too_long() {
            let mut error = Vec::new();
            Reply::new(&mut error, false).too_long(self.values.bytes_max);
            self.error.get_or_insert(error);
            self.parts.iter_mut().for_each(|part| part.args_or_values_resp = Vec::new());
        } else if let Some(head) = answer.iter().position(|byte| *byte == b'\n') {
            self.parts[part as usize].args_or_values_resp = answer[head + 1..].to_vec();
        }
    }

    /// Appends the next values to the reply. Each part has its values in the order of its keys.
    fn merge_values(&mut self) {
        let Values { bytes, reply, merged_count, .. } = &mut self.values;
        if reply.is_empty() {
            reply.reserve_exact(*bytes + ARRAY_HEADER_BYTES_MAX);
            Reply::new(reply, false).array(self.keys);
        }
        let next = self.keys.min(*merged_count + self.turn_keys_left);
        for part in &self.key_parts[*merged_count..next] {
            let Part { args_or_values_resp, merged_bytes, .. } =
                &mut self.parts[usize::from(*part)];
            let value = value::skip(&args_or_values_resp[*merged_bytes..])
                .ok()
                .flatten()
                .unwrap_or_default();
            reply.extend_from_slice(&args_or_values_resp[*merged_bytes..*merged_bytes + value]);
            *merged_bytes += value;
        }
        self.turn_keys_left -= next - *merged_count;
        *merged_count = next;
        if next == self.keys {
            self.parts = Vec::new();
            self.parts_sent = 0;
        }
    }

    /// Whether parts remain to be sent. After an error a read stops, since the error is the reply;
    /// a write continues in every slot where it can.
    fn has_unsent_parts(&self) -> bool {
        self.parts_sent < self.parts.len() && (self.error.is_none() || self.command.is_write())
    }

    fn is_answered(&self) -> bool {
        self.args.is_none() && !self.has_unsent_parts() && self.outstanding == 0
    }

    pub(super) fn is_done(&self) -> bool {
        let merged = self.merge != Merge::Values || self.values.merged_count == self.keys;
        self.is_answered() && (merged || self.error.is_some())
    }

    pub(super) fn take_reply(&mut self, resp3: bool) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, resp3);
        match (self.error.take(), self.merge) {
            (Some(error), _) => return error,
            (None, Merge::Values) => return std::mem::take(&mut self.values.reply),
            (None, Merge::Ok) => reply.ok(),
            (None, Merge::Sum) => reply.integer(self.sum),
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
        let (body, mut spans) = (task::command(&words.collect::<Vec<_>>()), Vec::<Span>::new());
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
            split.begin_turn();
            requests.extend(split.poll());
            assert!(
                split.keys_in_flight < TURN_KEYS_MAX + 100,
                "{} keys are out",
                split.keys_in_flight
            );
            turns += 1;
            if turns % 9 == 0 {
                for SlotRequest { part, .. } in std::mem::take(&mut requests) {
                    split.on_answer(part, b":1\r\n");
                }
            }
        }
        assert_eq!(split.sum as usize, split.parts.len());
    }

    #[test]
    fn an_error_of_one_slot_does_not_deny_the_writes_of_the_others() {
        let (body, mut spans) = (task::command(&[b"DEL", b"a", b"b"]), Vec::<Span>::new());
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
            let (body, mut spans) = (task::command(&words.collect::<Vec<_>>()), Vec::<Span>::new());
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
                    split.begin_turn();
                } else {
                    prop_assert!(!requests.is_empty(), "the task is stuck without a request");
                    let request = requests.swap_remove((random >> 33) as usize % requests.len());
                    split.on_answer(request.part, &echo(&request.body));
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
        task::command(&names)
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
            task::command(&[&[name.as_bytes()], &args[..]].concat())
        };
        let values = task::command(&keys().collect::<Vec<_>>());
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
