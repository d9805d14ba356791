//! Splits a stream's state into parts of bounded size, for `RESTORE ... MERGE`.

use super::{Consumer, Group, Producer, State};

/// What an element costs a node besides its names.
const ITEM_BYTES: usize = 64;

impl State {
    /// States of about `part_bytes` each, which give this one when they are merged in order. There
    /// is at least one. A group's released entries stay together, since their order counts.
    pub fn split(mut self, part_bytes: usize) -> Vec<Self> {
        let groups = std::mem::take(&mut self.groups);
        let producers = std::mem::take(&mut self.producers);
        let mut parts =
            Parts { full: Vec::new(), open: self.clone(), empty: self, bytes: 0, part_bytes };
        for group in groups {
            parts.add_group(group);
        }
        for Producer { name, messages } in producers {
            for message in messages {
                let all = &mut parts.reserve(name.len() + message.name.len()).producers;
                let new = || Producer { name: name.clone(), messages: Vec::new() };
                last_or_push(all, |it| it.name == name, new).messages.push(message);
            }
        }
        parts.full.push(parts.open);
        parts.full
    }
}

struct Parts {
    full: Vec<State>,
    open: State,
    /// The ids and counters, which every part repeats.
    empty: State,
    /// The size of `open`.
    bytes: usize,
    part_bytes: usize,
}

impl Parts {
    fn add_group(&mut self, mut group: Group) {
        let consumers = std::mem::take(&mut group.consumers);
        let released = std::mem::take(&mut group.released);
        let released_bytes = released.len() * ITEM_BYTES;
        self.reserve_in(&group, released_bytes).released = released;
        for mut consumer in consumers {
            let pending = std::mem::take(&mut consumer.pending);
            self.reserve_for(&group, &consumer);
            for entry in pending {
                self.reserve_for(&group, &consumer).pending.push(entry);
            }
        }
    }

    fn reserve_for(&mut self, group: &Group, consumer: &Consumer) -> &mut Consumer {
        let all = &mut self.reserve_in(group, consumer.name.len()).consumers;
        last_or_push(all, |it| it.name == consumer.name, || consumer.clone())
    }

    fn reserve_in(&mut self, group: &Group, bytes: usize) -> &mut Group {
        let all = &mut self.reserve(group.name.len() + bytes).groups;
        last_or_push(all, |it| it.name == group.name, || group.clone())
    }

    /// The part that has room for one more item with names of this length.
    fn reserve(&mut self, bytes: usize) -> &mut State {
        if self.bytes > 0 && self.bytes + bytes + ITEM_BYTES > self.part_bytes {
            self.full.push(std::mem::replace(&mut self.open, self.empty.clone()));
            self.bytes = 0;
        }
        self.bytes += bytes + ITEM_BYTES;
        &mut self.open
    }
}

fn last_or_push<T>(
    all: &mut Vec<T>,
    is_wanted: impl FnOnce(&T) -> bool,
    new: impl FnOnce() -> T,
) -> &mut T {
    if !all.last().is_some_and(is_wanted) {
        all.push(new());
    }
    all.last_mut().expect("it has the wanted item")
}
