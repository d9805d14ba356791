//! Connection ids and the input and output buffers of connections, for clients and peers alike.

pub(crate) mod inbox;
pub(crate) mod outbox;

use std::collections::VecDeque;

use slab::Slab;

/// Identifies one connection of a shard, also after it has closed: a slab index plus a generation
/// counter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ConnectionId {
    /// A small number that is unique among the shard's open connections. It is reused after a
    /// close.
    pub index: u32,
    /// Tells the connection from earlier ones with the same index.
    generation: u32,
}

impl ConnectionId {
    /// An index that no connection has.
    const NO_CLIENT_INDEX: u32 = u32::MAX - 1;

    /// An id that stands for the sender of a request that no client has sent.
    pub(crate) fn internal(tag: u32) -> Self {
        Self { index: Self::NO_CLIENT_INDEX, generation: tag }
    }

    pub(crate) fn is_internal(self) -> bool {
        self.index == Self::NO_CLIENT_INDEX
    }

    /// Whether the remote end is a client or a peer.
    #[inline]
    pub(crate) fn remote_kind(self) -> ClientOrPeer {
        if self.index & 1 == ClientOrPeer::Client as u32 {
            ClientOrPeer::Client
        } else {
            ClientOrPeer::Peer
        }
    }

    #[inline]
    fn slab_index(self) -> usize {
        (self.index >> 1) as usize
    }
}

/// The kind of a connection's remote end, stored in the lowest bit of [`ConnectionId::index`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClientOrPeer {
    Client,
    Peer,
}

/// A shard's connections of one [`ClientOrPeer`].
#[derive(Debug)]
pub(crate) struct ConnectionTable<T> {
    remote_kind: ClientOrPeer,
    slab: Slab<SlabEntry<T>>,
    /// The generation of the connection opened last. Each new connection increments it.
    generation: u32,
    /// Connections that have output or must be closed, in FIFO order: a program with several
    /// connections may rely on the reply "lock acquired" arriving before the reply "lock taken".
    ids_to_flush_or_close: VecDeque<ConnectionId>,
}

/// An open connection as the slab stores it, with its id.
#[derive(Debug)]
struct SlabEntry<T> {
    connection_id: ConnectionId,
    needs_flush_or_close: bool,
    connection: T,
}

impl<T> ConnectionTable<T> {
    pub(crate) fn new(remote_kind: ClientOrPeer) -> Self {
        Self {
            remote_kind,
            slab: Slab::new(),
            generation: 0,
            ids_to_flush_or_close: VecDeque::new(),
        }
    }

    /// Adds the connection that `make` builds from its new id.
    pub(crate) fn open(&mut self, make: impl FnOnce(ConnectionId) -> T) -> ConnectionId {
        self.generation = self.generation.wrapping_add(1);
        let entry = self.slab.vacant_entry();
        let index = (entry.key() as u32) << 1 | self.remote_kind as u32;
        let connection_id = ConnectionId { index, generation: self.generation };
        entry.insert(SlabEntry {
            connection_id,
            needs_flush_or_close: false,
            connection: make(connection_id),
        });
        connection_id
    }

    /// Removes and returns a connection; `None` if it has closed already.
    pub(crate) fn close(&mut self, connection_id: ConnectionId) -> Option<T> {
        self.get(connection_id)?;
        Some(self.slab.remove(connection_id.slab_index()).connection)
    }

    #[inline]
    pub(crate) fn get(&self, connection_id: ConnectionId) -> Option<&T> {
        self.slab
            .get(connection_id.slab_index())
            .filter(|found| found.connection_id == connection_id)
            .map(|found| &found.connection)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, connection_id: ConnectionId) -> Option<&mut T> {
        let found = self
            .slab
            .get_mut(connection_id.slab_index())
            .filter(|found| found.connection_id == connection_id)?;
        Some(&mut found.connection)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.slab.iter().map(|(_, found)| &found.connection)
    }

    pub(crate) fn ids_where(&self, is_wanted: impl Fn(&T) -> bool) -> Vec<ConnectionId> {
        let wanted = self.slab.iter().filter(|(_, found)| is_wanted(&found.connection));
        wanted.map(|(_, found)| found.connection_id).collect()
    }

    /// Marks a connection as having output or needing to be closed, and returns it.
    #[inline]
    pub(crate) fn mark_dirty(&mut self, connection_id: ConnectionId) -> Option<&mut T> {
        let found = self
            .slab
            .get_mut(connection_id.slab_index())
            .filter(|found| found.connection_id == connection_id)?;
        if !found.needs_flush_or_close {
            found.needs_flush_or_close = true;
            self.ids_to_flush_or_close.push_back(connection_id);
        }
        Some(&mut found.connection)
    }

    /// Pops the oldest dirty id, with its connection unless that has closed since.
    #[inline]
    pub(crate) fn pop_dirty(&mut self) -> Option<(ConnectionId, Option<&mut T>)> {
        let connection_id = self.ids_to_flush_or_close.pop_front()?;
        let found = self
            .slab
            .get_mut(connection_id.slab_index())
            .filter(|found| found.connection_id == connection_id);
        let connection = found.map(|found| {
            found.needs_flush_or_close = false;
            &mut found.connection
        });
        Some((connection_id, connection))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_written_to_in_the_order_of_their_replies() {
        let mut clients = ConnectionTable::new(ClientOrPeer::Client);
        let [a, b, c] = [(); 3].map(|()| clients.open(|_| ()));
        for connection_id in [b, a, b, c] {
            clients.mark_dirty(connection_id);
        }
        let written: Vec<_> = std::iter::from_fn(|| Some(clients.pop_dirty()?.0)).collect();
        assert_eq!(written, [b, a, c]);
    }

    #[test]
    fn a_connection_id_is_never_valid_for_another_connection() {
        let [mut clients, mut links] =
            [ClientOrPeer::Client, ClientOrPeer::Peer].map(ConnectionTable::new);
        let (client, link) = (clients.open(|_| 'c'), links.open(|_| 'l'));
        assert_eq!(
            [client.remote_kind(), link.remote_kind()],
            [ClientOrPeer::Client, ClientOrPeer::Peer]
        );
        assert_eq!((clients.get(link), links.get(client)), (None, None));
        assert_eq!(clients.close(client), Some('c'));
        let next = clients.open(|_| 'n');
        assert_eq!((next.index, clients.get(client)), (client.index, None));
    }
}
