//! Replies, written where they are sent from.

use piccolo_schema::time::UnixMillis;
use piccolo_script::{MEMORY_BYTES_MAX, Shortest};

use crate::long::Long;

/// Bytes in front of a value at most: its kind, twenty digits, and a line end.
const HEADER_BYTES_MAX: usize = 23;

/// Bytes of a reply of one slot at most: what all clients together may always have.
pub const REPLY_BYTES_MAX: usize = 512 << 20;

/// Bytes that [`Reply::double`] writes at most.
pub const DOUBLE_BYTES_MAX: usize = bulk_bytes(Shortest::BYTES_MAX);

/// Writes one reply in the version of the protocol that the connection speaks.
#[derive(Debug)]
pub struct Reply<'a> {
    out: &'a mut Vec<u8>,
    resp3: bool,
    is_for_script: bool,
    /// Of the replies that travel with it.
    bytes_before: u32,
    pieces: Option<&'a mut Vec<Piece>>,
}

/// A value that is not copied into a reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Piece {
    /// So many bytes of the reply come before it, other pieces not counted.
    pub at: usize,
    /// It.
    pub value: Long,
}

impl<'a> Reply<'a> {
    /// A writer that appends to `out`.
    #[inline]
    pub fn new(out: &'a mut Vec<u8>, resp3: bool) -> Self {
        Self { out, resp3, is_for_script: false, bytes_before: 0, pieces: None }
    }

    /// Has long values put into `pieces`, not copied.
    #[must_use]
    #[inline]
    pub fn with_pieces(self, pieces: &'a mut Vec<Piece>) -> Self {
        Self { pieces: Some(pieces), ..self }
    }

    /// Is read by a script, and so has no more [room](Self::room) than that has memory.
    #[must_use]
    pub fn for_script(self) -> Self {
        Self { is_for_script: true, ..self }
    }

    /// Whether a script reads it.
    pub fn is_for_script(&self) -> bool {
        self.is_for_script
    }

    /// Shares its [room](Self::room) with so many bytes of other replies, as in a transaction.
    #[must_use]
    pub fn behind(self, bytes: usize) -> Self {
        Self { bytes_before: bytes.try_into().unwrap_or(u32::MAX), ..self }
    }

    /// What this reply may take of `bytes_max`. Who writes much asks before.
    pub fn room(&self, bytes_max: usize) -> usize {
        let taken = if self.is_for_script { MEMORY_BYTES_MAX } else { usize::MAX };
        bytes_max.min(taken).saturating_sub(self.bytes_before as usize)
    }

    /// Whether the connection speaks version 3.
    pub fn resp3(&self) -> bool {
        self.resp3
    }

    /// A short text without line ends.
    pub fn status(&mut self, text: &str) {
        self.out.push(b'+');
        self.out.extend_from_slice(text.as_bytes());
        self.end();
    }

    /// The status `OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.out.extend_from_slice(b"+OK\r\n");
    }

    /// An error: its code in capitals, a space, and a text, in which line ends become spaces.
    pub fn error(&mut self, text: &str) {
        self.out.push(b'-');
        self.out.extend(text.bytes().map(|b| if matches!(b, b'\r' | b'\n') { b' ' } else { b }));
        self.end();
    }

    /// Bytes written so far, replies before this one included.
    pub fn written(&self) -> usize {
        self.out.len()
    }

    /// Takes back what was written behind so many bytes.
    pub fn take_back(&mut self, bytes: usize) {
        self.out.truncate(bytes);
    }

    /// The error in place of a reply of more than `bytes_max`.
    pub fn too_long(&mut self, bytes_max: usize) {
        self.error(&format!(
            "ERR the reply is longer than {bytes_max} bytes: ask for fewer keys at once"
        ));
    }

    /// Bytes.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.out.reserve(bytes.len() + HEADER_BYTES_MAX + 2);
        self.header(b'$', bytes.len() as i64);
        self.out.extend_from_slice(bytes);
        self.end();
    }

    /// Bytes, or no value.
    #[inline]
    pub fn bulk_or_null(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    /// Bytes that others hold, too.
    pub fn shared(&mut self, value: &Long) {
        let Some(pieces) = &mut self.pieces else { return self.bulk(value) };
        let mut digits = itoa::Buffer::new();
        self.out.push(b'$');
        self.out.extend_from_slice(digits.format(value.len()).as_bytes());
        self.out.extend_from_slice(b"\r\n");
        pieces.push(Piece { at: self.out.len(), value: value.clone() });
        self.end();
    }

    /// No value.
    #[inline]
    pub fn null(&mut self) {
        self.out.extend_from_slice(if self.resp3 { b"_\r\n" } else { b"$-1\r\n" });
    }

    /// No array.
    pub fn null_array(&mut self) {
        self.out.extend_from_slice(if self.resp3 { b"_\r\n" } else { b"*-1\r\n" });
    }

    /// An integer.
    #[inline]
    pub fn integer(&mut self, value: i64) {
        self.header(b':', value);
    }

    /// An integer that counts something.
    #[inline]
    pub fn count(&mut self, count: usize) {
        self.integer(count as i64);
    }

    /// The start of an array of `items` values, which must follow.
    pub fn array(&mut self, items: usize) {
        self.header(b'*', items as i64);
    }

    /// The start of a map of `pairs` pairs, which must follow; a flat array in version 2.
    pub fn map(&mut self, pairs: usize) {
        if self.resp3 {
            self.header(b'%', pairs as i64);
        } else {
            self.array(2 * pairs);
        }
    }

    /// The start of a set of `items` values, which must follow; an array in version 2.
    pub fn set(&mut self, items: usize) {
        self.header(if self.resp3 { b'~' } else { b'*' }, items as i64);
    }

    /// True or false; 1 or 0 in version 2.
    pub fn boolean(&mut self, value: bool) {
        if self.resp3 {
            self.out.extend_from_slice(if value { b"#t\r\n" } else { b"#f\r\n" });
        } else {
            self.integer(i64::from(value));
        }
    }

    /// A number with a fraction; its text in version 2.
    pub fn double(&mut self, value: f64) {
        if self.resp3 {
            self.out.push(b',');
            self.out.extend_from_slice(&Shortest::of(value));
            self.end();
        } else {
            self.double_as_text(value);
        }
    }

    /// The text of a number with a fraction, in both versions.
    pub fn double_as_text(&mut self, value: f64) {
        self.bulk(&Shortest::of(value));
    }

    /// A number with a fraction, or no value.
    pub fn double_or_null(&mut self, value: Option<f64>) {
        match value {
            Some(value) => self.double(value),
            None => self.null(),
        }
    }

    /// Text meant for people, `kind` (three letters, such as `txt`) saying how to show it.
    pub fn verbatim(&mut self, kind: [u8; 3], text: &str) {
        if self.resp3 {
            self.header(b'=', text.len() as i64 + 4);
            self.out.extend_from_slice(&kind);
            self.out.push(b':');
            self.out.extend_from_slice(text.as_bytes());
            self.end();
        } else {
            self.bulk(text.as_bytes());
        }
    }

    /// A time in seconds and microseconds.
    pub fn time(&mut self, UnixMillis(wall): UnixMillis) {
        self.time_micros(wall * 1000);
    }

    /// The same, from microseconds since 1970.
    pub fn time_micros(&mut self, micros: u64) {
        self.array(2);
        self.bulk((micros / 1_000_000).to_string().as_bytes());
        self.bulk((micros % 1_000_000).to_string().as_bytes());
    }

    /// A reply already written, by another shard or node, in the same version of the protocol.
    pub fn raw(&mut self, reply: &[u8]) {
        self.out.extend_from_slice(reply);
    }

    #[inline]
    fn header(&mut self, kind: u8, value: i64) {
        if let 0..1000 = value {
            return self.short_header(kind, value as u16);
        }
        let mut digits = itoa::Buffer::new();
        self.out.push(kind);
        self.out.extend_from_slice(digits.format(value).as_bytes());
        self.end();
    }

    /// Written as one word, of which what is too much is cut off: copying a few bytes of unknown
    /// number takes longer.
    #[inline]
    fn short_header(&mut self, kind: u8, value: u16) {
        let digit = |at: u16| b'0' + (value / at % 10) as u8;
        let (word, bytes) = match value {
            0..10 => ([kind, digit(1), b'\r', b'\n', 0, 0, 0, 0], 4),
            10..100 => ([kind, digit(10), digit(1), b'\r', b'\n', 0, 0, 0], 5),
            _ => ([kind, digit(100), digit(10), digit(1), b'\r', b'\n', 0, 0], 6),
        };
        let before = self.out.len();
        self.out.extend_from_slice(&word);
        self.out.truncate(before + bytes);
    }

    #[inline]
    fn end(&mut self) {
        self.out.extend_from_slice(b"\r\n");
    }
}

/// Bytes that [`Reply::bulk`] writes for so many.
#[inline]
pub const fn bulk_bytes(bytes: usize) -> usize {
    "$0\r\n\r\n".len() + (bytes | 1).ilog10() as usize + bytes
}

/// A reply with its pieces in their places.
pub fn whole(bytes: &[u8], pieces: &[Piece]) -> Vec<u8> {
    let (mut whole, mut from) = (Vec::new(), 0);
    for Piece { at, value } in pieces {
        whole.reserve_exact(at - from + value.len() + 2);
        whole.extend_from_slice(&bytes[from..*at]);
        whole.extend_from_slice(value);
        from = *at;
    }
    whole.extend_from_slice(&bytes[from..]);
    whole
}
