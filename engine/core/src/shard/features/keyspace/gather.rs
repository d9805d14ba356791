//! A command that combines collections from several slots, such as SUNIONSTORE. Its sources are
//! fetched and sent with the command to one slot, its *home*. [`gathering`] has the slots' side.
//!
//! Each slot is read once, atomically, and one change replaces the destination. If the destination
//! is also a source, its slot is the home, so concurrent writes to it are not lost. Otherwise the
//! home is the slot with the largest sources, unless the sources of all other slots are small.
//! Of a further large source, the home may get only the members that a small source has too.
//!
//! That needs no locks. A command that would transfer too much is left to a coordinator.
//! Its hits and misses are counted here even then, since the coordinator may be on another node.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_command::Command;
use piccolo_command::combine::gathering;
use piccolo_command::combine::packed::TransferSize;
use piccolo_command::cross_slot::{Operator, SetCommand};
use piccolo_resp::{Args, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::locator::Locator;
use piccolo_store::collection::{Kind, PackedElements};

use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::failure::{Cause, Failure, Reason, ReplyResult};
use crate::shard::protocol::fields::{Encoded, Sources};
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::slot_request::encode_command;
use crate::shard::protocol::write_reply;
use crate::shard::runtime::call;
use crate::simulation::{Path, Threshold};

/// Maximum slots queried at once. Each may send up to the whole remaining size budget.
const SLOTS_IN_FLIGHT_MAX: usize = 4;

/// Sources up to this size are fetched right away, without comparing the sizes of the slots.
const SMALL_SOURCES_SIZE_MAX: Threshold<TransferSize> = Threshold {
    normal: TransferSize { elements: 512, bytes: 32 << 10 },
    low: TransferSize { elements: 4, bytes: 32 << 10 },
};

/// A command that transfers more is left to a coordinator.
const GATHERED_SIZE_MAX: Threshold<TransferSize> =
    Threshold { normal: TransferSize::MAX, low: TransferSize { elements: 20, bytes: 256 } };

/// A source is probed instead of fetched if it is this many times as large as the result can be.
const PROBED_SIZE_FACTOR: i64 = 4;

/// The most keys in one TOUCH, which keeps the request small.
const TOUCHED_KEYS_MAX: usize = 64;

/// Runs the command. Fails with [`Reason::NeedsPages`] if it would transfer more than the limit, or
/// much more than its result needs. Each source has then been counted as a hit or miss.
pub(crate) async fn run(
    command: &Command,
    locator: &Locator,
    database: Database,
    args: Args<'_>,
) -> ReplyResult {
    // The command itself counts towards the size limit of the request.
    let own = TransferSize { elements: args.len(), bytes: args.iter().map(<[u8]>::len).sum() };
    let budget = GATHERED_SIZE_MAX.get().checked_sub(own);
    let mut gather = Gather::new(command, locator, database, args, budget.unwrap_or(own));
    let result =
        if budget.is_some() { gather.run().await } else { Err(GatherError::NeedsCoordinator) };
    match result {
        Ok(reply) => Ok(reply),
        Err(GatherError::NeedsCoordinator) => {
            Path::GatheringNeedsCoordinator.count();
            gather.look_up_unread_sources().await?;
            Err(Failure { cause: Cause::Refused(Reason::NeedsPages), ..too_large() })
        }
        Err(GatherError::Failed(failure)) => Err(failure),
    }
}

/// Why gathering has no reply.
enum GatherError {
    NeedsCoordinator,
    Failed(Failure),
}

impl From<Failure> for GatherError {
    fn from(failure: Failure) -> Self {
        if failure.is_transfer_too_large() { Self::NeedsCoordinator } else { Self::Failed(failure) }
    }
}

/// A command that gathers its sources.
#[derive(Debug)]
struct Gather<'a> {
    command: &'a Command,
    args: Args<'a>,
    database: Database,
    /// The destination key's slot and argument index.
    destination: Option<(Slot, usize)>,
    is_destination_a_source: bool,
    /// Each slot with the argument indices of its source keys. Indexed by part number.
    source_arg_indices_by_slot: Vec<(Slot, Vec<usize>)>,
    /// The part number of the home, the slot that executes the command.
    executing_part: usize,
    /// How much more may be fetched before the command needs a coordinator.
    transfer_budget: TransferSize,
    /// The fetched keys and their serialized collections, as arguments in RESP.
    sources_resp: Vec<u8>,
    /// The number of arguments in `sources_resp`.
    source_arg_count: usize,
    /// How often the command names each source. Redis counts a lookup for each time.
    occurrences: BTreeMap<&'a [u8], usize>,
    /// The parts whose slots have counted their sources as hits or misses.
    looked_up_parts: BTreeSet<usize>,
}

/// Which sources a slot is asked for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Wanted {
    /// Only small ones. Otherwise the slot answers with their size.
    Small,
    Any,
}

impl<'a> Gather<'a> {
    fn new(
        command: &'a Command,
        locator: &Locator,
        database: Database,
        args: Args<'a>,
        transfer_budget: TransferSize,
    ) -> Self {
        let written = gathering::destination(command, &args);
        let (mut occurrences, mut slots) = (BTreeMap::new(), BTreeMap::<_, Vec<_>>::new());
        for index in command.keys(&args).filter(|index| Some(*index) != written) {
            let count = occurrences.entry(args.get(index)).or_insert(0);
            *count += 1;
            if *count == 1 {
                slots.entry(locator.slot(database, args.get(index))).or_default().push(index);
            }
        }
        let destination = written.map(|index| (locator.slot(database, args.get(index)), index));
        let home = destination.and_then(|(own, _)| slots.keys().position(|slot| *slot == own));
        Self {
            command,
            args,
            database,
            destination,
            is_destination_a_source: written
                .is_some_and(|index| occurrences.contains_key(args.get(index))),
            source_arg_indices_by_slot: slots.into_iter().collect(),
            executing_part: home.unwrap_or(0),
            transfer_budget,
            sources_resp: Vec::new(),
            source_arg_count: 0,
            occurrences,
            looked_up_parts: BTreeSet::new(),
        }
    }

    /// Chooses the home, fetches the other sources, executes the command, and stores its result.
    async fn run(&mut self) -> Result<Vec<u8>, GatherError> {
        let parts = 0..self.source_arg_indices_by_slot.len();
        let others = parts.filter(|part| *part != self.executing_part).collect();
        let large = self.fetch(others, Wanted::Small).await?;
        if let Some((_, part)) = large.last().filter(|_| !self.is_destination_a_source) {
            self.executing_part = *part;
        }
        let others = large.iter().filter(|(_, part)| *part != self.executing_part);
        let parts: Vec<_> = others.clone().map(|(_, part)| *part).collect();
        if let Some((size, _)) = others.clone().next_back()
            && let Some(set) = &SetCommand::parse(self.command, &self.args)
            && self
                .needed_size(set, &large)
                .is_some_and(|needed| needed < size / PROBED_SIZE_FACTOR)
        {
            self.probe(set, &parts).await?;
            Path::ProbedSources.count();
        } else {
            self.fetch(parts, Wanted::Any).await?;
        }
        self.looked_up_parts.insert(self.executing_part);
        let answer = call::slot(self.execution_request()).await?;
        let Some(((slot, index), result)) = self.destination.zip(value::bulk(&answer)) else {
            return Ok(answer);
        };
        let request = Internal::PutResult { key: self.args.get(index), parcel: result }
            .to(slot, self.database);
        drop(answer);
        Ok(call::slot(request).await?)
    }

    /// Counts a hit or miss for the sources of which no slot has sent more than the size.
    async fn look_up_unread_sources(&self) -> Result<(), Failure> {
        let mut requests = Vec::new();
        for (part, (slot, _)) in self.source_arg_indices_by_slot.iter().enumerate() {
            if !self.looked_up_parts.contains(&part) {
                requests.extend(self.keys_of(part).chunks(TOUCHED_KEYS_MAX).map(|keys| {
                    let body = encode_command(&[&[&b"TOUCH"[..]], keys].concat());
                    SlotRequest::command(*slot, self.database, false, body.into())
                }));
            }
        }
        call::slots(requests).await.into_iter().try_for_each(|answer| answer.map(drop))
    }

    /// The keys of a part, each as often as the command names it.
    fn keys_of(&self, part: usize) -> Vec<&'a [u8]> {
        let keys = self.source_arg_indices_by_slot[part].1.iter().map(|at| self.args.get(*at));
        keys.flat_map(|key| std::iter::repeat_n(key, self.occurrences[key])).collect()
    }

    /// The size of the source that bounds the result, if one does. That is 0 for a small source,
    /// and for one whose size is only known together with others of its slot.
    fn needed_size(&self, set: &SetCommand, large: &BTreeSet<(i64, usize)>) -> Option<i64> {
        let sizes: BTreeMap<_, _> = large.iter().map(|&(size, part)| (part, size)).collect();
        let parts = self.source_arg_indices_by_slot.iter().enumerate();
        let bounding = parts.filter(|(_, (_, keys))| match set.operator {
            Operator::Difference => keys[0] == set.sources.start,
            operator => operator == Operator::Intersection,
        });
        let known = bounding.map(|(part, (_, keys))| sizes.get(&part).filter(|_| keys.len() == 1));
        let elements = set.count_max.unwrap_or(usize::MAX).min(TransferSize::MAX.elements);
        let counted_size = TransferSize { elements, bytes: 0 }.normalized_size() as i64;
        Some(known.min()?.copied().unwrap_or(0).min(counted_size))
    }

    /// Fetches of each of these parts only the members that a small source allows in the result.
    /// A coordinator can probe in more cases, but its locks make concurrent reads wait.
    async fn probe(&mut self, set: &SetCommand, parts: &[usize]) -> Result<(), GatherError> {
        // Scores are added in the order of the sources' lengths, which the home would not know.
        let adds_scores = set.kind == Kind::SortedSet
            && set.operator == Operator::Intersection
            && set.count_max.is_none();
        let has_one_key = |part: &usize| self.source_arg_indices_by_slot[*part].1.len() == 1;
        let (small_key, items) = self
            .bounding_source(set)
            .filter(|_| !adds_scores && parts.iter().all(has_one_key))
            .ok_or(GatherError::NeedsCoordinator)?;
        for parts in parts.chunks(SLOTS_IN_FLIGHT_MAX) {
            let request = |part: &usize| {
                let (slot, keys) = (self.source_arg_indices_by_slot[*part].0, self.keys_of(*part));
                let key_count = (1 + keys.len()).to_string();
                // The slot returns the result, and does not write the destination.
                let intersect: &[&[u8]] = match set.kind {
                    Kind::Set => &[b"SINTERSTORE", b"", &small_key],
                    _ => &[b"ZINTERSTORE", b"", key_count.as_bytes(), &small_key],
                };
                let sources = Sources(Encoded { count: 2, items: &items });
                let command = intersect.iter().chain(&keys).copied().collect();
                Internal::ReadWithSources { sources, command }.to(slot, self.database)
            };
            let answers = call::slots(parts.iter().map(request).collect()).await;
            self.looked_up_parts.extend(parts);
            for (part, answer) in parts.iter().zip(answers) {
                let key = self.keys_of(*part)[0];
                let answer = answer?;
                let (_, packed) = gathering::split_result(value::bulk(&answer).unwrap_or_default());
                let (_kind, elements) =
                    packed.split_first().ok_or(GatherError::NeedsCoordinator)?;
                self.add_sources(&write_reply(false, |reply| {
                    reply.array(3);
                    reply.count(PackedElements(elements).count());
                    reply.bulk(key);
                    reply.bulk(packed);
                }))?;
            }
        }
        Ok(())
    }

    /// The smallest fetched source that has all members of the result: its key, and its two
    /// arguments in RESP.
    fn bounding_source(&self, set: &SetCommand) -> Option<(Vec<u8>, Vec<u8>)> {
        let header = write_reply(false, |reply| reply.array(self.source_arg_count));
        let array = [&header[..], &self.sources_resp].concat();
        let (mut words, first) = (value::array_items(&array)?, self.args.get(set.sources.start));
        let (key, packed) = std::iter::from_fn(|| words.next().zip(words.next()))
            .filter(|it| set.operator == Operator::Intersection || value::bulk(it.0) == Some(first))
            .min_by_key(|(_, packed)| packed.len())?;
        Some((value::bulk(key)?.to_vec(), [key, packed].concat()))
    }

    /// Fetches the sources of these parts, a few at a time. Returns the parts whose sources are not
    /// small, as (size, part number).
    async fn fetch(
        &mut self,
        mut parts: Vec<usize>,
        wanted: Wanted,
    ) -> Result<BTreeSet<(i64, usize)>, GatherError> {
        let mut large = BTreeSet::new();
        loop {
            let room = SLOTS_IN_FLIGHT_MAX - call::awaited_answer_count();
            let next_parts = parts.drain(parts.len().saturating_sub(room)..);
            call::send(next_parts.map(|part| self.fetch_request(part, wanted)));
            let Some((part, answer)) = self.next_answer().await else { return Ok(large) };
            let size = answer.as_deref().ok().and_then(value::integer);
            if let Some(size) = size.filter(|_| wanted == Wanted::Small) {
                if large.is_empty() {
                    // Query the current home too: its sources may be smaller.
                    parts.push(self.executing_part);
                }
                large.insert((size, part as usize));
            } else if answer.is_ok()
                && self.is_destination_a_source
                && part as usize == self.executing_part
            {
                // The home reads its own sources when it writes.
            } else if let Err(error) =
                answer.map_err(GatherError::from).and_then(|it| self.add_sources(&it))
            {
                // In a transaction, a late answer would go to the next command.
                while self.next_answer().await.is_some() {}
                return Err(error);
            }
        }
    }

    /// The next answer to a fetch. A slot that sends its sources has looked them up.
    async fn next_answer(&mut self) -> Option<(u32, ReplyResult)> {
        let (part, answer) = call::next_answer().await?;
        if answer.as_deref().ok().and_then(value::array_items).is_some() {
            self.looked_up_parts.insert(part as usize);
        }
        Some((part, answer))
    }

    /// The request for one slot's sources.
    fn fetch_request(&self, part: usize, wanted: Wanted) -> SlotRequest<'static> {
        let (slot, _) = &self.source_arg_indices_by_slot[part];
        let budget = match wanted {
            // Only the size, because the home looks up its sources when it executes the command.
            _ if self.is_destination_a_source && part == self.executing_part => {
                TransferSize { elements: 0, bytes: 0 }
            }
            Wanted::Small => SMALL_SOURCES_SIZE_MAX.get(),
            Wanted::Any => self.transfer_budget,
        };
        let keys = self.keys_of(part).into_iter().collect();
        let request =
            Internal::GetSources { elements_max: budget.elements, bytes_max: budget.bytes, keys };
        SlotRequest { task_part_id: part as u32, ..request.to(*slot, self.database) }
    }

    /// Adds a slot's sources to those for the home. Fails if they exceed the transfer budget, or if
    /// the answer is their size.
    fn add_sources(&mut self, answer: &[u8]) -> Result<(), GatherError> {
        let mut words = value::array_items(answer).ok_or(GatherError::NeedsCoordinator)?;
        let elements = words.next().and_then(value::integer).unwrap_or(0) as usize;
        let left = self.transfer_budget.checked_sub(TransferSize { elements, bytes: answer.len() });
        self.transfer_budget = left.ok_or(GatherError::NeedsCoordinator)?;
        for word in words {
            self.sources_resp.extend_from_slice(word);
            self.source_arg_count += 1;
        }
        Ok(())
    }

    /// The request that runs the command at the home; it takes the fetched sources. It also stores
    /// the result if the destination is in that slot.
    fn execution_request(&mut self) -> SlotRequest<'static> {
        Path::GatheredSources.count();
        let (home, args) = (self.source_arg_indices_by_slot[self.executing_part].0, self.args);
        let items = &std::mem::take(&mut self.sources_resp);
        let (sources, command) =
            (Sources(Encoded { count: self.source_arg_count, items }), args.iter().collect());
        let request = if self.destination.is_some_and(|(slot, _)| slot == home) {
            Internal::StoreWithSources { sources, command }
        } else {
            Internal::ReadWithSources { sources, command }
        };
        request.to(home, self.database)
    }
}

/// The failure of a command that would move too much data between slots.
pub(crate) fn too_large() -> Failure {
    Failure::of_command(TransferSize::too_large_reply())
}
