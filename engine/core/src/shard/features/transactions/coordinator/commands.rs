//! Runs one command or script of a transaction, as commands on single slots.
//!
//! As in Redis, a command that replies with an error has changed nothing. So each plan makes all
//! its checks before its first write. It checks a key with a write command that changes nothing,
//! such as `LPOP key 0`. A read would count as a hit or miss, and could send a `keymiss` event.

mod deferred;
mod scripts;
mod sets;
mod sort;
mod strings;
mod sweeps;

use std::collections::BTreeMap;

use piccolo_command::blocking::{Blocking, encode_with_keys};
use piccolo_command::combine::gathering;
use piccolo_command::cross_slot::{self, Copies, CrossSlotPlan, MultiSet};
use piccolo_command::databases::CROSS_SLOT_ERROR;
use piccolo_command::{Command, MEMBER_TOO_OLD_ERROR, Merge};
use piccolo_resp::{Args, Reply, number, value};
use piccolo_schema::database::Database;
use piccolo_schema::features::SUPPORTED;
use piccolo_schema::ids::Slot;
use piccolo_schema::lender::Lender;
use piccolo_schema::link::RequestKind;
use piccolo_store::collection::{Kind, OwnedCollection};

use super::attempt::RunOptions;
use super::attempt::{Attempt, AttemptError};
use super::values::{Lookup, MESSAGE_BYTES, NEW_KEY, Pages, Value, Values};
use super::{Coordinator, values};
use crate::shard::features::keyspace::cross_slot::pop_task;
use crate::shard::features::keyspace::gather;
use crate::shard::features::keyspace::split::Split;
use crate::shard::features::transactions::command_plan::{
    CallPlan, PagedPlan, TaskPlan, plan_call,
};
use crate::shard::features::transactions::leader::hidden_keys::EXCESS_VALUE_BYTES_MAX;
use crate::shard::protocol::failure::{Cause, Failure, Reason, ReplyResult, into_reply};
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::slot_request::{SlotRequest, encode_command, is_error};
use crate::shard::protocol::step::RunMode;
use crate::shard::protocol::{error_reply, write_reply};
use crate::shard::runtime::task::{Event, OnDisconnect, Progress, Task};
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{task, wait};
use crate::simulation::Path;

/// The most keys whose existence one step checks. It fits in a frame, however long they are.
const PROBED_KEYS_MAX: usize = 256;

/// A reply, which may be an error; or the end of the attempt.
type Outcome = Result<Vec<u8>, AttemptError>;

/// One command of an attempt.
pub(super) struct Call<'c> {
    pub(super) coordinator: &'c Coordinator,
    pub(super) attempt: &'c mut Attempt,
    pub(super) command: &'static Command,
    pub(super) args: Args<'c>,
    pub(super) database: Database,
    pub(super) options: RunOptions,
}

impl Call<'_> {
    /// Runs a command of a MULTI or a script.
    pub(super) async fn run(&mut self) -> Outcome {
        self.run_as(self.plan(false)).await
    }

    /// A command `is_alone` outside MULTI and scripts.
    pub(super) fn plan(&self, is_alone: bool) -> CallPlan {
        let Self { command, ref args, database, .. } = *self;
        with_shard(|shard| plan_call(&shard.env.context, command, args, database, is_alone))
    }

    pub(super) async fn run_as(&mut self, plan: CallPlan) -> Outcome {
        let Self { command, args, .. } = *self;
        // An old leader would call a script's new command malformed.
        if command.needs_upgrade(with_shard(|shard| shard.env.context.members.lacking(SUPPORTED))) {
            return Ok(error_reply(MEMBER_TOO_OLD_ERROR));
        }
        match plan {
            CallPlan::InSlot(slot) => {
                let words: Vec<&[u8]> = args.iter().collect();
                let request = self.request(slot, encode_command(&words));
                Ok(self.run_all(vec![request]).await?.swap_remove(0))
            }
            CallPlan::Task(TaskPlan::Sweep(sweep)) => self.sweep(sweep, 0).await,
            CallPlan::Task(TaskPlan::Split(merge)) => self.run_split(command, merge).await,
            CallPlan::Task(TaskPlan::Gather) => self.gather().await,
            CallPlan::Task(TaskPlan::KeyByKey) => self.pop_key_by_key().await,
            CallPlan::Task(TaskPlan::Refuse) => Ok(error_reply(CROSS_SLOT_ERROR)),
            CallPlan::Paged(plan) => self.combine_in_pages(plan, Lookup::Counted).await,
            CallPlan::PagedAfterGathering(plan) => {
                self.combine_in_pages(plan, Lookup::Uncounted).await
            }
            CallPlan::CrossSlot(plan) => match plan {
                CrossSlotPlan::Rename { replaces } => self.rename(replaces).await,
                CrossSlotPlan::Copy => self.copy().await,
                CrossSlotPlan::MoveElement => self.move_element().await,
                CrossSlotPlan::MoveMember => self.move_member().await,
                CrossSlotPlan::SetIfNoneExist => self.set_if_none_exist().await,
                CrossSlotPlan::SetMany => self.set_many().await,
                CrossSlotPlan::AllOrNothing => self.write_all_or_nothing().await,
                CrossSlotPlan::ReadCopies => self.read_copies().await,
                CrossSlotPlan::FirstNonEmpty => self.pop_key_by_key().await,
                CrossSlotPlan::ReadStreams => self.read_streams().await,
                CrossSlotPlan::Bitop => self.bitop().await,
                CrossSlotPlan::MergeHyperLogLogs => self.merge_hyperloglogs().await,
                CrossSlotPlan::Sort => self.gather().await,
            },
        }
    }

    /// Runs LMPOP or ZMPOP on one key after another, until a key has elements.
    async fn pop_key_by_key(&mut self) -> Outcome {
        let Self { coordinator, command, args, database, .. } = *self;
        let task = pop_task(command, coordinator.locator.clone(), database, &args);
        self.run_task(task).await.map(into_reply)
    }

    /// Gathers a command's sources in one slot, or else reads them in pages.
    async fn gather(&mut self) -> Outcome {
        let Self { coordinator, command, args, database, .. } = *self;
        let (locator, kept) = (coordinator.locator.clone(), args.owned(&Lender::default()));
        let task = Task::new(OnDisconnect::Continue, async move {
            gather::run(command, &locator, database, kept.args()).await
        });
        match self.run_task(task).await? {
            Err(Failure { cause: Cause::Refused(Reason::NeedsPages), .. }) => {
                self.combine_in_pages(PagedPlan::of(command, &args), Lookup::Uncounted).await
            }
            result => Ok(into_reply(result)),
        }
    }

    async fn combine_in_pages(&mut self, plan: PagedPlan, lookup: Lookup) -> Outcome {
        match plan {
            PagedPlan::Sets(set) => self.combine_sets(&set, lookup).await,
            PagedPlan::Sort => self.sort(lookup).await,
            PagedPlan::Selection => self.store_large_selection(lookup).await,
        }
    }

    /// Runs ZRANGESTORE or a geo search whose result is too large for one message.
    async fn store_large_selection(&mut self, lookup: Lookup) -> Outcome {
        Path::LargeSelection.count();
        let Self { command, args, .. } = *self;
        let destination = gathering::destination(command, &args);
        let sources = command.keys(&args).filter(|index| Some(*index) != destination);
        let keys: Vec<_> = sources.map(|index| args.get(index)).collect();
        let sources = self.values().open(&keys, 0, lookup).await?;
        // A geo search may start from a member, so only the real source shows its errors.
        let is_search = command.name.starts_with("geo") && sources[0].holds(Kind::SortedSet);
        if let Some(error) = self.find_error(&sources).filter(|_| !is_search) {
            return Ok(error);
        }
        let (Some(destination), [source]) = (destination.map(|at| args.get(at)), &sources[..])
        else {
            return Err(AttemptError::Lost);
        };
        let result = if is_search {
            let mut copies = self.empty_copies();
            copies.insert_collection(&source.key, self.values().load(Pages::of(source)).await?);
            let reply = self.run_on_copies(&mut copies);
            if is_error(&reply) {
                return Ok(reply);
            }
            copies.take_collection(destination).unwrap_or(OwnedCollection::new(Kind::SortedSet))
        } else {
            let range = encode_command(&args.iter().collect::<Vec<_>>());
            self.values().load(Pages::of_range(source, range)).await?
        };
        self.values().store_result(command, destination, &result).await?;
        Ok(count_reply(result.read().len()))
    }

    /// Runs a task whose requests become steps of the attempt.
    async fn run_task(&mut self, mut task: Task) -> Result<ReplyResult, AttemptError> {
        let mut events = Vec::new();
        loop {
            let Progress { requests, reply, .. } =
                task.resume(events, task::now(), self.options.format.resp3);
            if let Some(result) = reply {
                return Ok(result);
            }
            events = if requests.is_empty() {
                wait::for_next_turn().await;
                vec![Event::Turn]
            } else {
                let parts: Vec<u32> = requests.iter().map(|request| request.task_part_id).collect();
                let replies = self.attempt.run(requests, self.options).await?;
                let event = |(part, reply)| Event::Answer(part, Cause::Command.result(reply));
                parts.into_iter().zip(replies).map(event).collect()
            };
        }
    }

    /// Runs `command` with the arguments of this call.
    async fn run_split(&mut self, command: &'static Command, merge: Merge) -> Outcome {
        let (lender, bytes_max) = (Lender::default(), self.coordinator.reply_bytes_max);
        let locator = self.coordinator.locator.clone();
        let split =
            Split::new(command, merge, locator, self.database, &self.args, &lender, bytes_max);
        self.run_task(split.into_task()).await.map(into_reply)
    }

    /// Runs RENAME across slots; without `replaces`, RENAMENX.
    async fn rename(&mut self, replaces: bool) -> Outcome {
        let (from, to) = (self.args.get(1), self.args.get(2));
        let is_taken = !replaces && self.exists(to).await?;
        let bytes_max = if is_taken { 0 } else { MESSAGE_BYTES.get() };
        let source = self.values().open_one(from, bytes_max, Lookup::Uncounted).await?;
        if !source.exists() {
            return Ok(self.run_on_copies(&mut self.empty_copies()));
        }
        if is_taken {
            return Ok(b":0\r\n".into());
        }
        let removal = Internal::MoveValue { key: from, dump: b"", event: b"rename_from" };
        let mut writes = vec![self.to_slot_of(from, &removal)];
        if source.is_complete() {
            let (dump, event) = (&source.part.record, b"rename_to");
            writes.push(self.to_slot_of(to, &Internal::MoveValue { key: to, dump, event }));
        } else {
            let mut values = self.values();
            // As in Redis, RENAME needs no free memory, unless it could overfill another node.
            values.needs_memory = source.part.bytes > EXCESS_VALUE_BYTES_MAX;
            values.copy(&source, to).await?;
            values.notify(to, &[NEW_KEY, (b'g', "rename_to")]).await?;
        }
        self.write_all(writes).await?;
        Ok(if replaces { b"+OK\r\n".into() } else { b":1\r\n".into() })
    }

    /// Runs COPY across slots: fetches the source's value and stores it at the destination.
    async fn copy(&mut self) -> Outcome {
        let (from, to) = (self.args.get(1), self.args.get(2));
        let options =
            cross_slot::parse_copy_options(&self.coordinator.locator, &self.args, self.database);
        let (database, replaces) = match options {
            Ok(options) => options,
            Err(text) => return Ok(error_reply(text)),
        };
        let source_database = std::mem::replace(&mut self.database, database);
        let is_taken = !replaces && self.exists(to).await?;
        self.database = source_database;
        let bytes_max = if is_taken { 0 } else { MESSAGE_BYTES.get() };
        let source = self.values().open_one(from, bytes_max, Lookup::Counted).await?;
        if !source.exists() {
            self.values().notify(from, &[(b'm', "keymiss")]).await?;
        }
        if is_taken || !source.exists() {
            return Ok(b":0\r\n".into());
        }
        if source.is_complete() {
            self.database = database;
            self.put(to, &source.part.record, b"copy_to").await?;
        } else {
            let mut values = self.values();
            values.destination_database = database;
            values.copy(&source, to).await?;
            values.notify(to, &[NEW_KEY, (b'g', "copy_to")]).await?;
        }
        Ok(b":1\r\n".into())
    }

    /// How many of the command's keys exist.
    async fn count_existing_keys(&mut self) -> Result<usize, AttemptError> {
        let keys = self.command.keys(&self.args).map(|index| self.args.get(index));
        self.count_existing(keys.collect()).await
    }

    async fn exists(&mut self, key: &[u8]) -> Result<bool, AttemptError> {
        Ok(self.count_existing(vec![key]).await? > 0)
    }

    /// A repeated key counts again. `RENAMENX key key` replies 0 exactly if the key exists.
    async fn count_existing(&mut self, keys: Vec<&[u8]>) -> Result<usize, AttemptError> {
        let request = |keys: &[&[u8]]| {
            let body = keys.iter().flat_map(|key| encode_command(&[b"RENAMENX", key, key]));
            SlotRequest {
                kind: RequestKind::Unit,
                ..self.request(self.slot_of(keys[0]), body.collect())
            }
        };
        let by_slot =
            values::group_by_slot(&self.coordinator.locator, self.database, keys.into_iter());
        let requests =
            by_slot.iter().flat_map(|slots| slots.chunks(PROBED_KEYS_MAX)).map(request).collect();
        let count = |reply: Vec<u8>| {
            let count =
                value::array_items(&reply).map(|items| items.filter_map(value::integer).count());
            count.ok_or_else(|| Failure::of_command(reply).into())
        };
        self.run_all(requests).await?.into_iter().map(count).sum()
    }

    /// Runs LMOVE or RPOPLPUSH between lists in different slots.
    async fn move_element(&mut self) -> Outcome {
        let (args, reply_if_empty) = (self.args, self.run_on_copies(&mut self.empty_copies()));
        if is_error(&reply_if_empty) {
            return Ok(reply_if_empty);
        }
        let is_left = |index| args.get(index).eq_ignore_ascii_case(b"left");
        let (from_left, to_left) =
            if args.len() < 5 { (false, true) } else { (is_left(3), is_left(4)) };
        let pop = if from_left { b"LPOP" } else { b"RPOP" };
        let (from, to, push) =
            (args.get(1), args.get(2), if to_left { b"LPUSH" } else { b"RPUSH" });
        let type_check = self.run_command(&[b"LPOP", to, b"0"]).await?;
        if is_error(&type_check) {
            return Ok(if self.exists(from).await? { type_check } else { reply_if_empty });
        }
        let popped = self.run_command(&[pop, from]).await?;
        let Some(element) = value::bulk(&popped) else {
            return Ok(if is_error(&popped) { popped } else { reply_if_empty });
        };
        self.write_all(vec![self.command(&[push, to, element])]).await?;
        Ok(popped)
    }

    /// Runs SMOVE between sets in different slots.
    async fn move_member(&mut self) -> Outcome {
        let [from, to, member] = [1, 2, 3].map(|index| self.args.get(index));
        let type_check = self.run_command(&[b"SPOP", to, b"0"]).await?;
        if is_error(&type_check) {
            return Ok(if self.exists(from).await? { type_check } else { count_reply(0) });
        }
        let removed = self.run_command(&[b"SREM", from, member]).await?;
        if removed == b":1\r\n" {
            self.write_all(vec![self.command(&[b"SADD", to, member])]).await?;
        }
        Ok(removed)
    }

    /// Runs MSETEX across slots.
    async fn set_many(&mut self) -> Outcome {
        let args = self.args;
        let set = match MultiSet::parse_across_slots(&args, self.attempt.time()) {
            Ok(set) => set,
            Err(text) => return Ok(error_reply(&text)),
        };
        if let Some(required) = set.existing_keys_required
            && self.count_existing_keys().await? != required
        {
            return Ok(b":0\r\n".into());
        }
        let by_slot = self.arguments_by_slot(&args);
        let expiry = set.expiry_option();
        let expiry: Vec<&[u8]> = expiry.iter().map(String::as_bytes).collect();
        let request = |(slot, pairs): (Slot, Vec<&[u8]>)| {
            let count = (pairs.len() / 2).to_string();
            let words = [&[b"MSETEX", count.as_bytes()], &pairs[..], &expiry].concat();
            self.request(slot, encode_command(&words))
        };
        self.write_all(by_slot.into_iter().map(request).collect()).await?;
        Ok(b":1\r\n".into())
    }

    /// Runs JSON.MSET across slots. A dry run locks the keys, and finds any error.
    async fn write_all_or_nothing(&mut self) -> Outcome {
        Path::JsonMultiSet.count();
        let args = self.args;
        let by_slot = self.arguments_by_slot(&args);
        let requests = |call: &Self| {
            let request = |(slot, words): (&Slot, &Vec<&[u8]>)| {
                call.request(*slot, encode_command(&[&[args.get(0)], &words[..]].concat()))
            };
            by_slot.iter().map(request).collect::<Vec<_>>()
        };
        let answers = self.attempt.run(requests(self), self.options_for(RunMode::DryRun)).await?;
        let mut errors: BTreeMap<Slot, Vec<u8>> =
            by_slot.keys().copied().zip(answers).filter(|(_, answer)| is_error(answer)).collect();
        let first_error =
            self.command.keys(&args).find_map(|at| errors.remove(&self.slot_of(args.get(at))));
        if let Some(error) = first_error {
            return Ok(error);
        }
        self.write_all(requests(self)).await?;
        Ok(b"+OK\r\n".into())
    }

    /// The keys of each slot, each followed by its own arguments.
    fn arguments_by_slot<'a>(&self, args: &Args<'a>) -> BTreeMap<Slot, Vec<&'a [u8]>> {
        let step = usize::from(self.command.keys.step);
        let mut by_slot = BTreeMap::<Slot, Vec<&[u8]>>::new();
        for at in self.command.keys(args) {
            let words = by_slot.entry(self.slot_of(args.get(at))).or_default();
            words.extend((at..at + step).map(|index| args.get(index)));
        }
        by_slot
    }

    /// Runs MSETNX across slots: sets all keys, unless one of them exists.
    async fn set_if_none_exist(&mut self) -> Outcome {
        if self.count_existing_keys().await? > 0 {
            return Ok(b":0\r\n".into());
        }
        let mset = piccolo_command::find(b"mset").expect("MSET is a command");
        self.run_split(mset, Merge::Ok).await?;
        Ok(b":1\r\n".into())
    }

    /// Runs XREAD or XREADGROUP in each slot without blocking, and merges the replies.
    async fn read_streams(&mut self) -> Outcome {
        let Self { command, args, options, .. } = *self;
        let Some(Blocking { keys, .. }) = Blocking::parse(command, &args) else {
            return Ok(self.run_on_copies(&mut self.empty_copies()));
        };
        let mut by_slot = BTreeMap::<Slot, Vec<usize>>::new();
        keys.clone().for_each(|at| by_slot.entry(self.slot_of(args.get(at))).or_default().push(at));
        let requests = |call: &Self| {
            let request = |(slot, own): (&Slot, &Vec<usize>)| {
                let body = encode_with_keys(command, &args, keys.clone(), own);
                call.request(*slot, body)
            };
            by_slot.iter().map(request).collect::<Vec<_>>()
        };
        let mode = if command.is_write() { RunMode::DryRun } else { RunMode::Keep };
        let mut answers = self.attempt.run(requests(self), self.options_for(mode)).await?;
        let errors = by_slot.values().zip(&answers).filter(|(_, answer)| is_error(answer));
        if let Some((_, error)) = errors.min_by_key(|(keys, _)| keys[0]) {
            return Ok(error.clone());
        }
        if mode == RunMode::DryRun {
            answers = self.run_all(requests(self)).await?;
        }
        let names: Vec<&[u8]> = keys.map(|index| args.get(index)).collect();
        merge_streams(&answers, &names, options.format.resp3).ok_or(AttemptError::Lost)
    }

    /// An empty scratch keyspace, for local copies of keys from several slots.
    fn empty_copies(&self) -> Copies {
        Copies::with_settings(self.coordinator.hasher, &self.coordinator.command_settings)
    }

    /// Runs this command locally on copied keys, and returns its reply. No slot is changed.
    fn run_on_copies(&self, copies: &mut Copies) -> Vec<u8> {
        let mut bytes = Vec::new();
        copies.run(self.command, &self.args, &mut self.options.format.writer(&mut bytes));
        bytes
    }

    /// The command's error for its arguments, or for the types of these values.
    fn find_error(&self, values: &[Value]) -> Option<Vec<u8>> {
        let mut copies = self.empty_copies();
        for value in values {
            copies.insert(&value.key, &value.placeholder());
        }
        Some(self.run_on_copies(&mut copies)).filter(|reply| is_error(reply))
    }

    fn options_for(&self, mode: RunMode) -> RunOptions {
        RunOptions { mode, ..self.options }
    }

    fn values(&mut self) -> Values<'_> {
        Values::new(self.coordinator, self.attempt, self.database, self.options)
    }

    /// Runs a command whose first argument is its only key.
    async fn run_command(&mut self, words: &[&[u8]]) -> Outcome {
        Ok(self.run_all(vec![self.command(words)]).await?.swap_remove(0))
    }

    /// Runs requests under the attempt's locks, keeps their writes, and returns their replies.
    async fn run_all(
        &mut self,
        requests: Vec<SlotRequest<'_>>,
    ) -> Result<Vec<Vec<u8>>, AttemptError> {
        self.attempt.run(requests, self.options).await
    }

    async fn write_all(&mut self, requests: Vec<SlotRequest<'_>>) -> Result<(), AttemptError> {
        self.attempt.write_all(requests, self.options).await
    }

    /// The request for a command, in the slot of its first argument.
    fn command(&self, words: &[&[u8]]) -> SlotRequest<'static> {
        self.request(self.slot_of(words[1]), encode_command(words))
    }

    async fn put(&mut self, key: &[u8], dump: &[u8], event: &[u8]) -> Result<(), AttemptError> {
        self.write_all(vec![self.to_slot_of(key, &Internal::PutValue { key, dump, event })]).await
    }

    fn slot_of(&self, key: &[u8]) -> Slot {
        self.coordinator.locator.slot(self.database, key)
    }

    fn to_slot_of(&self, key: &[u8], request: &Internal<'_>) -> SlotRequest<'static> {
        request.to(self.slot_of(key), self.database)
    }

    fn request(&self, slot: Slot, body: Vec<u8>) -> SlotRequest<'static> {
        SlotRequest::command(slot, self.database, false, body.into())
    }
}

fn count_reply(count: usize) -> Vec<u8> {
    write_reply(false, |reply| reply.count(count))
}

/// Merges the replies of XREAD from several slots, with the streams in the order of `names`.
/// Returns `None` for a reply of another shape, which a guess can be.
fn merge_streams(answers: &[Vec<u8>], names: &[&[u8]], resp3: bool) -> Option<Vec<u8>> {
    let mut streams = Vec::new();
    for answer in answers {
        let header = answer.iter().position(|byte| *byte == b'\n')? + 1;
        let (count, mut rest) = (answer[1..header].trim_ascii_end(), &answer[header..]);
        for _ in 0..number::parse_u64(count).unwrap_or(0) {
            // A stream is its name and its entries, in RESP2 inside an array of their own.
            let start = if resp3 { 0 } else { b"*2\r\n".len() };
            let end_of = |at: usize| Some(at + value::skip(rest.get(at..)?).ok()??);
            let name_end = end_of(start)?;
            let name = value::bulk(&rest[start..name_end]);
            let stream;
            (stream, rest) = rest.split_at(end_of(name_end)?);
            streams.push((names.iter().position(|known| Some(*known) == name), stream));
        }
    }
    streams.sort_by_key(|(position, _)| *position);
    Some(write_reply(resp3, |reply: &mut Reply<'_>| {
        match streams.len() {
            0 => reply.null_array(),
            count if resp3 => reply.map(count),
            count => reply.array(count),
        }
        for (_, stream) in &streams {
            reply.raw(stream);
        }
    }))
}
