//! The parser's fast path for pipelines that repeat one command: a cache of the command's prefix.

use super::parse::{Parsed, Parser};
use super::{Args, Span};

/// The number of bytes compared at once, which is also the longest prefix that is cached.
const CACHED_PREFIX_BYTES_MAX: usize = size_of::<u128>();

/// The encoded argument count and name of a command, with the result of looking the name up. The
/// next command usually starts with the same bytes, and then skips that parsing and lookup.
#[derive(Clone, Copy, Debug)]
pub struct CommandPrefix<T> {
    /// The encoded argument count and name, as a little-endian integer padded with zeros.
    bytes: u128,
    /// The bits of `bytes` that belong to the prefix.
    mask: u128,
    /// The number of arguments, including the name.
    argument_count: u32,
    /// The position of the name, relative to the start of the command.
    name: Span,
    /// The cached result of looking up the command's name.
    pub meaning: T,
}

impl<T> CommandPrefix<T> {
    /// The prefix of the command `args`, which starts at `buffer[from]`. `None` if it is an inline
    /// command, the prefix is too long, or the buffer has fewer than 16 bytes from there.
    pub fn new(buffer: &[u8], from: usize, args: &Args<'_>, meaning: T) -> Option<Self> {
        let name = args.span(0);
        let start = (name.start as usize).checked_sub(from)?;
        let length = start + name.bytes as usize + 2;
        if buffer[from] != b'*' || length > CACHED_PREFIX_BYTES_MAX {
            return None;
        }
        let mask = u128::MAX >> (8 * (CACHED_PREFIX_BYTES_MAX - length));
        let name = Span { start: start as u32, ..name };
        let bytes = load_u128_at(buffer, from)? & mask;
        Some(Self { bytes, mask, argument_count: args.len() as u32, name, meaning })
    }

    /// Parses the command at `buffer[from..]` if it has this prefix and is complete. Appends to
    /// `spans` and returns exactly what [`Parser::next`] would.
    #[inline]
    pub fn read(
        &self,
        parser: &Parser,
        buffer: &[u8],
        from: usize,
        spans: &mut Vec<Span>,
    ) -> Option<Parsed> {
        if load_u128_at(buffer, from)? & self.mask != self.bytes {
            return None;
        }
        let name = Span { start: self.name.start + from as u32, ..self.name };
        let arguments = self.argument_count as usize;
        let end = parser.parse_after_name(buffer, from, name, arguments, spans)?;
        Some(Parsed::Command { end, arguments })
    }
}

#[inline]
fn load_u128_at(buffer: &[u8], from: usize) -> Option<u128> {
    Some(u128::from_le_bytes(*buffer.get(from..)?.first_chunk()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inline::encode_as_array;
    use crate::parse::Limits;
    use proptest::prelude::*;

    fn command() -> impl Strategy<Value = Vec<Vec<u8>>> {
        let name = prop::sample::select(vec!["get", "GET", "set", "incr", "getset", "getrange"]);
        let arguments = prop::collection::vec(prop::collection::vec(any::<u8>(), 0..30), 0..4);
        (name, arguments)
            .prop_map(|(name, arguments)| [vec![name.as_bytes().to_vec()], arguments].concat())
    }

    proptest! {
        /// A command with a cached prefix parses exactly as it does without the cache.
        #[test]
        fn a_cached_prefix_does_not_change_the_result(
            commands in prop::collection::vec(command(), 1..20),
            missing in 0_usize..40,
            garbage in prop::option::of((any::<prop::sample::Index>(), any::<u8>())),
        ) {
            let mut input: Vec<u8> = commands.iter().flat_map(|c| encode_as_array(c)).collect();
            input.truncate(input.len() - missing.min(input.len()));
            if let Some((at, byte)) = garbage.filter(|_| !input.is_empty()) {
                let at = at.index(input.len());
                input[at] = byte;
            }
            let (mut prefix, mut at) = (None::<CommandPrefix<()>>, 0);
            loop {
                let mut parser = Parser::new(Limits { arguments_max: 3, ..Limits::default() });
                let (mut known, mut spans) = (vec![], vec![]);
                let found = prefix.as_ref().and_then(|o| o.read(&parser, &input, at, &mut known));
                let parsed = parser.next(&input, at, &mut spans);
                match found {
                    Some(found) => prop_assert_eq!((Ok(found), &known), (parsed.clone(), &spans)),
                    None => prop_assert!(known.is_empty()),
                }
                let Ok(Parsed::Command { end, .. }) = parsed else { break };
                prefix = CommandPrefix::new(&input, at, &Args::new(&input, &spans), ());
                at = end;
            }
        }
    }

    #[test]
    fn a_repeated_command_matches_the_prefix_and_another_does_not() {
        let bytes = |name: &str, key: &str| encode_as_array(&[name.into(), key.into()]);
        let input = [bytes("GET", "a"), bytes("GET", "another"), bytes("DEL", "a")].concat();
        let (mut parser, mut spans) = (Parser::new(Limits::default()), Vec::new());
        parser.next(&input, 0, &mut spans).unwrap();
        let prefix = CommandPrefix::new(&input, 0, &Args::new(&input, &spans), "get").unwrap();
        let first = bytes("GET", "a").len();
        let found = prefix.read(&parser, &input, first, &mut spans);
        let end = input.len() - bytes("DEL", "a").len();
        assert_eq!(found, Some(Parsed::Command { end, arguments: 2 }));
        assert_eq!(Args::new(&input, &spans[2..]).get(1), b"another");
        assert_eq!(prefix.read(&parser, &input, end, &mut spans), None);
    }
}
