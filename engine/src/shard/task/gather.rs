//! One command that combines collections of several slots: its sources are fetched, and sent with
//! it to one slot, its *home*. [`gathering`] has what each slot does.
//!
//! Each slot is read once, at one instant, and one change replaces the destination. A destination
//! that is also a source is always at home, so nothing that others write to it meanwhile is lost.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::link::RequestKind;

use super::ask::{Ask, command};
use crate::command::Command;
use crate::command::combine::gathering;
use crate::command::combine::parcel::Load;
use crate::resp::{OwnedArgs, Reply, value};

/// Slots that are asked at once. Each may send all that there is room for.
const ASKED_MAX: usize = 4;

/// A gathered command under way.
#[derive(Debug)]
pub(crate) struct Gather {
    args: OwnedArgs,
    database: Database,
    /// Its slot, and its index among the arguments.
    destination: Option<(Slot, usize)>,
    /// Slots with the indices of their sources. A place in here is the number of a part.
    parts: Vec<(Slot, Vec<usize>)>,
    home: usize,
    /// Whether the command may still go to a part that is too heavy to travel.
    may_move: bool,
    unasked: Vec<usize>,
    /// Answers that are out.
    missing: usize,
    room: Load,
    /// Keys and their parcels, in RESP, and how many words that are.
    brought: Vec<u8>,
    brought_words: usize,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Fetching,
    /// The home or the destination is asked.
    Executing,
    /// This takes the result to its destination.
    ToPut(Ask<'static>),
    Replied(Vec<u8>),
}

impl Gather {
    pub(super) fn new(command: &Command, database: Database, kept: OwnedArgs, room: Load) -> Self {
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
        let home = home.unwrap_or(0);
        Self {
            may_move: written.is_none_or(|index| !sources.contains(args.get(index))),
            unasked: (0..slots.len()).filter(|part| *part != home).collect(),
            parts: slots.into_iter().collect(),
            args: kept,
            database,
            destination,
            home,
            missing: 0,
            room,
            brought: Vec::new(),
            brought_words: 0,
            stage: Stage::Fetching,
        }
    }

    pub(super) fn writes(&self) -> bool {
        self.destination.is_some()
    }

    pub(super) fn poll(&mut self) -> Vec<Ask<'static>> {
        let (asks, stage) = match std::mem::replace(&mut self.stage, Stage::Executing) {
            Stage::Fetching if self.unasked.is_empty() && self.missing == 0 => {
                (vec![self.execution()], Stage::Executing)
            }
            Stage::Fetching => {
                let later = self.unasked.len().saturating_sub(ASKED_MAX - self.missing);
                let next = self.unasked.split_off(later);
                (next.into_iter().map(|part| self.fetch(part)).collect(), Stage::Fetching)
            }
            Stage::ToPut(ask) => (vec![ask], Stage::Executing),
            waiting => (Vec::new(), waiting),
        };
        (self.stage, self.missing) = (stage, self.missing + asks.len());
        asks
    }

    pub(super) fn take(&mut self, part: u32, answer: &[u8]) {
        self.missing -= 1;
        match (&self.stage, self.destination.zip(value::bulk(answer))) {
            (Stage::Fetching, _) => self.take_sources(part as usize, answer),
            (Stage::Executing, Some(((slot, index), parcel))) => {
                let body = command(&[b"GATHER.PUT", self.args.args().get(index), parcel]);
                self.stage = Stage::ToPut(Ask { write: true, ..self.ask(slot, body) });
            }
            (Stage::Executing, None) => self.stage = Stage::Replied(answer.to_vec()),
            (Stage::ToPut(_) | Stage::Replied(_), _) => {}
        }
    }

    /// Its reply, once nothing is out: in a transaction the next command would get what comes late.
    pub(super) fn take_reply(&mut self) -> Option<Vec<u8>> {
        let (Stage::Replied(reply), 0) = (&mut self.stage, self.missing) else { return None };
        Some(std::mem::take(reply))
    }

    fn fetch(&self, part: usize) -> Ask<'static> {
        let ((slot, keys), args) = (&self.parts[part], self.args.args());
        let [elements, bytes] = [self.room.elements, self.room.bytes].map(|it| it.to_string());
        let mut words = vec![&b"GATHER.GET"[..], elements.as_bytes(), bytes.as_bytes()];
        words.extend(keys.iter().map(|index| args.get(*index)));
        Ask { part: part as u32, ..self.ask(*slot, command(&words)) }
    }

    fn take_sources(&mut self, part: usize, answer: &[u8]) {
        let Some(mut words) = value::array_items(answer) else { return self.refused(part, answer) };
        let elements = words.next().and_then(value::integer).unwrap_or(0) as usize;
        let Some(room) = self.room.less(Load { elements, bytes: answer.len() }) else {
            return self.refused(part, &Load::refusal());
        };
        self.room = room;
        for word in words {
            self.brought.extend_from_slice(word);
            self.brought_words += 1;
        }
    }

    fn refused(&mut self, part: usize, error: &[u8]) {
        if error == Load::refusal() && std::mem::take(&mut self.may_move) {
            self.unasked.push(std::mem::replace(&mut self.home, part));
        } else {
            self.stage = Stage::Replied(error.to_vec());
        }
    }

    fn execution(&mut self) -> Ask<'static> {
        let (home, args) = (self.parts[self.home].0, self.args.args());
        let write = self.destination.is_some_and(|(slot, _)| slot == home);
        let mut body = Vec::new();
        let mut words = Reply::new(&mut body, false);
        words.array(2 + self.brought_words + args.len());
        words.bulk(if write { b"GATHER.STORE" } else { b"GATHER.READ" });
        words.bulk((self.brought_words / 2).to_string().as_bytes());
        words.raw(&std::mem::take(&mut self.brought));
        args.iter().for_each(|word| words.bulk(word));
        Ask { write, ..self.ask(home, body) }
    }

    fn ask(&self, slot: Slot, body: Vec<u8>) -> Ask<'static> {
        let (database, kind) = (self.database, RequestKind::Sweep);
        Ask { part: 0, slot, database, kind, write: false, body: body.into() }
    }
}
