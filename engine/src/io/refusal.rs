//! The reply to a client whose connection is refused.

use mio::net::TcpStream;
use piccolo_schema::kv::{self, PREFACE, Reason, Refusal};

/// Encodes the reply to a refused client. A client that has not sent the native preface gets RESP,
/// which native clients also understand before the greeting. If the node is leaving, such a client
/// gets no reply: on a closed connection it reconnects, to this node or the next, whereas an error
/// reply would reach the user.
pub(super) fn encode_refusal(stream: &TcpStream, reason: Reason, detail: &str) -> Vec<u8> {
    let mut first = [0];
    if matches!(stream.peek(&mut first), Ok(1)) && first[0] == PREFACE[0] {
        let mut reply = Vec::new();
        kv::write_refusal(&Refusal { reason, detail }, &mut reply);
        return reply;
    }
    if reason == Reason::Leaving {
        return Vec::new();
    }
    format!("-ERR {detail}\r\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::{TcpListener, TcpStream as StdTcpStream};

    use piccolo_schema::kv::Item;

    use super::*;

    /// The reply to a client that has sent `first`.
    fn reply_to(first: &[u8], reason: Reason) -> Vec<u8> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = StdTcpStream::connect(listener.local_addr().unwrap()).unwrap();
        client.write_all(first).unwrap();
        let (stream, _) = listener.accept().unwrap();
        if !first.is_empty() {
            // Wait until the bytes have arrived.
            stream.peek(&mut [0]).unwrap();
        }
        stream.set_nonblocking(true).unwrap();
        encode_refusal(&TcpStream::from_std(stream), reason, "why")
    }

    #[test]
    fn a_client_that_sent_the_preface_gets_a_native_refusal() {
        let reply = reply_to(&PREFACE, Reason::Leaving);
        let mut reasons = Vec::new();
        kv::read(&reply, |item| match item {
            Item::Refuse(refusal) => reasons.push(refusal.reason),
            other => panic!("{other:?}"),
        })
        .unwrap();
        assert_eq!(reasons, [Reason::Leaving]);
    }

    #[test]
    fn other_clients_get_a_resp_error_or_a_closed_connection() {
        for first in [&b""[..], b"*1\r\n"] {
            assert_eq!(reply_to(first, Reason::Busy), b"-ERR why\r\n");
            assert_eq!(reply_to(first, Reason::Leaving), b"");
        }
    }
}
