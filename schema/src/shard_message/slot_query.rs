//! One question about many slots of a shard, and its answers.

use capnp::primitive_list;

use crate::database::Database;
use crate::ids::Slot;
use crate::peer_capnp::{slot_answers, slot_query as wire};

/// What a [`SlotQuery`] asks. If its command has keys, the query has one slot for each key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Question {
    /// The number of keys.
    Count,
    /// The reply to the command, which lists keys.
    List,
    /// How many elements the blocking command could take.
    Peek,
    /// Whether the blocking command would find nothing, and the slot's version if so.
    CheckEmpty,
    /// As `CheckEmpty`, and counts as the command's read of its empty streams.
    ConfirmEmpty,
    /// As `Peek`. While it stands, other commands in the slots with elements wait.
    Hold,
    /// Is answered once no earlier such question stands for its only slot.
    LockRounds,
    /// Stands until a key of the blocking command has elements.
    Wait {
        /// How long the client has waited so far.
        waited_micros: u64,
    },
}

/// A question for the shard that is believed to lead all these slots.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlotQuery {
    /// What is asked of each slot.
    pub question: Question,
    /// The database of the keys.
    pub database: Database,
    /// A slot may occur several times.
    pub slots: Vec<Slot>,
    /// In RESP.
    pub command: Vec<u8>,
}

impl SlotQuery {
    /// The query with these fields.
    pub fn new(question: Question, database: Database, slots: Vec<Slot>, command: Vec<u8>) -> Self {
        Self { question, database, slots, command }
    }

    pub(super) fn write(&self, mut to: wire::Builder<'_>) {
        match self.question {
            Question::Count => to.set_count(()),
            Question::List => to.set_list(()),
            Question::Peek => to.set_peek(()),
            Question::CheckEmpty => to.set_check_empty(()),
            Question::ConfirmEmpty => to.set_confirm_empty(()),
            Question::Hold => to.set_hold(()),
            Question::LockRounds => to.set_lock_rounds(()),
            Question::Wait { waited_micros } => to.set_wait(waited_micros),
        }
        to.set_database(self.database.number());
        to.set_command(&self.command);
        write_slots(&self.slots, to.init_slots(self.slots.len() as u32));
    }

    pub(super) fn read(from: wire::Reader<'_>) -> Option<Self> {
        Some(Self {
            question: match from.which().ok()? {
                wire::Count(()) => Question::Count,
                wire::List(()) => Question::List,
                wire::Peek(()) => Question::Peek,
                wire::CheckEmpty(()) => Question::CheckEmpty,
                wire::ConfirmEmpty(()) => Question::ConfirmEmpty,
                wire::Hold(()) => Question::Hold,
                wire::LockRounds(()) => Question::LockRounds,
                wire::Wait(waited_micros) => Question::Wait { waited_micros },
            },
            database: Database::of_node(from.get_database())?,
            slots: read_slots(from.get_slots().ok()?)?,
            command: from.get_command().ok()?.to_vec(),
        })
    }
}

/// The answers to a [`SlotQuery`]. Each list is empty, or has an item for each of its slots.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SlotAnswers {
    /// The number of keys or elements; `None` if the slot needs a request of its own.
    pub counts: Vec<Option<u32>>,
    /// In RESP: the listed keys, or the last id of a stream.
    pub replies: Vec<Vec<u8>>,
    /// Numbers that differ after any change of the slot.
    pub versions: Vec<u64>,
}

impl SlotAnswers {
    pub(super) fn write(&self, mut to: slot_answers::Builder<'_>) {
        let mut list = to.reborrow().init_counts(self.counts.len() as u32);
        (0..).zip(&self.counts).for_each(|(at, count)| list.set(at, count.unwrap_or(u32::MAX)));
        let mut list = to.reborrow().init_replies(self.replies.len() as u32);
        let replies = (0..).zip(&self.replies).filter(|(_, reply)| !reply.is_empty());
        replies.for_each(|(at, reply)| list.set(at, reply));
        let mut list = to.init_versions(self.versions.len() as u32);
        (0..).zip(&self.versions).for_each(|(at, version)| list.set(at, *version));
    }

    pub(super) fn read(from: slot_answers::Reader<'_>) -> Option<Self> {
        let (counts, replies) = (from.get_counts().ok()?, from.get_replies().ok()?);
        Some(Self {
            counts: (0..counts.len())
                .map(|at| Some(counts.get(at)).filter(|it| *it != u32::MAX))
                .collect(),
            replies: replies.iter().map(|it| Some(it.ok()?.to_vec())).collect::<Option<_>>()?,
            versions: from.get_versions().ok()?.iter().collect(),
        })
    }
}

pub(super) fn write_slots(slots: &[Slot], mut to: primitive_list::Builder<'_, u16>) {
    (0..).zip(slots).for_each(|(at, slot)| to.set(at, slot.number()));
}

pub(super) fn read_slots(from: primitive_list::Reader<'_, u16>) -> Option<Vec<Slot>> {
    let mut slots = Vec::with_capacity(from.len() as usize);
    for number in from {
        slots.push(Slot::new(number)?);
    }
    Some(slots)
}
