//! Bytes of connections, in and out, whoever is at the other end.

pub(crate) mod inbox;
pub(crate) mod outbox;

use std::collections::VecDeque;

use slab::Slab;

/// Names one connection of a shard for ever: its place and how often that was used before.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct StreamKey {
    /// A small number that no other connection of the shard has; used again once it is gone.
    pub index: u32,
    generation: u32,
}

impl StreamKey {
    /// Who is at the other end.
    #[inline]
    pub(crate) fn party(self) -> Party {
        if self.index & 1 == Party::Client as u32 { Party::Client } else { Party::Peer }
    }

    #[inline]
    fn place(self) -> usize {
        (self.index >> 1) as usize
    }
}

/// Who is at the other end of a connection: the lowest bit of its key tells.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Party {
    Client,
    Peer,
}

/// The connections of a shard with one [`Party`].
#[derive(Debug)]
pub(crate) struct Streams<T> {
    party: Party,
    slab: Slab<Occupant<T>>,
    generation: u32,
    /// With something to send, or to close. First come, first written: a program with several
    /// connections may count on hearing that it has got a lock before it hears that it has not.
    dirty: VecDeque<StreamKey>,
}

#[derive(Debug)]
struct Occupant<T> {
    key: StreamKey,
    is_dirty: bool,
    stream: T,
}

impl<T> Streams<T> {
    pub(crate) fn new(party: Party) -> Self {
        Self { party, slab: Slab::new(), generation: 0, dirty: VecDeque::new() }
    }

    /// Adds the connection that `make` makes for its key.
    pub(crate) fn open(&mut self, make: impl FnOnce(StreamKey) -> T) -> StreamKey {
        self.generation = self.generation.wrapping_add(1);
        let entry = self.slab.vacant_entry();
        let index = (entry.key() as u32) << 1 | self.party as u32;
        let key = StreamKey { index, generation: self.generation };
        entry.insert(Occupant { key, is_dirty: false, stream: make(key) });
        key
    }

    pub(crate) fn close(&mut self, key: StreamKey) -> Option<T> {
        self.get(key)?;
        Some(self.slab.remove(key.place()).stream)
    }

    #[inline]
    pub(crate) fn get(&self, key: StreamKey) -> Option<&T> {
        self.slab.get(key.place()).filter(|found| found.key == key).map(|found| &found.stream)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, key: StreamKey) -> Option<&mut T> {
        let found = self.slab.get_mut(key.place()).filter(|found| found.key == key)?;
        Some(&mut found.stream)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.slab.iter().map(|(_, found)| &found.stream)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.slab.iter_mut().map(|(_, found)| &mut found.stream)
    }

    /// Notes that a connection has something to send, or is to be closed, and returns it.
    #[inline]
    pub(crate) fn mark_dirty(&mut self, key: StreamKey) -> Option<&mut T> {
        let found = self.slab.get_mut(key.place()).filter(|found| found.key == key)?;
        if !found.is_dirty {
            found.is_dirty = true;
            self.dirty.push_back(key);
        }
        Some(&mut found.stream)
    }

    /// One that was marked dirty, and itself unless it is gone since.
    #[inline]
    pub(crate) fn pop_dirty(&mut self) -> Option<(StreamKey, Option<&mut T>)> {
        let key = self.dirty.pop_front()?;
        let found = self.slab.get_mut(key.place()).filter(|found| found.key == key);
        let stream = found.map(|found| {
            found.is_dirty = false;
            &mut found.stream
        });
        Some((key, stream))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_written_to_in_the_order_of_their_replies() {
        let mut clients = Streams::new(Party::Client);
        let [a, b, c] = [(); 3].map(|()| clients.open(|_| ()));
        for key in [b, a, b, c] {
            clients.mark_dirty(key);
        }
        let written: Vec<_> = std::iter::from_fn(|| Some(clients.pop_dirty()?.0)).collect();
        assert_eq!(written, [b, a, c]);
    }

    #[test]
    fn a_key_names_one_connection_of_one_party_for_ever() {
        let [mut clients, mut links] = [Party::Client, Party::Peer].map(Streams::new);
        let (client, link) = (clients.open(|_| 'c'), links.open(|_| 'l'));
        assert_eq!([client.party(), link.party()], [Party::Client, Party::Peer]);
        assert_eq!((clients.get(link), links.get(client)), (None, None));
        assert_eq!(clients.close(client), Some('c'));
        let next = clients.open(|_| 'n');
        assert_eq!((next.index, clients.get(client)), (client.index, None));
    }
}
