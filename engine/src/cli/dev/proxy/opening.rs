//! Tells from the first bytes of a link which node has opened it.
//!
//! A node that relays a link copies the hello of the link's origin, so the hello names the wrong
//! node. The proxy therefore puts a marker in front of the bytes that a relay is asked to copy.

use piccolo_schema::arena::Arena;
use piccolo_schema::ids::NodeId;
use piccolo_schema::link::Item;
use piccolo_schema::{framing, link};

use crate::cli::dev::NODES_MAX;

/// The node that has opened a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    /// The node of that id, for itself.
    Origin(NodeId),
    /// The node of that index, as a relay.
    Relay(usize),
}

/// What the first bytes of a link say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Opening {
    pub(super) caller: Caller,
    /// Whether the receiver is asked to relay all further bytes.
    pub(super) asks_for_relay: bool,
}

impl Opening {
    /// `None` until the hello is complete, which follows some padding. Bytes that are no frames
    /// are from no node, and are forwarded so that the receiver can refuse them.
    pub(super) fn read(received: &[u8]) -> Option<Self> {
        let (mut rest, mut found) = (received, None);
        while found.is_none() {
            let Ok(bytes) = framing::frame_bytes(rest) else {
                return Some(Self { caller: Caller::Origin(NodeId::NONE), asks_for_relay: false });
            };
            let frame;
            (frame, rest) = rest.split_at_checked(bytes?)?;
            drop(link::read(frame, &mut Arena::default(), |item| {
                if let Item::Hello { hello, relay_to } = item {
                    found = Some((hello.from, relay_to.is_some()));
                }
            }));
        }
        let (origin, asks_for_relay) = found?;
        let relay = (0..NODES_MAX as usize).find(|it| received.starts_with(&relay_marker(*it)));
        Some(Self { caller: relay.map_or(Caller::Origin(origin), Caller::Relay), asks_for_relay })
    }
}

/// A frame of padding, which nodes ignore. Its length gives the relay's index.
pub(super) fn relay_marker(index: usize) -> Vec<u8> {
    let mut frame = Vec::new();
    link::write_padding(8 * index as u32, &mut frame);
    frame
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::ClusterId;

    use super::*;

    fn handshake() -> Vec<u8> {
        let hello = link::Hello {
            cluster: ClusterId(1),
            from: NodeId(2),
            to: NodeId(3),
            shard: 0,
            bulk: false,
            protocol: (1, 1),
            features: 0,
            nonce: 0,
        };
        let mut bytes = Vec::new();
        link::write_padding(3072, &mut bytes);
        link::write_hello(&hello, &mut bytes);
        bytes
    }

    fn caller(received: &[u8]) -> Option<Caller> {
        Opening::read(received).map(|opening| opening.caller)
    }

    #[test]
    fn the_caller_is_known_once_the_hello_is_complete() {
        let bytes = handshake();
        assert_eq!((0..bytes.len()).find_map(|end| caller(&bytes[..end])), None);
        assert_eq!(caller(&bytes), Some(Caller::Origin(NodeId(2))));
        assert_eq!(caller(b"GET / HTTP/1.1"), Some(Caller::Origin(NodeId::NONE)));
    }

    #[test]
    fn a_marker_names_the_relay() {
        for index in 0..NODES_MAX as usize {
            let bytes = [relay_marker(index), handshake()].concat();
            assert_eq!(caller(&bytes), Some(Caller::Relay(index)));
        }
    }
}
