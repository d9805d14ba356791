//! Base64 (RFC 4648, 4) for bytes that JSON cannot hold.

use base64::engine::general_purpose::STANDARD;
use base64::{DecodeError, Engine as _};

/// `bytes` in base64, padded.
pub(crate) fn encode(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Decodes `text`.
///
/// # Errors
///
/// `text` is not padded base64.
pub(crate) fn decode(text: &str) -> Result<Vec<u8>, DecodeError> {
    STANDARD.decode(text)
}

/// A streaming encoder for input that arrives in chunks.
#[derive(Debug, Default)]
pub(crate) struct Encoder {
    /// The remainder of the input: fewer than the three bytes that make four digits.
    remainder: Vec<u8>,
}

impl Encoder {
    /// Adds `chunk`, and returns the digits that are now complete.
    pub(crate) fn push(&mut self, chunk: &[u8]) -> String {
        self.remainder.extend_from_slice(chunk);
        let whole = self.remainder.len() / 3 * 3;
        encode(self.remainder.drain(..whole).as_slice())
    }

    /// The last digits, with padding.
    pub(crate) fn finish(self) -> String {
        encode(&self.remainder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn bytes_round_trip_in_any_chunking(chunks: Vec<Vec<u8>>) {
            let mut encoder = Encoder::default();
            let text: String = chunks.iter().map(|chunk| encoder.push(chunk)).collect();
            prop_assert_eq!(decode(&(text + &encoder.finish())), Ok(chunks.concat()));
        }
    }
}
