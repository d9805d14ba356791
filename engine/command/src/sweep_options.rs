//! Parsing of the arguments of the whole-keyspace commands SCAN, FLUSHDB and FLUSHALL.

use piccolo_resp::{Args, number};

const SYNTAX: &str = "ERR syntax error";

/// `cursor [MATCH pattern] [COUNT count] [TYPE type]`
pub struct ScanOptions<'a> {
    pub cursor: u64,
    pub count: usize,
    /// MATCH and TYPE, each followed by its operand.
    pub filter: Vec<&'a [u8]>,
}

impl<'a> ScanOptions<'a> {
    pub fn parse(args: &Args<'a>) -> Result<Self, &'static str> {
        let cursor = cursor(args.get(1)).ok_or("ERR invalid cursor")?;
        let (mut count, mut filter) = (10, Vec::new());
        let mut rest = args.iter().skip(2);
        while let (Some(option), value) = (rest.next(), rest.next()) {
            let value = value.ok_or(SYNTAX)?;
            if option.eq_ignore_ascii_case(b"count") {
                let given = number::parse_i64(value)
                    .ok_or("ERR value is not an integer or out of range")?;
                count = usize::try_from(given).ok().filter(|count| *count > 0).ok_or(SYNTAX)?;
            } else if option.eq_ignore_ascii_case(b"match") || option.eq_ignore_ascii_case(b"type")
            {
                filter.extend([option, value]);
            } else {
                return Err(SYNTAX);
            }
        }
        Ok(Self { cursor, count, filter })
    }
}

/// Checks that the arguments from `index` on are just `[SYNC | ASYNC]`.
pub fn check_flush_mode(args: &Args<'_>, index: usize) -> Result<(), &'static str> {
    let is_mode =
        |word: &[u8]| word.eq_ignore_ascii_case(b"sync") || word.eq_ignore_ascii_case(b"async");
    (args.len() <= index + 1 && args.iter().skip(index).all(is_mode)).then_some(()).ok_or(SYNTAX)
}

/// Parses a cursor as Redis does: an empty string is 0, and a negative number wraps around, which
/// puts it past every key.
pub(super) fn cursor(text: &[u8]) -> Option<u64> {
    match text {
        b"" => Some(0),
        [b'-', digits @ ..] => number::parse_u64(digits).map(u64::wrapping_neg),
        _ => number::parse_u64(text),
    }
}
