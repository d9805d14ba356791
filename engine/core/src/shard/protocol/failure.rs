//! Why a request has no result. On a link, the cause travels as the code of an error. This file
//! decodes it, and all other code decides by the [`Cause`].

use piccolo_command::run::{any_command, execabort_error, execabort_reason};
use piccolo_command::{Executor, ReplyErrorKind};
use piccolo_schema::link::{ReplySource, RequestKind};

use super::answer::MALFORMED_REQUEST;
use super::slot_request::{error_reply, is_error};
use super::step::Step;

/// The reply to a request, in RESP, or its failure.
pub(crate) type ReplyResult = Result<Vec<u8>, Failure>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    /// What a client gets for it, in RESP.
    pub(crate) reply: Vec<u8>,
}

/// What has caused an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    /// The command itself, as with `WRONGTYPE`. A script can give such an error any text.
    Command,
    /// The request was not executed.
    Refused(Reason),
    /// The request may or may not have been executed.
    Unknown,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reason {
    /// No leader has answered in time.
    Unreachable,
    /// Too much work waits for the slot, or a lock is held too long.
    Busy,
    Memory,
    Disk,
    /// The leader refuses all writes.
    ReadOnly,
    /// Some member lacks a feature that the request needs.
    OldMember,
    /// The receiver cannot read the request.
    Malformed,
    /// The request does not fit into a frame.
    TooLong,
    /// The sources or the result of a command are too large to gather. No link carries this reason.
    NeedsPages,
    /// A watched key of the transaction has changed, or its script was aborted.
    Discarded,
}

impl Cause {
    /// Decodes an error that no script has written.
    pub(crate) fn decode(error: &[u8]) -> Self {
        use ReplyErrorKind as Code;
        let reason = execabort_reason(error);
        let inner = reason.as_deref().unwrap_or(error);
        Self::Refused(match Code::of(inner) {
            Some(Code::OutcomeUnknown) => return Self::Unknown,
            Some(Code::ClusterDown) => Reason::Unreachable,
            Some(Code::Busy) => Reason::Busy,
            Some(Code::OutOfMemory) => Reason::Memory,
            Some(Code::Disk) => Reason::Disk,
            Some(Code::UpgradeNeeded) => Reason::OldMember,
            Some(Code::RequestTooLong) => Reason::TooLong,
            Some(Code::ReadOnly) => Reason::ReadOnly,
            _ if error == MALFORMED_REQUEST => Reason::Malformed,
            _ if reason.is_some() => Reason::Discarded,
            _ => return Self::Command,
        })
    }

    /// Whether the cluster has failed the request, whatever its data.
    pub(crate) fn is_unserved(self) -> bool {
        matches!(self, Self::Unknown | Self::Refused(Reason::Unreachable | Reason::Busy))
    }

    /// Whether the request was refused before its slot looked at it, and a repeat may succeed.
    pub(crate) fn is_temporary_refusal(self) -> bool {
        use Reason::{Busy, Disk, OldMember, ReadOnly, Unreachable};
        matches!(self, Self::Refused(Unreachable | Busy | Disk | ReadOnly | OldMember))
    }

    pub(crate) fn source(self) -> ReplySource {
        if self == Self::Command { ReplySource::Command } else { ReplySource::Cluster }
    }

    /// The failure whose error has this text.
    pub(crate) fn with(self, text: &str) -> Failure {
        Failure { cause: self, reply: error_reply(text) }
    }

    /// The result for a reply that has this cause if it is an error.
    pub(crate) fn result(self, reply: Vec<u8>) -> ReplyResult {
        if is_error(&reply) { Err(Failure { cause: self, reply }) } else { Ok(reply) }
    }
}

impl Failure {
    /// A command's own error.
    pub(crate) fn of_command(reply: impl Into<Vec<u8>>) -> Self {
        Self { cause: Cause::Command, reply: reply.into() }
    }

    /// The failure of a transaction whose reply is no array: it is null, or an error.
    pub(crate) fn of_transaction(reply: &[u8]) -> Self {
        let cause =
            if is_error(reply) { Cause::decode(reply) } else { Cause::Refused(Reason::Discarded) };
        Self { cause, reply: reply.to_vec() }
    }

    /// Whether a slot's result is too large to send to another slot. The released protocol has only
    /// the command's error for that.
    pub(crate) fn is_transfer_too_large(&self) -> bool {
        ReplyErrorKind::of(&self.reply) == Some(ReplyErrorKind::TransferTooLarge)
    }

    /// This failure as the reply to an EXEC that has changed nothing.
    pub(crate) fn for_exec(self) -> Self {
        match self.cause {
            Cause::Command | Cause::Refused(Reason::Memory | Reason::Malformed)
                if is_error(&self.reply) =>
            {
                let text = String::from_utf8_lossy(self.reply[1..].trim_ascii_end());
                self.cause.with(&execabort_error(&text))
            }
            _ => self,
        }
    }

    /// One slot's failure as the reply to a write on several slots, of which the others may
    /// succeed. The text may be that of another release, so it is edited.
    pub(crate) fn for_partial_write(self) -> Self {
        let text = String::from_utf8_lossy(&self.reply);
        let text = text.replace("Nothing was changed", "Other slots may have been changed");
        Self { reply: text.into_bytes(), ..self }
    }
}

/// The cause of a failure; `None` for a reply.
pub(crate) fn cause_of(result: &ReplyResult) -> Option<Cause> {
    result.as_ref().err().map(|failure| failure.cause)
}

/// What a client gets for a result.
pub(crate) fn into_reply(result: ReplyResult) -> Vec<u8> {
    result.unwrap_or_else(|failure| failure.reply)
}

/// Whether a script writes the whole reply to this request.
pub(crate) fn is_script(kind: RequestKind, body: &[u8]) -> bool {
    match kind {
        RequestKind::Command => {
            any_command(kind, body, |it| matches!(it.executor, Executor::Script(_)))
        }
        RequestKind::Unit => false,
        RequestKind::Sweep => {
            matches!(Step::decode(body), Some(Step::Try(it)) if is_script(it.kind, it.body))
        }
    }
}

/// Whether a command or script has ended with the `refusal` that its leader has given it.
pub(crate) fn passes_on(reply: &[u8], refusal: &str) -> bool {
    is_error(reply) && reply[1..].starts_with(refusal.as_bytes())
}
