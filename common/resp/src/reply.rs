//! Encodes RESP replies directly into the output buffer.

use piccolo_schema::long_value::LongValue;
use piccolo_schema::time::UnixMillis;

use crate::double::Shortest;

/// The default maximum size of a reply to a script: the memory limit of its VM.
pub const SCRIPT_REPLY_BYTES_MAX: usize = 64 << 20;

/// The maximum size of a value's header: the type byte, twenty digits and CRLF.
const HEADER_BYTES_MAX: usize = 23;

/// The maximum size of a reply from one slot: the buffer budget that all clients together always
/// have.
pub const REPLY_BYTES_MAX: usize = 512 << 20;

/// The most bytes that [`Reply::double`] writes.
pub const DOUBLE_BYTES_MAX: usize = bulk_bytes(Shortest::BYTES_MAX);

/// Writes one reply in the connection's protocol version.
#[derive(Debug)]
pub struct Reply<'a> {
    out: &'a mut Vec<u8>,
    resp3: bool,
    /// The memory limit of the script that reads the reply; 0 if a client does.
    script_mebibytes: u16,
    /// A shared value and the bytes around it are sent in one write.
    has_vectored_writes: bool,
    /// The size of earlier replies that are sent together with this one.
    earlier_reply_bytes: u32,
    /// Collects the long values that are sent by reference; with `None` they are copied to `out`.
    chunks: Option<&'a mut Vec<ValueChunk>>,
}

/// A long value that a reply references instead of copying it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ValueChunk {
    /// The offset in the reply at which it belongs, not counting other shared values.
    pub at: usize,
    /// The value.
    pub value: LongValue,
}

impl<'a> Reply<'a> {
    /// A writer that appends to `out`.
    #[inline]
    pub fn new(out: &'a mut Vec<u8>, resp3: bool) -> Self {
        Self {
            out,
            resp3,
            script_mebibytes: 0,
            has_vectored_writes: false,
            earlier_reply_bytes: 0,
            chunks: None,
        }
    }

    /// Collects long values in the given list instead of copying them.
    #[must_use]
    #[inline]
    pub fn with_chunks(self, chunks: &'a mut Vec<ValueChunk>) -> Self {
        Self { chunks: Some(chunks), ..self }
    }

    /// Says whether a shared value and the bytes around it are sent in one write.
    #[must_use]
    #[inline]
    pub fn with_vectored_writes(self, has_vectored_writes: bool) -> Self {
        Self { has_vectored_writes, ..self }
    }

    /// Whether [`Self::shared`] would cost no further write.
    pub fn shares_without_extra_write(&self) -> bool {
        self.has_vectored_writes && self.chunks.as_ref().is_some_and(|chunks| chunks.is_empty())
    }

    /// Marks the reply as read by a script, which caps its [budget](Self::budget) at the script's
    /// memory limit.
    #[must_use]
    pub fn for_script(self) -> Self {
        self.for_script_with_limit(SCRIPT_REPLY_BYTES_MAX)
    }

    /// As [`Self::for_script`], for a limit of `bytes`, rounded up to whole MiB. A limit above the
    /// default replaces those of commands.
    #[must_use]
    pub fn for_script_with_limit(self, bytes: usize) -> Self {
        let script_mebibytes = bytes.div_ceil(1 << 20).max(1).try_into().unwrap_or(u16::MAX);
        Self { script_mebibytes, ..self }
    }

    /// Whether a script reads it.
    pub fn is_for_script(&self) -> bool {
        self.script_mebibytes > 0
    }

    /// Charges `bytes` of earlier replies to the [budget](Self::budget), as in a transaction.
    #[must_use]
    pub fn after(self, bytes: usize) -> Self {
        Self { earlier_reply_bytes: bytes.try_into().unwrap_or(u32::MAX), ..self }
    }

    /// How much of `bytes_max` this reply may use. A command checks it before writing a large
    /// reply.
    pub fn budget(&self, bytes_max: usize) -> usize {
        let bytes_max = match usize::from(self.script_mebibytes) << 20 {
            0 => bytes_max,
            raised if raised > SCRIPT_REPLY_BYTES_MAX => raised,
            of_script => bytes_max.min(of_script),
        };
        bytes_max.saturating_sub(self.earlier_reply_bytes as usize)
    }

    /// Whether the connection uses RESP3.
    pub fn resp3(&self) -> bool {
        self.resp3
    }

    /// Writes a simple string, which must not contain a line end.
    pub fn status(&mut self, text: &str) {
        self.out.push(b'+');
        self.out.extend_from_slice(text.as_bytes());
        self.write_crlf();
    }

    /// Writes `+OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.out.extend_from_slice(b"+OK\r\n");
    }

    /// Writes an error: an uppercase code, a space and a message. Line ends become spaces.
    pub fn error(&mut self, text: &str) {
        self.out.push(b'-');
        self.out.extend(text.bytes().map(|b| if matches!(b, b'\r' | b'\n') { b' ' } else { b }));
        self.write_crlf();
    }

    /// The length of the output buffer, including earlier replies.
    pub fn written(&self) -> usize {
        self.out.len()
    }

    /// Truncates the output buffer to `bytes`, discarding what was written after that.
    pub fn truncate(&mut self, bytes: usize) {
        self.out.truncate(bytes);
    }

    /// Like [`Self::truncate`], and returns what is removed. That must hold no shared value.
    pub fn split_off(&mut self, bytes: usize) -> Vec<u8> {
        self.out.split_off(bytes)
    }

    /// Writes the error that replaces a reply longer than `bytes_max`.
    pub fn too_long(&mut self, bytes_max: usize) {
        self.error(&format!(
            "ERR the reply is longer than {bytes_max} bytes: request fewer keys at once"
        ));
    }

    /// Writes a bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.out.reserve(bytes.len() + HEADER_BYTES_MAX + 2);
        self.write_header(b'$', bytes.len() as i64);
        self.out.extend_from_slice(bytes);
        self.write_crlf();
    }

    /// Writes a bulk string that is stored in parts. `append` must append exactly `bytes` bytes.
    #[inline]
    pub fn bulk_from(&mut self, bytes: usize, append: impl FnOnce(&mut Vec<u8>)) {
        self.out.reserve(bytes + HEADER_BYTES_MAX + 2);
        self.write_header(b'$', bytes as i64);
        let end = self.out.len() + bytes;
        append(self.out);
        debug_assert_eq!(self.out.len(), end);
        self.write_crlf();
    }

    /// Writes a bulk string, or null.
    #[inline]
    pub fn bulk_or_null(&mut self, bytes: Option<&[u8]>) {
        match bytes {
            Some(bytes) => self.bulk(bytes),
            None => self.null(),
        }
    }

    /// Writes a long value as a bulk string, by reference if possible.
    pub fn shared(&mut self, value: &LongValue) {
        let Some(chunks) = &mut self.chunks else { return self.bulk(value) };
        let mut digits = itoa::Buffer::new();
        self.out.push(b'$');
        self.out.extend_from_slice(digits.format(value.len()).as_bytes());
        self.out.extend_from_slice(b"\r\n");
        chunks.push(ValueChunk { at: self.out.len(), value: value.clone() });
        self.write_crlf();
    }

    /// Writes null; the null bulk string in RESP2.
    #[inline]
    pub fn null(&mut self) {
        self.out.extend_from_slice(if self.resp3 { b"_\r\n" } else { b"$-1\r\n" });
    }

    /// Writes null; the null array in RESP2.
    pub fn null_array(&mut self) {
        self.out.extend_from_slice(if self.resp3 { b"_\r\n" } else { b"*-1\r\n" });
    }

    /// Writes an integer.
    #[inline]
    pub fn integer(&mut self, value: i64) {
        self.write_header(b':', value);
    }

    /// Writes a count as an integer.
    #[inline]
    pub fn count(&mut self, count: usize) {
        self.integer(count as i64);
    }

    /// Writes the header of an array of `items` values, which must follow.
    pub fn array(&mut self, items: usize) {
        self.write_header(b'*', items as i64);
    }

    /// Writes the header of a map of `pairs` pairs, which must follow; a flat array in RESP2.
    pub fn map(&mut self, pairs: usize) {
        if self.resp3 {
            self.write_header(b'%', pairs as i64);
        } else {
            self.array(2 * pairs);
        }
    }

    /// Writes the name of a map's field. Returns the reply, to which the caller writes the value.
    pub fn field(&mut self, name: &str) -> &mut Self {
        self.bulk(name.as_bytes());
        self
    }

    /// Writes an array of bulk strings.
    pub fn bulk_array(&mut self, items: &[impl AsRef<[u8]>]) {
        self.array(items.len());
        for item in items {
            self.bulk(item.as_ref());
        }
    }

    /// Writes the header of a set of `items` values, which must follow; an array in RESP2.
    pub fn set(&mut self, items: usize) {
        self.write_header(if self.resp3 { b'~' } else { b'*' }, items as i64);
    }

    /// Writes a boolean; 1 or 0 in RESP2.
    pub fn boolean(&mut self, value: bool) {
        if self.resp3 {
            self.out.extend_from_slice(if value { b"#t\r\n" } else { b"#f\r\n" });
        } else {
            self.integer(i64::from(value));
        }
    }

    /// Writes a double; a bulk string in RESP2.
    pub fn double(&mut self, value: f64) {
        if self.resp3 {
            self.out.push(b',');
            self.out.extend_from_slice(&Shortest::of(value));
            self.write_crlf();
        } else {
            self.double_as_text(value);
        }
    }

    /// Writes a double as a bulk string, in both protocol versions.
    pub fn double_as_text(&mut self, value: f64) {
        self.bulk(&Shortest::of(value));
    }

    /// Writes a double, or null.
    pub fn double_or_null(&mut self, value: Option<f64>) {
        match value {
            Some(value) => self.double(value),
            None => self.null(),
        }
    }

    /// Writes a verbatim string whose format is `kind`, such as `txt`; a bulk string in RESP2.
    pub fn verbatim(&mut self, kind: [u8; 3], text: &str) {
        if self.resp3 {
            self.write_header(b'=', text.len() as i64 + 4);
            self.out.extend_from_slice(&kind);
            self.out.push(b':');
            self.out.extend_from_slice(text.as_bytes());
            self.write_crlf();
        } else {
            self.bulk(text.as_bytes());
        }
    }

    /// Writes a time as an array of seconds and microseconds.
    pub fn time(&mut self, UnixMillis(wall): UnixMillis) {
        self.time_micros(wall * 1000);
    }

    /// Like [`Self::time`], from microseconds since the Unix epoch.
    pub fn time_micros(&mut self, micros: u64) {
        self.array(2);
        self.bulk((micros / 1_000_000).to_string().as_bytes());
        self.bulk((micros % 1_000_000).to_string().as_bytes());
    }

    /// Appends a reply that another shard or node has encoded in the same protocol version.
    pub fn raw(&mut self, reply: &[u8]) {
        self.out.extend_from_slice(reply);
    }

    /// Writes one RESP line: the type byte `kind`, a decimal number and CRLF.
    #[inline]
    fn write_header(&mut self, kind: u8, value: i64) {
        if let 0..1000 = value {
            return self.write_short_header(kind, value as u16);
        }
        let mut digits = itoa::Buffer::new();
        self.out.push(kind);
        self.out.extend_from_slice(digits.format(value).as_bytes());
        self.write_crlf();
    }

    /// Writes a type byte, a number below 1000 and CRLF.
    /// Writes eight bytes and truncates the excess, which is faster than a variable-length copy.
    #[inline]
    fn write_short_header(&mut self, kind: u8, value: u16) {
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
    fn write_crlf(&mut self) {
        self.out.extend_from_slice(b"\r\n");
    }
}

/// The number of bytes that [`Reply::bulk`] writes for a value of this length.
#[inline]
pub const fn bulk_bytes(bytes: usize) -> usize {
    "$0\r\n\r\n".len() + (bytes | 1).ilog10() as usize + bytes
}

/// Assembles a contiguous reply by copying its shared values into place.
pub fn concatenated(bytes: &[u8], chunks: &[ValueChunk]) -> Vec<u8> {
    let (mut concatenated, mut from) = (Vec::new(), 0);
    for ValueChunk { at, value } in chunks {
        concatenated.reserve_exact(at - from + value.len() + 2);
        concatenated.extend_from_slice(&bytes[from..*at]);
        concatenated.extend_from_slice(value);
        from = *at;
    }
    concatenated.extend_from_slice(&bytes[from..]);
    concatenated
}
