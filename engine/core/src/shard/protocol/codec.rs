//! Encodes a request as a RESP array: its name, and then the words of its fields in order.

use std::fmt;

use piccolo_resp::parse::{Limits, Parsed, Parser};
use piccolo_resp::reply::bulk_bytes;
use piccolo_resp::value::{self, Token};
use piccolo_resp::{Args, Reply, Span};
use smallvec::SmallVec;

/// Capacity for the array's header, and for what [`Reply::bulk`] reserves beyond its word.
const SPARE_BYTES: usize = 48;
/// The most bytes of a field that are printed.
const PRINTED_BYTES_MAX: usize = 48;

/// Whether a request may be sent again if its answer is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Repeat {
    /// It changes nothing, so the forwarder repeats it.
    Read,
    /// A second execution has no further effect, so its sender may repeat it.
    Idempotent,
    Never,
}

/// Declares an enum of requests. Each row has a variant, its name on the wire, its fields, who
/// sends it, its [`Kind`](super::Kind), and [`Repeat`]. Rows with the same name differ in their
/// number of words.
macro_rules! requests {
    ($(#[$about:meta])* enum $Enum:ident<$a:lifetime> {$(
        $(#[doc = $doc:literal])+
        $Variant:ident $name:literal $({ $($field:ident: $Field:ty),* })?
            => $sender:literal, $kind:ident, $repeat:ident;
    )*}) => {
        $(#[$about])*
        #[derive(Clone, PartialEq, Eq)]
        pub(crate) enum $Enum<$a> {
            $($(#[doc = $doc])+ $Variant $({ $($field: $Field),* })?,)*
        }

        #[allow(dead_code, reason = "only requests for a leader are classified and repeated")]
        impl<$a> $Enum<$a> {
            #[cfg(test)]
            pub(super) const ROWS: &'static [super::tests::Row] = &[$(super::tests::Row {
                name: $name,
                fields: &[$($(stringify!($field)),*)?],
                about: concat!($($doc),+),
                sender: $sender,
                kind: super::Kind::$kind,
                repeat: super::codec::Repeat::$repeat,
            }),*];

            pub(crate) fn encode(&self) -> Vec<u8> {
                super::codec::encode(&|words| match self {$(
                    Self::$Variant $({ $($field),* })? => {
                        words.word($name.as_bytes());
                        $($(super::codec::Field::write($field, words);)*)?
                    }
                )*})
            }

            /// `None` if `body` is malformed, or is no request of this enum.
            pub(crate) fn decode(body: &$a [u8]) -> Option<Self> {
                let (name, words) = super::codec::Reader::open(body)?;
                None$(.or_else(|| {
                    let words = &mut (name == $name.as_bytes()).then_some(words)?;
                    let request = Self::$Variant
                        $({ $($field: super::codec::Field::read(words)?),* })?;
                    words.is_empty().then_some(request)
                }))*
            }

            /// The kind of the request in `body`, by its name alone; `None` for `Kind::Internal`.
            pub(super) fn kind_of(body: &[u8]) -> Option<super::Kind> {
                let (name, _) = super::codec::Reader::open(body)?;
                let is = |kind, row: &str| kind != super::Kind::Internal && name == row.as_bytes();
                None$(.or(is(super::Kind::$kind, $name).then_some(super::Kind::$kind)))*
            }

            fn repeat(&self) -> super::codec::Repeat {
                match self {
                    $(Self::$Variant { .. } => super::codec::Repeat::$repeat,)*
                }
            }
        }

        /// One line, such as `TRACK key="city"`.
        impl std::fmt::Debug for $Enum<'_> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                match self {$(
                    Self::$Variant $({ $($field),* })? => {
                        f.write_str($name)?;
                        $($(super::codec::print(f, stringify!($field), $field)?;)*)?
                    }
                )*}
                Ok(())
            }
        }
    };
}
pub(super) use requests;

/// A field of a request: one word, or several.
pub(super) trait Field<'a>: Sized {
    fn write(&self, words: &mut Writer<'_>);
    fn read(words: &mut Reader<'a>) -> Option<Self>;
}

/// Counts words, and writes them if it has an output.
#[derive(Default)]
pub(super) struct Writer<'a> {
    output: Option<Reply<'a>>,
    count: usize,
    bytes: usize,
}

impl Writer<'_> {
    pub(super) fn word(&mut self, word: &[u8]) {
        (self.count, self.bytes) = (self.count + 1, self.bytes + bulk_bytes(word.len()));
        if let Some(output) = &mut self.output {
            output.bulk(word);
        }
    }

    /// Writes `count` items that are RESP already.
    pub(super) fn encoded(&mut self, count: usize, items: &[u8]) {
        (self.count, self.bytes) = (self.count + count, self.bytes + items.len());
        if let Some(output) = &mut self.output {
            output.raw(items);
        }
    }
}

/// Calls `write` twice: to size the buffer, since a word can have 64 MiB, and to fill it.
pub(super) fn encode(write: &dyn Fn(&mut Writer<'_>)) -> Vec<u8> {
    let mut size = Writer::default();
    write(&mut size);
    let mut body = Vec::with_capacity(size.bytes + SPARE_BYTES);
    let mut output = Reply::new(&mut body, false);
    output.array(size.count);
    write(&mut Writer { output: Some(output), ..Writer::default() });
    body
}

/// The words of a request that are not read yet.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    pub(super) count: usize,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// The name of the request in `body`, and its other words.
    pub(super) fn open(body: &'a [u8]) -> Option<(&'a [u8], Self)> {
        let (Token::Array(count), end) = value::first_token(body).ok()?? else { return None };
        let mut words = Self { count: count as usize, rest: &body[end..] };
        Some((words.word()?, words))
    }

    pub(super) fn word(&mut self) -> Option<&'a [u8]> {
        let (Token::Bulk(word), end) = value::first_token(self.rest).ok()?? else { return None };
        (self.count, self.rest) = (self.count.checked_sub(1)?, &self.rest[end..]);
        Some(word)
    }

    /// The next `count` items, still in RESP.
    pub(super) fn encoded(&mut self, count: usize) -> Option<&'a [u8]> {
        self.count = self.count.checked_sub(count)?;
        let skip = |at, _| Some(at + value::skip(&self.rest[at..]).ok()??);
        self.rest.split_off(..(0..count).try_fold(0, skip)?)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }
}

/// Prints ` name="word word"`, escaped and shortened.
pub(super) fn print<'a>(
    f: &mut fmt::Formatter<'_>,
    name: &str,
    field: &impl Field<'a>,
) -> fmt::Result {
    let encoded = encode(&|words| field.write(words));
    let items = value::array_items(&encoded).into_iter().flatten();
    let text = items.map(|it| value::bulk(it).unwrap_or(it)).collect::<Vec<_>>().join(&b' ');
    let (start, rest) = text.split_at(text.len().min(PRINTED_BYTES_MAX));
    write!(f, " {name}=\"{}{}\"", start.escape_ascii(), if rest.is_empty() { "" } else { "..." })
}

/// Parses the command in `body` and passes on its arguments; `None` if there is none.
pub(crate) fn with_args<R>(body: &[u8], use_args: impl FnOnce(&Args<'_>) -> R) -> Option<R> {
    let mut spans = Vec::with_capacity(16);
    let parsed = Parser::new(Limits::default()).next(body, 0, &mut spans);
    matches!(parsed, Ok(Parsed::Command { .. })).then(|| use_args(&Args::new(body, &spans)))
}

/// The positions of `words` that were decoded from `body`, to make [`Args`] of them.
pub(crate) fn spans_in(body: &[u8], words: &[&[u8]]) -> SmallVec<[Span; 8]> {
    let start_of = |word: &[u8]| (word.as_ptr().addr() - body.as_ptr().addr()) as u32;
    words.iter().map(|word| Span { start: start_of(word), bytes: word.len() as u32 }).collect()
}
