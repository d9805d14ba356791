//! Errors that come from the cluster, not from a command. Redis clients know the codes, except
//! UNKNOWN, which has no equivalent in Redis.

use piccolo_command::REQUEST_TOO_LONG_PREFIX;
use piccolo_schema::ids::Slot;
use piccolo_schema::limits::BODY_BYTES_MAX;

use crate::shard::protocol::failure::{Cause, Failure, Reason};

/// Why work has no regular reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum ClusterError {
    /// The outcome of a write is unknown.
    #[error(
        "UNKNOWN this write may or may not have been executed: the slot's leader changed, or the \
         link to it broke, before it replied. Read the key before you retry."
    )]
    OutcomeUnknown,
    /// A write timed out, so its outcome is unknown.
    #[error(
        "UNKNOWN this write may or may not have been executed: no reply came in time \
         (--leader-wait). The slot's leader or a follower may be unreachable, or busy with a long \
         command. Read the key before you retry."
    )]
    WriteTimeout,
    /// A read got no answer.
    #[error(
        "CLUSTERDOWN the leader of the slot changed, or the link to it broke, before it replied. \
         Nothing was changed; try again."
    )]
    ReadLost,
    /// The command had to take effect after another one, which was not served.
    #[error(
        "CLUSTERDOWN this command had to follow an earlier one of its connection, which has \
         failed. Nothing was changed; try again."
    )]
    EarlierCommandFailed,
    /// The command was still deferred when its node closed the connection for lack of a quorum.
    #[error("CLUSTERDOWN this node has lost its quorum. Nothing was changed; try again.")]
    QuorumLost,
    /// The link to the requesting node is full.
    #[error(
        "UNKNOWN the reply was dropped: 1 GiB of replies is already queued for the forwarding \
         node. The command was executed, including any writes."
    )]
    ReplyDropped,
    /// The slot's queue of requests, or of attempts that wait for its lock, is full.
    #[error("BUSY too much work is waiting for this slot. Nothing was changed; try again.")]
    Busy,
    /// A transaction has held a lock for as long as the command could wait.
    #[error(
        "BUSY a transaction or script across slots has locked a key of slot {0} for too long. \
         Nothing was changed; try again, or stop a slow script with SCRIPT KILL at its node."
    )]
    Locked(Slot),
    /// No leader accepted the command in time.
    #[error(
        "CLUSTERDOWN slot {0} has no leader that could be reached in time (--leader-wait). \
         Nothing was changed; try again."
    )]
    NotServed(Slot),
    /// A write has waited for a second voter for as long as it could.
    #[error(
        "CLUSTERDOWN slot {0} has only one replica, and a write needs two. Nothing was changed; \
         see `piccolo status`."
    )]
    NoSecondVoter(Slot),
    /// The node that has sent a blocking pop has stopped, and might never deliver the elements.
    #[error("CLUSTERDOWN this node is stopping. Nothing was changed; connect to another node.")]
    NodeStopped,
    /// A member lacks a feature that the command requires.
    #[error("{}", piccolo_command::MEMBER_TOO_OLD_ERROR)]
    MemberLacksFeature,
    /// A request of this many bytes does not fit into a frame.
    #[error(
        "{REQUEST_TOO_LONG_PREFIX} {0} bytes exceeds the limit of {BODY_BYTES_MAX} between nodes. \
         Nothing was changed; send less at once, or send it to the key's leader."
    )]
    RequestTooLong(usize),
    /// A reply of this many bytes does not fit into a frame.
    #[error(
        "ERR the reply of {0} bytes exceeds the limit of {BODY_BYTES_MAX} between nodes. The \
         command was executed, including any writes. Request fewer keys, or connect to the key's \
         leader."
    )]
    ReplyTooLong(usize),
}

impl ClusterError {
    /// The error encoded in RESP, like every answer.
    #[cold]
    pub(crate) fn reply(self) -> Vec<u8> {
        Failure::from(self).reply
    }
}

impl From<ClusterError> for Failure {
    fn from(error: ClusterError) -> Self {
        use ClusterError as E;
        let cause = match error {
            E::OutcomeUnknown | E::WriteTimeout | E::ReplyDropped => Cause::Unknown,
            E::ReadLost
            | E::EarlierCommandFailed
            | E::QuorumLost
            | E::NotServed(_)
            | E::NoSecondVoter(_)
            | E::NodeStopped => Cause::Refused(Reason::Unreachable),
            E::Busy | E::Locked(_) => Cause::Refused(Reason::Busy),
            E::MemberLacksFeature => Cause::Refused(Reason::OldMember),
            E::RequestTooLong(_) => Cause::Refused(Reason::TooLong),
            E::ReplyTooLong(_) => Cause::Command,
        };
        cause.with(&error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use piccolo_command::ReplyErrorKind;
    use piccolo_command::run::OUT_OF_MEMORY;

    use super::ClusterError::{OutcomeUnknown, ReadLost, ReplyDropped, WriteTimeout};
    use super::*;
    use crate::stats::calls::CallResult;

    #[test]
    fn an_error_is_a_refusal_exactly_if_it_says_that_nothing_was_changed() {
        use ClusterError as E;
        let unserved =
            [OutcomeUnknown, WriteTimeout, ReadLost, E::NotServed(Slot::default()), E::Busy];
        let lengths = [ReplyDropped, E::RequestTooLong(1), E::ReplyTooLong(1)];
        for error in [&unserved[..], &[E::MemberLacksFeature], &lengths].concat() {
            assert_eq!(Cause::decode(&error.reply()), Failure::from(error).cause, "{error}");
            let is_refusal = matches!(Failure::from(error).cause, Cause::Refused(_));
            assert_eq!(is_refusal, error.to_string().contains("Nothing was changed"), "{error}");
        }
    }

    #[test]
    fn scripts_recognize_a_reply_that_exceeds_a_frame() {
        assert_eq!(
            ReplyErrorKind::of(&ClusterError::ReplyTooLong(1).reply()),
            Some(ReplyErrorKind::ReplyTooLong)
        );
    }

    #[test]
    fn a_reply_is_classified_by_its_error_code() {
        for reply in ["+OK\r\n", "$-1\r\n", "_\r\n", "*1\r\n-ERR inside\r\n", ""] {
            assert_eq!(CallResult::from_reply(reply.as_bytes()), CallResult::Ok, "{reply}");
        }
        let unserved = ClusterError::NotServed(Slot::default());
        for text in [OutcomeUnknown, WriteTimeout, ReadLost, ReplyDropped, unserved] {
            assert_eq!(CallResult::from_reply(format!("-{text}").as_bytes()), CallResult::Unserved);
        }
        for text in [ClusterError::Busy.to_string().as_str(), OUT_OF_MEMORY, "ERR syntax error"] {
            assert_eq!(CallResult::from_reply(format!("-{text}").as_bytes()), CallResult::Error);
        }
    }
}
