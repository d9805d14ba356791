//! The commands on the keys of the load, and their histories.
//!
//! A register is one key, or two keys in different slots that only transactions write. Two such
//! keys share a history, so reading the new value of one and then the old value of the other is
//! not linearizable.

use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::time::Moment;

use crate::client::Expected;
use crate::linearizable::{self, Action, Answer, Call};
use crate::reply::Value;
use crate::shared_keys::is_refusal;
use crate::timeline::Timeline;

pub(super) const REGISTER_COUNT: usize = 6;
/// The first registers have two keys.
const PAIR_COUNT: usize = 2;

/// A register gets new keys at these limits, which keep the checker's search short.
const CALLS_MAX: usize = 1000;
const OPEN_WRITES_MAX: usize = 4;

/// Long enough for a follower to serve the key before it expires.
const TTL_MILLIS_MAX: usize = 4000;

/// The number of a history, and of a call in it.
pub type CallId = (usize, usize);

type Command = (String, Expected);

#[derive(Debug, Default)]
struct History {
    register: usize,
    keys: Vec<String>,
    /// A refused call is `None`. The value of a write is its index.
    calls: Vec<Option<Call>>,
    /// The writes in flight, or with an unknown outcome.
    open_writes: usize,
    /// The highest value that a client has learned of.
    known_value: Option<i64>,
}

#[derive(Debug, Default)]
pub(crate) struct Registers {
    /// The [`Call::clock_error_millis`] of new calls.
    pub(super) clock_error_millis: u64,
    /// If so, a missing key tells nothing.
    may_evict: bool,
    /// The hashtags of each register's keys.
    tags: Vec<Vec<String>>,
    /// The hashtag of the auctions' states. No register uses it, so an auction can close while a
    /// follower delays the writes to the registers' slots.
    state_tag: String,
    histories: Vec<History>,
    /// The history that each register uses now.
    current: [Option<usize>; REGISTER_COUNT],
    /// Histories with a lower number may have lost writes, so later replies are ignored.
    retired: usize,
    /// The faults so far that may have lost writes.
    pub(super) loss_count: usize,
}

impl Registers {
    pub(super) fn new(time: &mut Timeline, may_evict: bool) -> Self {
        let tags = (0..REGISTER_COUNT).map(|register| {
            let keys = 0..=usize::from(register < PAIR_COUNT);
            keys.map(|_| time.random_below(10_000).to_string()).collect()
        });
        let tags = tags.collect();
        Self {
            may_evict,
            tags,
            state_tag: time.random_below(10_000).to_string(),
            ..Self::default()
        }
    }

    pub(crate) fn slots(&self) -> Vec<Slot> {
        let state_tag = Some(&self.state_tag).filter(|tag| !tag.is_empty());
        state_tag
            .into_iter()
            .chain(self.tags.iter().flatten())
            .map(|tag| slot_of(tag.as_bytes()))
            .collect()
    }

    /// The slots that transactions lock.
    pub(crate) fn locked_slots(&self) -> impl Iterator<Item = Slot> {
        self.slots().into_iter().take(1 + 2 * PAIR_COUNT)
    }

    /// The hashtags for an auction's state and count. The latter is that of a pair's key.
    pub(super) fn tags_of_auction(&self, time: &mut Timeline) -> [&str; 2] {
        [&self.state_tag, &self.tags[time.random_below(PAIR_COUNT)][time.random_below(2)]]
    }

    /// All keys so far.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &String> {
        self.histories.iter().flat_map(|it| &it.keys)
    }

    /// Ends all histories, before a fault that may lose writes.
    pub(crate) fn retire(&mut self) {
        (self.current, self.retired) = ([None; REGISTER_COUNT], self.histories.len());
        self.loss_count += 1;
    }

    /// Describes the first history that the checker does not find linearizable.
    pub(crate) fn violation(&self) -> Option<String> {
        self.histories.iter().find_map(|History { keys, calls, .. }| {
            let calls: Vec<Call> = calls.iter().copied().flatten().collect();
            let error = linearizable::check(&calls).err()?;
            let slots: Vec<Slot> = keys.iter().map(|key| slot_of(key.as_bytes())).collect();
            let history = linearizable::format_history(&calls, &error);
            Some(format!("not linearizable: {keys:?} in {slots:?}: {error:?}\n{history}"))
        })
    }

    /// GET, PTTL, or an MGET that also reads other registers.
    pub(super) fn read(&mut self, time: &mut Timeline, client: usize, register: usize) -> Command {
        let (name, action, count) = match time.random_below(10) {
            0 if register >= PAIR_COUNT => ("PTTL", Action::TimeLeft, 1),
            0..7 => ("GET", Action::Get, 1),
            _ => ("MGET", Action::Get, 2 + time.random_below(3)),
        };
        let (mut words, mut calls) = (vec![name.to_owned()], Vec::new());
        for offset in 0..count {
            let number = self.history_of((register + offset) % REGISTER_COUNT);
            let keys = &self.histories[number].keys;
            // A pipeline's reads of different slots are unordered, so a client keeps to one key.
            words.push(keys[client % keys.len()].clone());
            calls.push(self.invoke(number, client, action, time.now));
        }
        (words.join(" "), Expected::Calls(calls))
    }

    /// A pipeline with a write, and possibly a read before it and a read after it.
    pub(super) fn write_among_reads(
        &mut self,
        time: &mut Timeline,
        client: usize,
        register: usize,
    ) -> Vec<Command> {
        let mut commands = Vec::new();
        commands.extend(time.chance(0.3).then(|| self.read(time, client, register)));
        let number = self.history_of(register);
        let value = self.histories[number].calls.len() as i64;
        let (words, ttl) = match &self.histories[number].keys[..] {
            [key] if time.chance(0.3) => {
                let ttl = 1 + time.random_below(TTL_MILLIS_MAX) as u64;
                (format!("SET {key} {value} PX {ttl}"), Some(ttl))
            }
            [key] => (format!("SET {key} {value}"), None),
            keys => {
                let sets = keys.iter().map(|key| format!("SET {key} {value}"));
                let queued = std::iter::once("MULTI".to_owned()).chain(sets);
                commands.extend(queued.map(|words| (words, Expected::Calls(Vec::new()))));
                ("EXEC".to_owned(), None)
            }
        };
        self.histories[number].open_writes += 1;
        let call = self.invoke(number, client, Action::Set(value, ttl), time.now);
        commands.push((words, Expected::Calls(vec![call])));
        commands.extend(time.chance(0.6).then(|| self.read(time, client, register)));
        commands
    }

    /// Returns the registers of which the reply shows a new value or a write's `UNKNOWN`. Returns
    /// `None` if the reply is invalid.
    pub(super) fn record_reply(
        &mut self,
        calls: &[CallId],
        reply: &Value,
        now: Moment,
    ) -> Option<Vec<usize>> {
        let mut changed = Vec::new();
        for (at, &(number, index)) in calls.iter().enumerate() {
            if number < self.retired {
                continue;
            }
            let history = &mut self.histories[number];
            let call = history.calls[index].as_mut()?;
            let item = if let Value::Array(Some(items)) = reply { items.get(at)? } else { reply };
            let (answer, value) = match (call.action, item) {
                (_, Value::Error(text)) if text.starts_with("UNKNOWN ") => {
                    if !call.action.is_read_only() {
                        call.unknown_at = Some(now.0);
                        changed.push(history.register);
                    }
                    continue;
                }
                (_, Value::Error(text)) if is_refusal(text) || text.starts_with("EXECABORT ") => {
                    history.open_writes -= usize::from(!call.action.is_read_only());
                    history.calls[index] = None;
                    continue;
                }
                (_, Value::Bulk(None) | Value::Integer(-2)) if self.may_evict => continue,
                (Action::Set(value, _), Value::Status(_)) => (Answer::Done, Some(value)),
                (Action::Get, Value::Bulk(None)) => (Answer::Nothing, None),
                (Action::Get, _) => (Answer::Number(item.number()?), item.number()),
                _ => (Answer::Number(item.number()?), None),
            };
            call.answered = Some((now.0, answer));
            history.open_writes -= usize::from(answer == Answer::Done);
            if value > history.known_value {
                history.known_value = value;
                changed.push(history.register);
            }
        }
        Some(changed)
    }

    fn history_of(&mut self, register: usize) -> usize {
        let has_room =
            |it: &History| it.calls.len() < CALLS_MAX && it.open_writes < OPEN_WRITES_MAX;
        if let Some(number) = self.current[register].filter(|it| has_room(&self.histories[*it])) {
            return number;
        }
        let number = self.histories.len();
        let keys = self.tags[register].iter().map(|tag| format!("{{{tag}}}read{number}")).collect();
        self.histories.push(History { register, keys, ..History::default() });
        *self.current[register].insert(number)
    }

    fn invoke(&mut self, number: usize, client: usize, action: Action, now: Moment) -> CallId {
        let calls = &mut self.histories[number].calls;
        calls.push(Some(Call {
            connection: Some(client as u64),
            action,
            // It must not overlap the reply that has caused it. No node gets it sooner.
            invoked: now.0 + 1,
            answered: None,
            unknown_at: None,
            clock_error_millis: self.clock_error_millis,
        }));
        (number, calls.len() - 1)
    }
}
