//! A command that combines collections from several slots, such as SUNIONSTORE. Its sources are
//! fetched and sent with the command to one slot, its *home*. [`gathering`] has the slots' side.
//!
//! Each slot is read once, atomically, and one change replaces the destination. If the destination
//! is also a source, its slot is the home, so concurrent writes to it are not lost. Otherwise the
//! home is the slot with the largest sources, unless the sources of all other slots are small.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_command::Command;
use piccolo_command::combine::gathering;
use piccolo_command::combine::packed::TransferSize;
use piccolo_resp::{OwnedArgs, Reply, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::link::RequestKind;

use super::slot_request::{SlotRequest, encode_command};

/// Maximum slots queried at once. Each may send up to the whole remaining size budget.
const SLOTS_IN_FLIGHT_MAX: usize = 4;

/// Sources up to this size are fetched right away, without comparing the sizes of the slots.
const SMALL_SOURCES_SIZE_MAX: TransferSize = TransferSize { elements: 512, bytes: 32 << 10 };

/// A running command that gathers its sources.
#[derive(Debug)]
pub(crate) struct CrossSlotSourceGather {
    args: OwnedArgs,
    database: Database,
    /// The destination key's slot and argument index.
    destination: Option<(Slot, usize)>,
    /// Each slot with the argument indices of its source keys. Indexed by part number.
    source_arg_indices_by_slot: Vec<(Slot, Vec<usize>)>,
    /// The part number of the home, the slot that executes the command.
    executing_part: usize,
    /// The parts whose sources are not small, as (size, part number).
    large_part_sizes_and_indices: BTreeSet<(i64, usize)>,
    /// The part numbers of the slots whose sources are still to be requested.
    unsent_parts: Vec<usize>,
    /// Number of outstanding answers.
    outstanding_answer_count: usize,
    /// How much more may be fetched before the command fails as too large.
    transfer_budget: TransferSize,
    /// The fetched keys and their serialized collections, as arguments in RESP.
    sources_resp: Vec<u8>,
    /// The number of arguments in `sources_resp`.
    source_arg_count: usize,
    stage: Stage,
}

/// How far a command that combines several slots has come.
#[derive(Debug)]
enum Stage {
    /// Small sources are fetched; other slots return only the size of theirs.
    Sizing,
    /// The remaining sources are fetched from the slots other than the executing one.
    Fetching,
    /// The home executes the command.
    Executing,
    /// The result is stored at the destination. Holds that request until it is sent.
    Storing(Option<SlotRequest<'static>>),
    /// Finished, with this encoded reply or error, which is yet to be taken.
    Replied(Vec<u8>),
}

impl CrossSlotSourceGather {
    pub(super) fn new(
        command: &Command,
        database: Database,
        kept: OwnedArgs,
        transfer_budget: TransferSize,
    ) -> Self {
        let args = kept.args();
        let written = gathering::destination(command, &args);
        let (mut sources, mut slots) = (BTreeSet::new(), BTreeMap::<_, Vec<_>>::new());
        for index in command.keys(&args) {
            if Some(index) != written && sources.insert(args.get(index)) {
                slots.entry(database.home(args.get(index))).or_default().push(index);
            }
        }
        let destination = written.map(|index| (database.home(args.get(index)), index));
        let home = destination.and_then(|(own, _)| slots.keys().position(|slot| *slot == own));
        let executing_part = home.unwrap_or(0);
        let is_home_fixed = written.is_some_and(|index| sources.contains(args.get(index)));
        Self {
            large_part_sizes_and_indices: BTreeSet::new(),
            unsent_parts: (0..slots.len()).filter(|part| *part != executing_part).collect(),
            source_arg_indices_by_slot: slots.into_iter().collect(),
            args: kept,
            database,
            destination,
            executing_part,
            outstanding_answer_count: 0,
            transfer_budget,
            sources_resp: Vec::new(),
            source_arg_count: 0,
            stage: if is_home_fixed { Stage::Fetching } else { Stage::Sizing },
        }
    }

    /// Whether the command stores its result in a destination key.
    pub(super) fn writes(&self) -> bool {
        self.destination.is_some()
    }

    /// The requests to send now: a few fetches at a time, then the command for the home, then the
    /// store of its result. Moves to the next stage once all fetches are answered.
    pub(super) fn poll(&mut self) -> Vec<SlotRequest<'static>> {
        let is_answered = self.unsent_parts.is_empty() && self.outstanding_answer_count == 0;
        let requests = match &mut self.stage {
            Stage::Sizing if is_answered => {
                self.choose_executing_part();
                return self.poll();
            }
            Stage::Fetching if is_answered => {
                self.stage = Stage::Executing;
                vec![self.execution_request()]
            }
            Stage::Sizing | Stage::Fetching => {
                let later = self
                    .unsent_parts
                    .len()
                    .saturating_sub(SLOTS_IN_FLIGHT_MAX - self.outstanding_answer_count);
                self.unsent_parts
                    .split_off(later)
                    .into_iter()
                    .map(|part| self.fetch_sources_request(part))
                    .collect()
            }
            Stage::Storing(request) => request.take().into_iter().collect(),
            Stage::Executing | Stage::Replied(_) => Vec::new(),
        };
        self.outstanding_answer_count += requests.len();
        requests
    }

    /// Collects fetched sources, turns a result for another slot's destination into a store
    /// request, or keeps the answer as the reply.
    pub(super) fn on_answer(&mut self, part: u32, answer: &[u8]) {
        self.outstanding_answer_count -= 1;
        match (&self.stage, self.destination.zip(value::bulk(answer))) {
            (Stage::Sizing | Stage::Fetching, _) => self.on_sources(part as usize, answer),
            (Stage::Executing, Some(((slot, index), parcel))) => {
                let body = encode_command(&[b"GATHER.PUT", self.args.args().get(index), parcel]);
                self.stage = Stage::Storing(Some(SlotRequest {
                    is_write: true,
                    ..self.request(slot, body)
                }));
            }
            (Stage::Executing | Stage::Storing(_), _) => {
                self.stage = Stage::Replied(answer.to_vec());
            }
            (Stage::Replied(_), _) => {}
        }
    }

    /// Takes the reply once no answer is outstanding. In a transaction, a late answer would
    /// otherwise go to the next command.
    pub(super) fn take_reply(&mut self) -> Option<Vec<u8>> {
        let (Stage::Replied(reply), 0) = (&mut self.stage, self.outstanding_answer_count) else {
            return None;
        };
        Some(std::mem::take(reply))
    }

    /// The request for one slot's sources. While sizing, it asks for them only if they are small.
    fn fetch_sources_request(&self, part: usize) -> SlotRequest<'static> {
        let ((slot, keys), args) = (&self.source_arg_indices_by_slot[part], self.args.args());
        let budget = if matches!(self.stage, Stage::Sizing) {
            SMALL_SOURCES_SIZE_MAX
        } else {
            self.transfer_budget
        };
        let [elements, bytes] = [budget.elements, budget.bytes].map(|it| it.to_string());
        let mut words = vec![&b"GATHER.GET"[..], elements.as_bytes(), bytes.as_bytes()];
        words.extend(keys.iter().map(|index| args.get(*index)));
        SlotRequest { task_part_id: part as u32, ..self.request(*slot, encode_command(&words)) }
    }

    /// Adds a slot's sources to those for the home, or fails the command if they exceed the
    /// transfer budget. The answer may also be a size or an error.
    fn on_sources(&mut self, part: usize, answer: &[u8]) {
        let Some(mut words) = value::array_items(answer) else {
            return self.on_size_or_error(part, answer);
        };
        let elements = words.next().and_then(value::integer).unwrap_or(0) as usize;
        let Some(budget) =
            self.transfer_budget.checked_sub(TransferSize { elements, bytes: answer.len() })
        else {
            self.stage = Stage::Replied(TransferSize::too_large_reply());
            return;
        };
        self.transfer_budget = budget;
        for word in words {
            self.sources_resp.extend_from_slice(word);
            self.source_arg_count += 1;
        }
    }

    /// Handles an answer that is a size or an error instead of the sources. While sizing, a size
    /// marks the part as large; anything else fails the command.
    fn on_size_or_error(&mut self, part: usize, answer: &[u8]) {
        match (value::integer(answer), &self.stage) {
            (Some(size), Stage::Sizing) => {
                if self.large_part_sizes_and_indices.is_empty() {
                    // Query the current home too: its sources may be smaller.
                    self.unsent_parts.push(self.executing_part);
                }
                self.large_part_sizes_and_indices.insert((size, part));
            }
            (Some(_), _) => self.stage = Stage::Replied(TransferSize::too_large_reply()),
            (None, _) => self.stage = Stage::Replied(answer.to_vec()),
        }
    }

    /// Ends sizing: the largest of the large parts, if any, becomes the home, and the others are
    /// queued for fetching.
    fn choose_executing_part(&mut self) {
        self.executing_part = self
            .large_part_sizes_and_indices
            .pop_last()
            .map_or(self.executing_part, |(_, part)| part);
        self.unsent_parts.extend(self.large_part_sizes_and_indices.iter().map(|(_, part)| part));
        self.stage = Stage::Fetching;
    }

    /// The request that runs the command at the home; it takes the fetched sources. It also stores
    /// the result if the destination is in that slot.
    fn execution_request(&mut self) -> SlotRequest<'static> {
        let (home, args) =
            (self.source_arg_indices_by_slot[self.executing_part].0, self.args.args());
        let is_write = self.destination.is_some_and(|(slot, _)| slot == home);
        let mut body = Vec::new();
        let mut words = Reply::new(&mut body, false);
        words.array(2 + self.source_arg_count + args.len());
        words.bulk(if is_write { b"GATHER.STORE" } else { b"GATHER.READ" });
        words.bulk((self.source_arg_count / 2).to_string().as_bytes());
        words.raw(&std::mem::take(&mut self.sources_resp));
        args.iter().for_each(|word| words.bulk(word));
        SlotRequest { is_write, ..self.request(home, body) }
    }

    /// A read-only request to `slot` with the internal command `body`.
    fn request(&self, slot: Slot, body: Vec<u8>) -> SlotRequest<'static> {
        let (database, kind) = (self.database, RequestKind::Sweep);
        SlotRequest { task_part_id: 0, slot, database, kind, is_write: false, body: body.into() }
    }
}
