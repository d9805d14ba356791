//! Starts a command such as MGET or DEL whose keys are in several slots.
//!
//! Each slot that allows the fast path executes its part at once, on the arguments in the inbox.
//! Only if other slots remain does the command become a [`Split`] task.

use std::ops::Range;

use piccolo_command::Merge;
use piccolo_resp::{Reply, Span, value};
use piccolo_schema::ids::Slot;
use piccolo_store::LONG_VALUE_BYTES_MIN;

use super::Split;
use crate::shard::clients::Clients;
use crate::shard::clients::batch::KeyLocation;
use crate::shard::clients::dispatch::Invocation;
use crate::shard::clients::parse::locate_key;
use crate::shard::clients::session::Session;
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::replicas::fast_path::FastPathCommand;
use crate::shard::runtime::task_runner::begin_task;
use crate::shard::slots::Slots;
use crate::shard::slots::siblings::Siblings;

/// A longer command is left to the task: grouping its keys by slot takes quadratic time here.
const ARGUMENTS_MAX: usize = 512;

/// After answers of this size the task takes over, since it enforces the limits on replies.
const ANSWER_BYTES_MAX: usize = 256 << 10;

/// The parts of one command, one for each slot. Reused between commands to avoid allocations.
#[derive(Debug, Default)]
pub(crate) struct FastPathParts {
    /// In the order of their first keys.
    parts: Vec<Part>,
    /// The slot of each part, apart from it for a fast search.
    part_slots: Vec<Slot>,
    part_index_by_key: Vec<u16>,
    /// The arguments of the part that is being executed.
    spans: Vec<Span>,
    /// The answers of the executed parts, back to back.
    answers: Vec<u8>,
}

#[derive(Debug)]
struct Part {
    location: KeyLocation,
    /// The positions of its first and last key among the command's keys.
    first_key: u16,
    last_key: u16,
    /// A range of the shared buffer; empty unless the part was executed.
    answer: Range<usize>,
}

impl Clients {
    /// Answers the command or starts its task. Returns false if it must wait for earlier commands.
    #[inline(never)]
    pub(crate) fn run_split_command(
        &mut self,
        (slots, env, siblings): (&mut Slots, &mut ShardEnv, &mut dyn Siblings),
        call: &Invocation<'_>,
        merge: Merge,
    ) -> bool {
        let Invocation { connection_id, command, ref args, resp_bytes, .. } = *call;
        let Self { connections, fast_path_parts: parts, .. } = self;
        let bytes_max = connections.budget.bytes_max();
        let Some(session) = connections.session(connection_id) else { return true };
        let database = session.database;
        // With eviction, only the slow path can decide whether a long value fits.
        let is_short = args.len() <= ARGUMENTS_MAX && resp_bytes.len() < LONG_VALUE_BYTES_MIN;
        if is_short && session.allows_fast_path() {
            parts.group_keys(slots, &env.context, call);
            parts.prefetch(slots, &env.context, siblings);
            parts.execute((slots, env, siblings), call, session);
            let is_too_long = merge == Merge::Values && parts.answers.len() > bytes_max;
            if is_too_long || parts.have_all_succeeded() && parts.answers.len() <= ANSWER_BYTES_MAX
            {
                connections.send_reply(connection_id, |reply| {
                    if is_too_long {
                        reply.too_long(bytes_max);
                    } else {
                        parts.write_reply(merge, reply);
                    }
                });
                parts.clear();
                return true;
            }
            connections.add_partial_result_bytes(connection_id, parts.answers.len());
        }
        let (buffers, locator) = (&env.shared_command_buffers, env.context.locator.clone());
        let is_begun = begin_task(connections, &mut env.context, connection_id, || {
            let split = Split::new(command, merge, locator, database, args, buffers, bytes_max);
            split.with_answers(parts.executed()).into_task()
        });
        debug_assert!(is_begun || parts.answers.is_empty(), "a part would be executed twice");
        parts.clear();
        is_begun
    }
}

impl FastPathParts {
    fn group_keys(&mut self, slots: &Slots, context: &Context, call: &Invocation<'_>) {
        for (position, index) in (0..).zip(call.command.keys(&call.args)) {
            let key = call.args.get(index);
            let slot = context.locator.spread_slot(key);
            let found = self.part_slots.iter().position(|other| *other == slot);
            self.part_index_by_key.push(found.unwrap_or(self.parts.len()) as u16);
            if let Some(part_index) = found {
                self.parts[part_index].last_key = position;
            } else {
                let location = locate_key(slots, context, slot, key);
                let (first_key, last_key) = (position, position);
                self.parts.push(Part { location, first_key, last_key, answer: 0..0 });
                self.part_slots.push(slot);
            }
        }
    }

    fn prefetch(&self, slots: &mut Slots, context: &Context, siblings: &mut dyn Siblings) {
        let locations = self.parts.iter().map(|part| part.location);
        slots.prefetch(locations.clone().filter_map(|it| Some((it.slot_index? as usize, it.hash))));
        if context.settings.has_local_reads() {
            slots.prefetch_followed(context, locations.clone().filter_map(KeyLocation::unless_led));
        }
        if context.shards > 1 {
            slots.prefetch_at_siblings(context, &locations.map(|it| (it.slot, it.hash)), siblings);
        }
    }

    /// Executes the parts that can take the fast path. The keys of one slot are one command, and so
    /// one atomic change.
    fn execute(
        &mut self,
        (slots, env, siblings): (&mut Slots, &mut ShardEnv, &mut dyn Siblings),
        &Invocation { command, ref args, .. }: &Invocation<'_>,
        session @ &Session { database, resp3, .. }: &Session,
    ) {
        let ShardEnv { context, shared_command_buffers, .. } = env;
        let (first, step) = (usize::from(command.keys.first), usize::from(command.keys.step));
        for (part_index, part) in (0..).zip(&mut self.parts) {
            let start = self.answers.len();
            if start > ANSWER_BYTES_MAX {
                break;
            }
            self.spans.clear();
            self.spans.push(args.span(0));
            for position in usize::from(part.first_key)..=usize::from(part.last_key) {
                if self.part_index_by_key[position] == part_index {
                    let key_index = first + position * step;
                    self.spans.extend((key_index..key_index + step).map(|at| args.span(at)));
                }
            }
            self.spans.extend(command.keys.trailing_arguments(args).map(|at| args.span(at)));
            let KeyLocation { slot, slot_index, hash } = part.location;
            let args = args.with_spans(&self.spans).with_hash(1, hash);
            let call = FastPathCommand { command, args, slot, database, shared_command_buffers };
            let reply = &mut Reply::new(&mut self.answers, resp3);
            if !slots.run_here_or_at_sibling(context, siblings, slot_index, &call, reply)
                && context.settings.has_local_reads()
                && session.allows_follower_reads()
            {
                slots.read_at_follower(context, siblings, &call, reply);
            }
            part.answer = start..self.answers.len();
            // The error is the reply, and each further part could take as long to fail.
            if self.answers.get(start) == Some(&b'-') && !command.is_write() {
                break;
            }
        }
    }

    fn have_all_succeeded(&self) -> bool {
        self.parts.iter().all(|it| !it.answer.is_empty() && self.answers[it.answer.start] != b'-')
    }

    /// The slot and the answer of each executed part.
    fn executed(&self) -> impl Iterator<Item = (Slot, &[u8])> {
        let executed = self.parts.iter().filter(|part| !part.answer.is_empty());
        executed.map(|part| (part.location.slot, &self.answers[part.answer.clone()]))
    }

    fn write_reply(&mut self, merge: Merge, reply: &mut Reply<'_>) {
        match merge {
            Merge::Ok => reply.ok(),
            Merge::Sum => {
                reply.integer(self.executed().filter_map(|it| value::integer(it.1)).sum());
            }
            Merge::Values => {
                reply.array(self.part_index_by_key.len());
                for (position, part_index) in (0..).zip(&self.part_index_by_key) {
                    let part = &mut self.parts[usize::from(*part_index)];
                    reply.raw(part.take_value(&self.answers, position));
                }
            }
        }
    }

    fn clear(&mut self) {
        self.parts.clear();
        self.part_slots.clear();
        self.part_index_by_key.clear();
        self.answers.clear();
        self.answers.shrink_to(ANSWER_BYTES_MAX);
    }
}

impl Part {
    /// Removes the value of the key at `position` from the front of the answer, an array.
    fn take_value<'a>(&mut self, answers: &'a [u8], position: u16) -> &'a [u8] {
        if position == self.first_key {
            let header = answers[self.answer.clone()].iter().take_while(|byte| **byte != b'\n');
            self.answer.start += header.count() + 1;
        }
        let values = &answers[self.answer.clone()];
        if position == self.last_key {
            return values;
        }
        let bytes = value::skip(values).ok().flatten().unwrap_or_default();
        self.answer.start += bytes;
        &values[..bytes]
    }
}
