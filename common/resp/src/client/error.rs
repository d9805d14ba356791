//! The one place where clients read the text of an error. It knows the errors of Piccolo, Redis and
//! Valkey.

/// What an error reply means.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerError {
    /// A write may have been executed.
    OutcomeUnknown,
    /// The slot has no leader.
    ClusterDown,
    /// The server is loading its keys.
    Loading,
    /// A script is running, or too much work is waiting.
    Busy,
    /// The disk accepts no writes.
    Disk,
    /// Memory is full.
    OutOfMemory {
        /// Whether the text names `--max-memory` as the remedy.
        has_advice: bool,
    },
    /// The slot of the keys is migrating.
    TryAgain,
    /// A replica has lost its master, and serves no stale data.
    MasterDown,
    /// A replica has lost its master, and accepts no replica of its own.
    NoMasterLink,
    /// The connection has not logged in.
    NoAuth,
    /// The user or the password is wrong.
    WrongPassword,
    /// The user lacks a permission.
    NoPermission {
        /// Whether it is for a key or a channel, and not for the command.
        is_for_key: bool,
    },
    /// Another node has the slot. [The details](split_code) are `SLOT HOST:PORT`.
    Moved,
    /// Another node has the key of a migrating slot.
    Ask,
    /// The keys are in different slots.
    CrossSlot,
    /// The key holds another type.
    WrongType,
    /// The stream or its consumer group does not exist.
    NoGroup,
    /// The key of a `RESTORE` exists.
    KeyExists,
    /// The code is `ERR`.
    Generic(Cause),
    /// Any other code.
    Other,
    /// The server refuses all writes.
    ReadOnly,
    /// The server is in protected mode, and closes the connection.
    Denied,
}

/// The cause of an error that has only the code `ERR`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// The server lacks the command.
    UnknownCommand,
    /// The server lacks the subcommand.
    UnknownSubcommand,
    /// An option is wrong, or unknown to the server.
    Syntax,
    /// The number of arguments is wrong.
    ArgumentCount,
    /// `COMMAND GETKEYS` finds no key, or the command that it was given is invalid.
    NoKeyArguments,
    /// The key does not exist.
    NoSuchKey,
    /// The function library does not exist.
    NoSuchLibrary,
    /// A `DUMP` payload is damaged, or of a later version.
    BadPayload,
    /// The reply would exceed a limit.
    ReplyTooLong,
    /// An argument exceeds a limit. The server closes the connection.
    ArgumentTooLong,
    /// The input is not a command. The server closes the connection.
    Protocol,
    /// The server has no room for the connection.
    TooManyClients,
    /// The node is leaving its cluster.
    Leaving,
    /// The port accepts no clear text.
    RequiresTls,
    /// Any other cause.
    Other,
}

/// How the details of each cause start. The first match counts.
const CAUSES: [(&str, Cause); 19] = [
    ("unknown command", Cause::UnknownCommand),
    ("unknown subcommand", Cause::UnknownSubcommand),
    ("syntax error", Cause::Syntax),
    ("wrong number of arguments", Cause::ArgumentCount),
    ("The command has no key", Cause::NoKeyArguments),
    ("Invalid command specified", Cause::NoKeyArguments),
    ("Invalid arguments specified", Cause::NoKeyArguments),
    ("Invalid number of arguments specified", Cause::NoKeyArguments),
    ("no such key", Cause::NoSuchKey),
    ("not found", Cause::NoSuchKey),
    ("The XGROUP subcommand requires the key to exist", Cause::NoSuchKey),
    ("Library not found", Cause::NoSuchLibrary),
    ("DUMP payload", Cause::BadPayload),
    ("the reply", Cause::ReplyTooLong),
    ("Protocol error: invalid bulk length", Cause::ArgumentTooLong),
    ("Protocol error", Cause::Protocol),
    ("max number of clients", Cause::TooManyClients),
    ("this node is leaving", Cause::Leaving),
    ("this port requires TLS", Cause::RequiresTls),
];

impl ServerError {
    /// Classifies the text of an error, which starts with its code.
    pub fn of(text: impl AsRef<[u8]>) -> Self {
        let (code, details) = split_code(text.as_ref());
        let has = |part: &[u8]| details.windows(part.len()).any(|window| window == part);
        match code {
            b"UNKNOWN" => Self::OutcomeUnknown,
            b"CLUSTERDOWN" => Self::ClusterDown,
            b"LOADING" => Self::Loading,
            b"BUSY" => Self::Busy,
            b"MISCONF" => Self::Disk,
            b"READONLY" => Self::ReadOnly,
            b"DENIED" => Self::Denied,
            b"OOM" => Self::OutOfMemory { has_advice: has(b"--max-memory") },
            b"TRYAGAIN" => Self::TryAgain,
            b"MASTERDOWN" => Self::MasterDown,
            b"NOMASTERLINK" => Self::NoMasterLink,
            b"NOAUTH" => Self::NoAuth,
            b"WRONGPASS" => Self::WrongPassword,
            b"NOPERM" => Self::NoPermission { is_for_key: has(b"to access") },
            b"MOVED" => Self::Moved,
            b"ASK" => Self::Ask,
            b"CROSSSLOT" => Self::CrossSlot,
            b"WRONGTYPE" => Self::WrongType,
            b"NOGROUP" => Self::NoGroup,
            b"BUSYKEY" => Self::KeyExists,
            b"ERR" => {
                let known = CAUSES.iter().find(|(start, _)| details.starts_with(start.as_bytes()));
                Self::Generic(known.map_or(Cause::Other, |(_, cause)| *cause))
            }
            _ => Self::Other,
        }
    }

    /// Classifies an encoded reply, or [its cause](abort_cause); `None` if it is no error.
    pub fn of_reply(reply: &[u8]) -> Option<Self> {
        error_text(reply).map(abort_cause).map(Self::of)
    }

    /// Whether `message` quotes such an error, for types that keep only a message.
    pub fn is_quoted_in(self, message: &str) -> bool {
        let mut rests = message.match_indices(' ').map(|(at, _)| &message[at + 1..]);
        Self::of(message) == self || rests.any(|rest| Self::of(rest) == self)
    }
}

/// The text of the first of the encoded `replies`, if that is an error.
pub fn error_text(replies: &[u8]) -> Option<&[u8]> {
    replies.strip_prefix(b"-")?.split(|byte| *byte == b'\n').next().map(<[u8]>::trim_ascii_end)
}

/// The error that has made the server discard a transaction, if `text` names one; or else `text`.
pub fn abort_cause(text: &[u8]) -> &[u8] {
    text.strip_prefix(b"EXECABORT Transaction discarded because of: ").unwrap_or(text)
}

/// The code and the details in the text of an error.
pub fn split_code(text: &[u8]) -> (&[u8], &[u8]) {
    let mut parts = text.splitn(2, u8::is_ascii_whitespace);
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::ServerError::{Busy, Generic, KeyExists, NoAuth, NoPermission, Other, OutOfMemory};
    use super::*;
    use crate::ProtocolError;

    #[test]
    fn an_error_is_classified_by_its_start_and_not_by_what_it_quotes() {
        for (text, wanted) in [
            ("BUSY", Busy),
            ("BUSYKEY Target key name already exists.", KeyExists),
            ("NOSCRIPT No matching script.", Other),
            ("ERR unknown command 'syntax error'", Generic(Cause::UnknownCommand)),
            ("ERR Unsupported option no such key", Generic(Cause::Other)),
            ("NOPERM No permissions to access a key", NoPermission { is_for_key: true }),
            ("NOPERM User a has no permissions to run 'x'", NoPermission { is_for_key: false }),
            (&format!("ERR {}", ProtocolError::Length), Generic(Cause::ArgumentTooLong)),
        ] {
            assert_eq!(ServerError::of(text), wanted, "{text}");
        }
    }

    #[test]
    fn a_discarded_transaction_has_the_kind_of_its_cause() {
        let reply = b"-EXECABORT Transaction discarded because of: OOM no\r\n+--max-memory\r\n";
        assert_eq!(ServerError::of_reply(reply), Some(OutOfMemory { has_advice: false }));
        assert_eq!(ServerError::of_reply(b"+OOM\r\n"), None);
    }

    #[test]
    fn a_quoted_error_is_found_at_any_word() {
        let messages = ["NOAUTH first", "rejected: NOAUTH first", "rejected: ERR"];
        assert_eq!(messages.map(|message| NoAuth.is_quoted_in(message)), [true, true, false]);
    }
}
