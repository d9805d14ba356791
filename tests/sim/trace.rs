//! A record of what simulated nodes send, from which a scenario makes its transcript.

use std::net::SocketAddr;

use crate::network::Segment;

#[derive(Debug)]
pub(crate) enum Traced {
    Datagram {
        host: usize,
        to: SocketAddr,
        bytes: Vec<u8>,
    },
    /// A shard has written to its end of a connection.
    Write {
        connection: u64,
        end: usize,
        bytes: Vec<u8>,
    },
    /// A segment has reached a client.
    Reply {
        connection: u64,
        segment: Segment,
    },
    /// A shard has queued a batch for a sibling.
    Batch {
        host: usize,
        from: usize,
        to: usize,
    },
    WalBlock {
        host: usize,
    },
    Fsync {
        host: usize,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Trace {
    /// If so, the reader of the events also plays all clients.
    pub(crate) is_on: bool,
    pub(crate) events: Vec<Traced>,
}

impl Trace {
    pub(crate) fn record(&mut self, event: impl FnOnce() -> Traced) {
        if self.is_on {
            self.events.push(event());
        }
    }
}
