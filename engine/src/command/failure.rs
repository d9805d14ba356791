//! What kind of error a reply is. Replies travel between shards and nodes in RESP, so this is the
//! one place that reads their text: by the code in front, as clients of Redis do.

use std::sync::LazyLock;

use super::bad_argument::BadArgument;

/// The errors that somebody tells apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    /// A write may have been executed.
    Unknown,
    /// Nobody who leads the slot answered in time, and nothing was changed.
    NotServed,
    Busy,
    /// The disk takes no writes.
    Disk,
    OutOfMemory,
    /// Nothing of a transaction was done.
    Discarded,
    WrongType,
    NotAnInteger,
    /// A number or a value would grow beyond what it may be.
    TooLarge,
    Other,
}

impl Failure {
    /// What a whole reply is, if it is an error.
    pub(crate) fn of(reply: &[u8]) -> Option<Self> {
        let text = reply.strip_prefix(b"-")?.trim_ascii_end();
        Some(match text.split(|byte| *byte == b' ').next()? {
            b"UNKNOWN" => Self::Unknown,
            b"CLUSTERDOWN" => Self::NotServed,
            b"BUSY" => Self::Busy,
            b"MISCONF" => Self::Disk,
            b"OOM" => Self::OutOfMemory,
            b"EXECABORT" => Self::Discarded,
            b"WRONGTYPE" => Self::WrongType,
            _ => WITHOUT_CODE
                .iter()
                .find(|(known, _)| known.as_bytes() == text)
                .map_or(Self::Other, |(_, failure)| *failure),
        })
    }
}

/// Those that Redis gives no code of their own.
static WITHOUT_CODE: LazyLock<[(String, Failure); 4]> = LazyLock::new(|| {
    let kinds = [
        (BadArgument::Integer, Failure::NotAnInteger),
        (BadArgument::Overflow, Failure::TooLarge),
        (BadArgument::DecrementOverflow, Failure::TooLarge),
        (BadArgument::TooLong, Failure::TooLarge),
    ];
    kinds.map(|(error, failure)| (error.to_string(), failure))
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_client_has_said_does_not_decide_the_kind() {
        let of = |error: BadArgument| Failure::of(format!("-{error}\r\n").as_bytes());
        assert_eq!(of(BadArgument::TooLong), Some(Failure::TooLarge));
        assert_eq!(of(BadArgument::Option("overflow".into())), Some(Failure::Other));
        assert_eq!(Failure::of(b"+UNKNOWN \r\n"), None);
    }
}
