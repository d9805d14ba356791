//! The client's side of the handshake.

use piccolo_schema::kv::{self, Hello, PREFACE, PROTOCOL};
use piccolo_schema::limits::HELLO_BYTES_MAX;

/// The handshake options of a connection, and how it delivers long values.
#[derive(Clone, Default)]
pub struct Greeting {
    /// The user's password; empty for none. At most 1 KiB.
    pub password: Vec<u8>,
    /// The name shown in a node's list of clients: visible ASCII, at most 64 bytes.
    pub name: String,
    /// Deliver values above 64 KiB in [chunks](crate::Event::Piece), so that a proxy need not
    /// buffer them.
    pub pieces: bool,
}

/// Omits the password, which must not appear in logs.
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
    /// The first bytes of a connection: the preface and the hello. Silently cuts the password to 1
    /// KiB, and the name to its first 64 visible ASCII characters.
    pub(crate) fn hello(self, user: &[u8], features: u64) -> Vec<u8> {
        let (name, mut password) = (self.visible_name(), self.password);
        password.truncate(HELLO_BYTES_MAX / 4);
        let mut outbox = PREFACE.to_vec();
        let hello = Hello { protocol: PROTOCOL, features, password: &password, name: &name };
        kv::write_hello_as(user, &hello, &mut outbox);
        outbox
    }

    /// The part of the name that a node accepts.
    pub(crate) fn visible_name(&self) -> String {
        self.name.chars().filter(char::is_ascii_graphic).take(64).collect()
    }
}
