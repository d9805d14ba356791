//! What a client says first.

use piccolo_schema::kv::{self, Hello, PREFACE, PROTOCOL};
use piccolo_schema::limits::HELLO_BYTES_MAX;

/// How a conversation begins and how it hands over values.
#[derive(Clone, Default)]
pub struct Greeting {
    /// Of the cluster; empty for none. At most 1 KiB.
    pub password: Vec<u8>,
    /// For people who look at a node's list of clients: visible ASCII, at most 64 bytes.
    pub name: String,
    /// Values above 64 KiB come as [pieces](crate::Event::Piece) instead of whole: who passes them
    /// on need not hold them.
    pub pieces: bool,
}

/// A password is not for logs.
impl std::fmt::Debug for Greeting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { password: _, name, pieces } = self;
        f.debug_struct("Greeting")
            .field("name", name)
            .field("pieces", pieces)
            .finish_non_exhaustive()
    }
}

impl Greeting {
    /// The first bytes of a connection.
    pub(crate) fn hello(self, features: u64) -> Vec<u8> {
        let Self { mut password, mut name, .. } = self;
        password.truncate(HELLO_BYTES_MAX / 4);
        name.retain(|c| c.is_ascii_graphic());
        name.truncate(64);
        let mut outbox = PREFACE.to_vec();
        let hello = Hello { protocol: PROTOCOL, features, password: &password, name: &name };
        kv::write_hello(&hello, &mut outbox);
        outbox
    }
}
