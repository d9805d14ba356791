//! Learns which keys of the target have changed without the import: by another client's write, by
//! a late write of a lost connection, by eviction or by expiry.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_resp::value;

use crate::transfer::error::ImportError;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::info::Info;
use crate::transfer::remote::socket::{RespSocket, encode_command, is_error};

/// With more names than this, comparing all keys takes about as long.
const NAME_BYTES_MAX: usize = 16 << 20;
const NAME_OVERHEAD_BYTES: usize = 64;

/// The subscriber that gets the invalidations of the connection that writes. If the target cannot
/// buffer them for a whole round, it closes the socket, and any key may have changed.
pub(super) struct Tracking(RespSocket);

impl Tracking {
    /// Turns on tracking for the current socket of `writer`, whose `info` is current.
    pub(super) fn start(
        writer: &mut RetryingConnection,
        info: &Info,
        timeout: Duration,
    ) -> Result<Self, ImportError> {
        let mut listener = RetryingConnection::new(writer.address.clone(), timeout);
        if Info::fetch(&mut listener)?.run_id() != info.run_id() {
            return Err(writer.address.unusable_error("leads to several servers"));
        }
        let reply = call(&mut listener, &[b"CLIENT", b"ID"])?;
        let id = value::integer(&reply).ok_or_else(|| listener.unexpected_reply_error(&reply))?;
        call(&mut listener, &[b"SUBSCRIBE", b"__redis__:invalidate"])?;
        let (id, socket) = (id.to_string(), listener.into_socket()?);
        call(writer, &[b"CLIENT", b"TRACKING", b"OFF"])?;
        call(
            writer,
            &[b"CLIENT", b"TRACKING", b"ON", b"REDIRECT", id.as_bytes(), b"BCAST", b"NOLOOP"],
        )?;
        Ok(Self(socket))
    }

    /// The names since the last call, which have no database; `None` if any key may have changed.
    pub(super) fn take(&mut self) -> Option<BTreeSet<Vec<u8>>> {
        self.0.send([&encode_command(&[b"PING"])]).ok()?;
        let (mut names, mut bytes) = (BTreeSet::new(), 0);
        while bytes < NAME_BYTES_MAX {
            let message = self.0.receive().ok()?;
            if value::bulk(value::array_items(message)?.next()?)? == b"pong" {
                return Some(names);
            }
            for name in parse_names(message)? {
                bytes +=
                    if names.insert(name.into()) { name.len() + NAME_OVERHEAD_BYTES } else { 0 };
            }
        }
        None
    }
}

fn call(server: &mut RetryingConnection, words: &[&[u8]]) -> Result<Vec<u8>, ImportError> {
    let reply = server.call(words)?;
    if is_error(&reply) { Err(server.unexpected_reply_error(&reply)) } else { Ok(reply) }
}

/// `None` for the message that invalidates all keys.
fn parse_names(message: &[u8]) -> Option<Vec<&[u8]>> {
    let payload = value::array_items(message)?.nth(2).filter(|it| !it.starts_with(b"*-"))?;
    value::array_items(payload)?.map(value::bulk).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_names_unless_it_invalidates_all_keys() {
        let parse = |payload: &str| {
            let message = format!("*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n{payload}");
            parse_names(message.as_bytes()).map(|names| names.concat())
        };
        assert_eq!(parse("*2\r\n$1\r\na\r\n$1\r\nb\r\n"), Some(b"ab".to_vec()));
        assert_eq!([parse("*-1\r\n"), parse("$-1\r\n")], [None, None]);
    }
}
