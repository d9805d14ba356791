//! The payload of FUNCTION DUMP: the source of each library as in an RDB file, then the footer.

use super::footer;
use super::input::Input;
use super::reader::OPCODE_FUNCTION_LIBRARY;

/// Why a payload is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PayloadError {
    /// Its version is unknown, or its checksum is wrong.
    Footer,
    /// It holds something other than libraries.
    OtherType,
    /// A source is truncated, or cannot be decompressed.
    Damaged,
    /// The sources exceed the limit.
    TooLarge,
}

/// The payload with these sources.
pub fn encode<'a>(sources: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut payload = Vec::new();
    for source in sources {
        payload.push(OPCODE_FUNCTION_LIBRARY);
        super::encode::string(source, &mut payload);
    }
    footer::append(&mut payload, footer::PORTABLE_VERSION);
    payload
}

/// The sources in a payload, which may take about `bytes_max` of memory together.
///
/// # Errors
///
/// If the payload is not a dump of functions, or is too large.
pub fn decode(payload: &[u8], mut bytes_max: usize) -> Result<Vec<Vec<u8>>, PayloadError> {
    let (body, _) = footer::verify(payload).ok_or(PayloadError::Footer)?;
    let (mut input, mut sources) = (Input::new(body), Vec::new());
    while let Ok(opcode) = input.read_byte() {
        if opcode != OPCODE_FUNCTION_LIBRARY {
            return Err(PayloadError::OtherType);
        }
        bytes_max = bytes_max.checked_sub(size_of::<Vec<u8>>()).ok_or(PayloadError::TooLarge)?;
        let source = input.read_string(bytes_max).or(Err(PayloadError::Damaged))?;
        let source = source.ok_or(PayloadError::TooLarge)?;
        bytes_max -= source.len();
        sources.push(source);
    }
    Ok(sources)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_payload_is_refused_with_its_cause() {
        let decode_body = |body: &[u8]| {
            let mut payload = body.to_vec();
            footer::append(&mut payload, footer::PORTABLE_VERSION);
            decode(&payload, 100)
        };
        assert_eq!(decode_body(b"\xf5\x02ab"), Ok(vec![b"ab".to_vec()]));
        assert_eq!(decode_body(b"\xf5\x03ab"), Err(PayloadError::Damaged));
        assert_eq!(decode_body(b"\x00\x02ab"), Err(PayloadError::OtherType));
        assert_eq!(decode_body(&b"\xf5\x00".repeat(9)), Err(PayloadError::TooLarge));
        assert_eq!(decode(b"\xf5\x02ab", 100), Err(PayloadError::Footer));
    }
}
