//! An incremental, zero-copy parser of RESP commands.

use piccolo_schema::limits;

use super::inline::{self, Words};
use super::{Span, number};

/// The maximum size of a count or length line. The longest integer fits easily with its type byte
/// and CRLF, and a sender that never ends the line is detected early.
const LENGTH_LINE_BYTES_MAX: usize = 32;

/// The capacity, in spans, that the buffer for incomplete commands keeps between commands.
const PARTIAL_SPANS_KEPT_CAPACITY: usize = 1024;

/// Limits on the size of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The most bytes of one command, with its framing. Below 4 GiB, since spans are 32 bits wide.
    pub command_bytes_max: usize,
    /// Arguments of one command.
    pub arguments_max: usize,
    /// Bytes of an inline command, including the line end (source: redis `PROTO_INLINE_MAX_SIZE`).
    pub inline_bytes_max: usize,
    /// Bytes of one argument.
    pub bulk_bytes_max: usize,
}

impl Limits {
    /// The limits for an unauthenticated client: enough for AUTH (source: redis, 10 arguments of 16
    /// KiB).
    pub const BEFORE_AUTH: Self = Self {
        command_bytes_max: 64 << 10,
        arguments_max: 10,
        inline_bytes_max: 64 << 10,
        bulk_bytes_max: 16 << 10,
    };
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            command_bytes_max: limits::COMMAND_BYTES_MAX,
            arguments_max: limits::COMMAND_ARGUMENTS_MAX,
            inline_bytes_max: 64 << 10,
            bulk_bytes_max: limits::VALUE_BYTES_MAX,
        }
    }
}

/// What [`Parser::next`] found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Parsed {
    /// A command whose arguments were appended to the spans.
    Command {
        /// The offset after the command.
        end: usize,
        /// The number of spans appended, at least 1.
        arguments: usize,
    },
    /// An inline command with quoted words.
    Rewritten {
        /// The offset after the line.
        end: usize,
        /// The unquoted command, encoded as a RESP array that [`Parser::next`] can parse.
        command: Vec<u8>,
    },
    /// An empty line or an empty array, which gets no reply.
    Nothing {
        /// The offset after it.
        end: usize,
    },
    /// The buffer ends before the command does.
    Incomplete {
        /// At least this many bytes are missing.
        bytes_wanted: usize,
    },
}

/// Why a client's bytes are not a valid command. The client gets this error and is disconnected,
/// because the start of the next command is unknown. The texts are those of Redis where it has one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProtocolError {
    /// The argument count is not a number, or is above [`Limits::arguments_max`].
    #[error("Protocol error: invalid multibulk length")]
    Count,
    /// The length of an argument is invalid, or is above [`Limits::bulk_bytes_max`].
    #[error("Protocol error: invalid bulk length")]
    Length,
    /// An argument starts with this byte instead of `$`.
    #[error("Protocol error: expected '$', got '{}'", char::from(*.0))]
    NotBulk(u8),
    /// The command is longer than [`Limits::command_bytes_max`], whose value this holds.
    #[error("Protocol error: command of more than {0} bytes")]
    Command(usize),
    /// An inline command is longer than [`Limits::inline_bytes_max`].
    #[error("Protocol error: too big inline request")]
    Inline,
    /// An inline command has an unbalanced quote.
    #[error("Protocol error: unbalanced quotes in request")]
    Quotes,
    /// The line belongs to an HTTP request, as in a cross-protocol attack through a browser.
    #[error("Protocol error: HTTP request to a key:value port")]
    Http,
}

/// Parses the commands of one connection. It remembers its progress in an incomplete command, so
/// nothing is parsed twice however the input is fragmented. Its offsets are relative to the start
/// of the command, so the caller may move the command within its buffer between calls.
#[derive(Debug)]
pub struct Parser {
    limits: Limits,
    /// Bytes of the incomplete command already parsed; for an inline command, already searched.
    partial_command_parsed_bytes: usize,
    /// Arguments of the incomplete command not yet read.
    arguments_missing: usize,
    /// Arguments already read.
    partial_command_arg_spans: Vec<Span>,
}

impl Parser {
    /// A parser for a new connection. Panics unless `limits.command_bytes_max` is below `u32::MAX`.
    pub fn new(limits: Limits) -> Self {
        assert!(limits.command_bytes_max < u32::MAX as usize, "spans are 32 bits wide");
        Self {
            limits,
            partial_command_parsed_bytes: 0,
            arguments_missing: 0,
            partial_command_arg_spans: Vec::new(),
        }
    }

    /// Changes the limits for further input.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Parses the command at `buffer[from..]` and appends its arguments to `spans`, as positions in
    /// `buffer`, which must be shorter than 4 GiB. After [`Parsed::Incomplete`] the next call must
    /// pass the same bytes again, at any `from`, and may add more after them.
    ///
    /// # Errors
    ///
    /// The bytes are not a valid command. The parser is then unusable; `spans` is unchanged.
    #[inline]
    pub fn next(
        &mut self,
        buffer: &[u8],
        from: usize,
        spans: &mut Vec<Span>,
    ) -> Result<Parsed, ProtocolError> {
        if self.arguments_missing > 0 {
            return self.resume_array(buffer, from, spans);
        }
        match buffer.get(from) {
            None => Ok(Parsed::Incomplete { bytes_wanted: 1 }),
            Some(b'*') => self.parse_array(buffer, from, spans),
            Some(_) => self.parse_inline_command(buffer, from, spans),
        }
    }

    /// Starts parsing a command in array form, and saves its progress if it is incomplete. A count
    /// of zero or less yields `Parsed::Nothing`.
    fn parse_array(
        &mut self,
        buffer: &[u8],
        from: usize,
        spans: &mut Vec<Span>,
    ) -> Result<Parsed, ProtocolError> {
        let Some((count, at)) = parse_length_line(buffer, from, ProtocolError::Count)? else {
            return Ok(Parsed::Incomplete { bytes_wanted: 1 });
        };
        let Ok(count) = usize::try_from(count) else { return Ok(Parsed::Nothing { end: at }) };
        if count == 0 {
            return Ok(Parsed::Nothing { end: at });
        }
        if count > self.limits.arguments_max {
            return Err(ProtocolError::Count);
        }
        let before = spans.len();
        match parse_arguments(&self.limits, buffer, 0, from, at, count, spans) {
            Ok(ArgumentsProgress::Complete { end }) => {
                Ok(Parsed::Command { end, arguments: count })
            }
            Ok(ArgumentsProgress::Incomplete { at, missing, bytes_wanted }) => {
                (self.partial_command_parsed_bytes, self.arguments_missing) = (at - from, missing);
                self.partial_command_arg_spans.extend(
                    spans.drain(before..).map(|s| Span { start: s.start - from as u32, ..s }),
                );
                Ok(Parsed::Incomplete { bytes_wanted })
            }
            Err(error) => {
                spans.truncate(before);
                Err(error)
            }
        }
    }

    /// Parses the arguments after an already recognized `name`. The command starts at `from` and
    /// has `count` arguments, including the name. Returns the offset after it, or `None` with
    /// `spans` unchanged if the full parser is needed.
    #[inline]
    pub(super) fn parse_after_name(
        &self,
        buffer: &[u8],
        from: usize,
        name: Span,
        count: usize,
        spans: &mut Vec<Span>,
    ) -> Option<usize> {
        if self.arguments_missing > 0 || count > self.limits.arguments_max {
            return None;
        }
        let (before, at) = (spans.len(), (name.start + name.bytes) as usize + 2);
        spans.push(name);
        let read = parse_arguments(&self.limits, buffer, 0, from, at, count - 1, spans);
        if let Ok(ArgumentsProgress::Complete { end }) = read {
            return Some(end);
        }
        spans.truncate(before);
        None
    }

    /// Continues parsing a command in array form that an earlier call left incomplete.
    fn resume_array(
        &mut self,
        buffer: &[u8],
        from: usize,
        spans: &mut Vec<Span>,
    ) -> Result<Parsed, ProtocolError> {
        let (at, count) = (from + self.partial_command_parsed_bytes, self.arguments_missing);
        match parse_arguments(
            &self.limits,
            buffer,
            from,
            from,
            at,
            count,
            &mut self.partial_command_arg_spans,
        )? {
            ArgumentsProgress::Complete { end } => {
                let arguments = self.partial_command_arg_spans.len();
                let moved = self
                    .partial_command_arg_spans
                    .iter()
                    .map(|s| Span { start: s.start + from as u32, ..*s });
                spans.extend(moved);
                self.partial_command_arg_spans.clear();
                self.partial_command_arg_spans.shrink_to(PARTIAL_SPANS_KEPT_CAPACITY);
                (self.partial_command_parsed_bytes, self.arguments_missing) = (0, 0);
                Ok(Parsed::Command { end, arguments })
            }
            ArgumentsProgress::Incomplete { at, missing, bytes_wanted } => {
                (self.partial_command_parsed_bytes, self.arguments_missing) = (at - from, missing);
                Ok(Parsed::Incomplete { bytes_wanted })
            }
        }
    }

    /// Parses a line of words. A line with quotes yields `Parsed::Rewritten` and no spans; one that
    /// starts with `POST` or `Host:` is otherwise refused as HTTP.
    fn parse_inline_command(
        &mut self,
        buffer: &[u8],
        from: usize,
        spans: &mut Vec<Span>,
    ) -> Result<Parsed, ProtocolError> {
        let line = &buffer[from..];
        let window = &line[..line.len().min(self.limits.inline_bytes_max)];
        let unread = &window[self.partial_command_parsed_bytes.min(window.len())..];
        let Some(bytes) = unread.iter().position(|byte| *byte == b'\n') else {
            if window.len() == self.limits.inline_bytes_max {
                return Err(ProtocolError::Inline);
            }
            self.partial_command_parsed_bytes = window.len();
            return Ok(Parsed::Incomplete { bytes_wanted: 1 });
        };
        let bytes = self.partial_command_parsed_bytes + bytes;
        let end = from + bytes + 1;
        self.partial_command_parsed_bytes = 0;
        let line = &line[..bytes];
        let words = inline::split(line.strip_suffix(b"\r").unwrap_or(line))?;
        if words.len() > self.limits.arguments_max {
            return Err(ProtocolError::Count);
        }
        if words.longest_word_bytes() > self.limits.bulk_bytes_max {
            return Err(ProtocolError::Length);
        }
        match words {
            Words::InPlace(words) if words.is_empty() => Ok(Parsed::Nothing { end }),
            Words::InPlace(words) => {
                let first = &line[words[0].start as usize..][..words[0].bytes as usize];
                if first.eq_ignore_ascii_case(b"post") || first.eq_ignore_ascii_case(b"host:") {
                    return Err(ProtocolError::Http);
                }
                spans.extend(words.iter().map(|s| Span { start: s.start + from as u32, ..*s }));
                Ok(Parsed::Command { end, arguments: words.len() })
            }
            Words::Owned(words) => {
                Ok(Parsed::Rewritten { end, command: inline::encode_as_array(&words) })
            }
        }
    }
}

/// How far a command's arguments are parsed: to its `end`, or to `at` with `missing` ones left.
enum ArgumentsProgress {
    /// All arguments are read, and the command ends before offset `end`.
    Complete { end: usize },
    /// The next of `missing` arguments starts at `at`, and lacks at least `bytes_wanted` bytes.
    Incomplete { at: usize, missing: usize, bytes_wanted: usize },
}

/// Reads `missing` arguments from `buffer[at..]`, of the command that starts at `from`, into
/// `spans`, as positions relative to `base`.
#[expect(clippy::inline_always, reason = "a call costs every command 20 instructions")]
#[inline(always)]
fn parse_arguments(
    limits: &Limits,
    buffer: &[u8],
    base: usize,
    from: usize,
    mut at: usize,
    mut missing: usize,
    spans: &mut Vec<Span>,
) -> Result<ArgumentsProgress, ProtocolError> {
    while missing > 0 {
        let Some(first) = buffer.get(at) else {
            return Ok(ArgumentsProgress::Incomplete { at, missing, bytes_wanted: 1 });
        };
        if *first != b'$' {
            return Err(ProtocolError::NotBulk(*first));
        }
        let Some((length, start)) = parse_length_line(buffer, at, ProtocolError::Length)? else {
            return Ok(ArgumentsProgress::Incomplete { at, missing, bytes_wanted: 1 });
        };
        let bytes = usize::try_from(length).map_err(|_| ProtocolError::Length)?;
        if bytes > limits.bulk_bytes_max {
            return Err(ProtocolError::Length);
        }
        // As in Redis, the two bytes after an argument are skipped without checking for CRLF.
        let end = start + bytes + 2;
        if end - from > limits.command_bytes_max {
            return Err(ProtocolError::Command(limits.command_bytes_max));
        }
        if end > buffer.len() {
            return Ok(ArgumentsProgress::Incomplete {
                at,
                missing,
                bytes_wanted: end - buffer.len(),
            });
        }
        spans.push(Span { start: (start - base) as u32, bytes: bytes as u32 });
        at = end;
        missing -= 1;
    }
    Ok(ArgumentsProgress::Complete { end: at })
}

/// Parses the line at `buffer[at..]`: a type byte and an integer. Returns the integer and the
/// offset after the line; `None` if the line is incomplete.
#[inline]
fn parse_length_line(
    buffer: &[u8],
    at: usize,
    error: ProtocolError,
) -> Result<Option<(i64, usize)>, ProtocolError> {
    match parse_short_length_line(buffer, at) {
        Some((value, end)) => Ok(Some((value as i64, end))),
        None => parse_length_line_slow(buffer, at, error),
    }
}

/// The fast path of [`parse_length_line`] for up to three digits, the common case: the digits and
/// the CRLF fit into one `u64`.
#[inline]
fn parse_short_length_line(buffer: &[u8], at: usize) -> Option<(u64, usize)> {
    let word = u64::from_le_bytes(*buffer.get(at..)?.first_chunk()?);
    let digit = |byte_index: u32| (word >> (8 * byte_index) & 0xff).wrapping_sub(u64::from(b'0'));
    let ends_at = |byte_index: u32| word >> (8 * byte_index) & 0xffff == LINE_END;
    let first = digit(1);
    if ends_at(2) {
        return (first < 10).then_some((first, at + 4));
    }
    // A leading zero is not allowed.
    let tens = first.wrapping_mul(10).wrapping_add(digit(2));
    let two_digits = first.wrapping_sub(1) < 9 && digit(2) < 10;
    if ends_at(3) {
        return two_digits.then_some((tens, at + 5));
    }
    (ends_at(4) && two_digits && digit(3) < 10).then(|| (tens * 10 + digit(3), at + 6))
}

/// `\r\n` as a little-endian integer.
const LINE_END: u64 = u16::from_le_bytes(*b"\r\n") as u64;

#[cold]
fn parse_length_line_slow(
    buffer: &[u8],
    at: usize,
    error: ProtocolError,
) -> Result<Option<(i64, usize)>, ProtocolError> {
    let rest = &buffer[at + 1..];
    let window = &rest[..rest.len().min(LENGTH_LINE_BYTES_MAX)];
    match window.iter().position(|byte| *byte == b'\r') {
        Some(digits) => match window.get(digits + 1) {
            Some(b'\n') => {
                let value = number::parse_i64(&window[..digits]).ok_or(error)?;
                Ok(Some((value, at + digits + 3)))
            }
            None if window.len() < LENGTH_LINE_BYTES_MAX => Ok(None),
            _ => Err(error),
        },
        None if window.len() < LENGTH_LINE_BYTES_MAX => Ok(None),
        None => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const SMALL: Limits = Limits {
        command_bytes_max: 120,
        arguments_max: 5,
        inline_bytes_max: 40,
        bulk_bytes_max: 20,
    };

    type Outcome = (Vec<Vec<Vec<u8>>>, Option<ProtocolError>);

    /// Feeds the input in chunks that end at `cuts`, moving unparsed bytes to the front before
    /// each.
    fn feed(input: &[u8], cuts: &[usize], limits: Limits) -> Outcome {
        let (mut parser, mut buffer, mut commands) = (Parser::new(limits), Vec::new(), Vec::new());
        let mut fed = 0;
        let mut from = 0;
        for cut in cuts.iter().copied().filter(|cut| *cut < input.len()).chain([input.len()]) {
            buffer.drain(..from);
            from = 0;
            buffer.extend_from_slice(&input[fed.min(cut)..cut]);
            fed = fed.max(cut);
            loop {
                let mut spans = vec![Span { start: 9, bytes: 9 }];
                let parsed = match parser.next(&buffer, from, &mut spans) {
                    Ok(parsed) => parsed,
                    Err(error) => {
                        assert_eq!(spans.len(), 1);
                        return (commands, Some(error));
                    }
                };
                match parsed {
                    Parsed::Command { end, arguments } => {
                        assert_eq!(spans.len(), arguments + 1);
                        commands.push(words(&buffer, &spans[1..]));
                        from = end;
                    }
                    Parsed::Rewritten { end, command } => {
                        let bytes = command.len();
                        let again = parser.next(&command, 0, &mut spans).unwrap();
                        let arguments = spans.len() - 1;
                        assert_eq!(again, Parsed::Command { end: bytes, arguments });
                        commands.push(words(&command, &spans[1..]));
                        from = end;
                    }
                    Parsed::Nothing { end } => from = end,
                    Parsed::Incomplete { bytes_wanted } => {
                        assert!(spans.len() == 1 && bytes_wanted > 0);
                        assert!(bytes_wanted <= limits.bulk_bytes_max + 2);
                        break;
                    }
                }
            }
        }
        (commands, None)
    }

    fn words(buffer: &[u8], spans: &[Span]) -> Vec<Vec<u8>> {
        let word = |s: &Span| buffer[s.start as usize..][..s.bytes as usize].to_vec();
        spans.iter().map(word).collect()
    }

    /// The limit applies to inline commands with and without quotes.
    #[test]
    fn a_line_has_no_more_arguments_than_are_allowed_quoted_or_not() {
        for line in [&b"a a a a a a\n"[..], b"a \"a\" a a a a\n"] {
            assert_eq!(feed(line, &[], SMALL), (vec![], Some(ProtocolError::Count)));
        }
    }

    /// The limit applies to inline commands with and without quotes.
    #[test]
    fn a_line_has_no_longer_argument_than_is_allowed_quoted_or_not() {
        for line in [&b"a aaaaaaaaaaaaaaaaaaaaa\n"[..], b"a \"aaaaaaaaaaaaaaaaaaaaa\"\n"] {
            assert_eq!(feed(line, &[], SMALL), (vec![], Some(ProtocolError::Length)));
        }
    }

    fn command() -> impl Strategy<Value = Vec<u8>> {
        let argument = prop::collection::vec(any::<u8>(), 0..12);
        prop::collection::vec(argument, 1..5).prop_map(|words| inline::encode_as_array(&words))
    }

    fn fragment() -> impl Strategy<Value = Vec<u8>> {
        let junk = prop::sample::select(&b"*$\r\n0123456789-ab \"'\\x"[..]);
        prop_oneof![
            4 => command(),
            2 => "[a-c ]{0,9}\r?\n".prop_map(String::into_bytes),
            1 => r#"[a-c "'\\]{0,9}\r?\n"#.prop_map(String::into_bytes),
            1 => r"(\*-?[0-9]{0,3}\r\n)?(\$-?[0-9]{0,3}\r\n[a-c]{0,3}\r\n)*"
                .prop_map(String::into_bytes),
            1 => prop::collection::vec(junk, 0..12),
            1 => prop::collection::vec(any::<u8>(), 0..12),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn fragmentation_of_the_input_makes_no_difference(
            fragments in prop::collection::vec(fragment(), 0..6),
            mut cuts in prop::collection::vec(0..200_usize, 0..20),
        ) {
            cuts.sort_unstable();
            let input = fragments.concat();
            let whole = feed(&input, &[], SMALL);
            prop_assert_eq!(&feed(&input, &cuts, SMALL), &whole);
            let bytewise: Vec<_> = (0..input.len()).collect();
            prop_assert_eq!(&feed(&input, &bytewise, SMALL), &whole);
            for command in whole.0 {
                prop_assert!(command.iter().all(|word| word.len() <= SMALL.bulk_bytes_max));
                let bytes: usize = command.iter().map(Vec::len).sum();
                prop_assert!(bytes <= SMALL.command_bytes_max);
            }
        }

        #[test]
        fn commands_round_trip(commands in prop::collection::vec(
            prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 1..30), 0..5,
        )) {
            let input: Vec<_> =
                commands.iter().flat_map(|words| inline::encode_as_array(words)).collect();
            prop_assert_eq!(feed(&input, &[7, 100, 1000], Limits::default()), (commands, None));
        }
    }

    fn refused(input: &str) -> String {
        feed(input.as_bytes(), &[], SMALL).1.map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn refusals_read_like_those_of_redis() {
        for (input, text) in [
            ("*x\r\n", "Protocol error: invalid multibulk length"),
            ("*6\r\n", "Protocol error: invalid multibulk length"),
            ("*99999999999999999999\r\n", "Protocol error: invalid multibulk length"),
            ("*1\r\n:1\r\n", "Protocol error: expected '$', got ':'"),
            ("*1\r\n$-1\r\n", "Protocol error: invalid bulk length"),
            ("*1\r\n$21\r\n", "Protocol error: invalid bulk length"),
            ("*1\r\n$01\r\n", "Protocol error: invalid bulk length"),
            ("GET \"a\r\n", "Protocol error: unbalanced quotes in request"),
            ("POST / HTTP/1.1\r\n", "Protocol error: HTTP request to a key:value port"),
            ("host: localhost\r\n", "Protocol error: HTTP request to a key:value port"),
            ("*0\r\n*-5\r\n\r\n*1\r\n", ""),
        ] {
            assert_eq!(refused(input), text, "{input:?}");
        }
        assert_eq!(refused(&"a".repeat(40)), "Protocol error: too big inline request");
        assert_eq!(refused(&"*".repeat(40)), "Protocol error: invalid multibulk length");
        let large = format!("*5\r\n{}", format!("$20\r\n{}\r\n", "a".repeat(20)).repeat(5));
        assert_eq!(refused(&large), "Protocol error: command of more than 120 bytes");
    }

    /// Redis limits the number of arguments only by its integer type.
    #[test]
    fn a_command_may_have_as_many_arguments_as_fit_into_its_bytes() {
        let mut parser = Parser::new(Limits::default());
        let found = parser.next(b"*11000000\r\n$0\r\n\r\n", 0, &mut Vec::new());
        assert_eq!(found, Ok(Parsed::Incomplete { bytes_wanted: 1 }));
        assert_eq!(
            Parser::new(Limits::default()).next(b"*2147483648\r\n", 0, &mut Vec::new()),
            Err(ProtocolError::Count)
        );
    }

    #[test]
    fn the_bytes_wanted_are_the_bytes_missing() {
        let (command, mut spans) = (b"*2\r\n$3\r\nGET\r\n$16\r\n0123456789abcdef\r\n", Vec::new());
        let mut parser = Parser::new(Limits::default());
        let found = parser.next(&command[..20], 0, &mut spans);
        assert_eq!(found, Ok(Parsed::Incomplete { bytes_wanted: command.len() - 20 }));
    }
}
