//! A parsed reply, for comparisons that ignore order or number formatting.

use piccolo_resp::value;

#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct ParsedReply {
    /// The reply with each bulk string and double reduced to its type byte.
    pub(crate) shape: Vec<u8>,
    /// The contents of the bulk strings and doubles.
    pub(crate) texts: Vec<Vec<u8>>,
}

impl ParsedReply {
    pub(crate) fn new(mut reply: &[u8]) -> Self {
        let mut parsed = Self::default();
        while let Some(line) = reply.split_inclusive(|byte| *byte == b'\n').next() {
            let bytes = if line[0] == b'$' { value::skip(reply).ok().flatten() } else { None };
            let (item, rest) = reply.split_at(bytes.unwrap_or(line.len()));
            let text = value::bulk(item).or(line.trim_ascii_end().strip_prefix(b","));
            parsed.shape.extend(if text.is_some() { &item[..1] } else { item });
            parsed.texts.extend(text.map(<[u8]>::to_vec));
            reply = rest;
        }
        parsed
    }

    /// Parses a reply and normalizes its scores: Redis 7.0 writes 17 digits, and keeps the sign of
    /// a zero only in large sorted sets.
    pub(crate) fn as_numbers(reply: &[u8]) -> Self {
        let mut parsed = Self::new(reply);
        for text in &mut parsed.texts {
            if let Ok(number) = String::from_utf8_lossy(text).parse::<f64>() {
                *text = (number + 0.0).to_string().into_bytes();
            }
        }
        parsed
    }

    /// Sorts the strings in groups of `width`, which are aligned to the end.
    pub(crate) fn sorted(self, width: usize) -> Self {
        let mut groups: Vec<_> = self.texts.rchunks(width).collect();
        groups.sort_unstable();
        Self { texts: groups.concat(), shape: self.shape }
    }
}
