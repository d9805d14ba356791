//! Errors that the cluster itself gives. Codes are those that Redis clients know, but for UNKNOWN,
//! which Redis has no word for.

use piccolo_schema::ids::Slot;
use piccolo_schema::limits::BODY_BYTES_MAX;

use crate::resp::Reply;

/// Why work has no reply of its own.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum ClusterError {
    /// The fate of a write cannot be told.
    #[error(
        "UNKNOWN whether this write was executed cannot be told: the leader of its slot changed, \
         or the link to it broke, before it answered. Read the key before you repeat it."
    )]
    Unknown,
    /// Nor can that of a write whose time is over.
    #[error(
        "UNKNOWN whether this write was executed cannot be told: no answer came in time \
         (--leader-wait). The leader of its slot or a replica may be busy with a long command, or \
         unreachable. Read the key before you repeat it."
    )]
    Overdue,
    /// A read got no answer.
    #[error(
        "CLUSTERDOWN the leader of the slot changed, or the link to it broke, before it answered. \
         Nothing was changed; try again."
    )]
    ReadLost,
    /// The link to the node that asked is full.
    #[error(
        "UNKNOWN the reply is lost: 1 GiB of others waits for the node that passed the command \
         on. What was to be written is written."
    )]
    Dropped,
    /// The slot holds as much work as it may while its lead moves.
    #[error("BUSY too much work is waiting for this slot. Nothing was changed; try again.")]
    Busy,
    /// Nobody took the command in time.
    #[error(
        "CLUSTERDOWN slot {0} has no leader that could be reached in time (--leader-wait). \
         Nothing was changed; try again."
    )]
    NotServed(Slot),
    /// A member would misread it.
    #[error("{}", crate::command::databases::OLD_MEMBER)]
    OldMember,
    /// A member would not know it.
    #[error("{}", crate::store::collection::Unfit::OldMember)]
    NoCollections,
    /// A request of so many bytes does not fit into a frame.
    #[error(
        "ERR a request of {0} bytes is longer than the {BODY_BYTES_MAX} that travel between \
         nodes. Nothing was changed; send less at once, or to the node that leads the key."
    )]
    RequestTooLong(usize),
    /// Nor does a reply of so many.
    #[error(
        "ERR the reply of {0} bytes is longer than the {BODY_BYTES_MAX} that travel between \
         nodes; what was to be written is written. Ask the node that leads the key, or for fewer \
         keys."
    )]
    ReplyTooLong(usize),
}

impl ClusterError {
    /// In RESP, as answers travel.
    #[cold]
    pub(crate) fn reply(self) -> Vec<u8> {
        let mut bytes = Vec::new();
        Reply::new(&mut bytes, false).error(&self.to_string());
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::ClusterError::{Dropped, Overdue, ReadLost, Unknown};
    use super::*;
    use crate::command::run::OUT_OF_MEMORY;
    use crate::measures::calls::CallResult;

    #[test]
    fn the_reply_tells_the_result() {
        for reply in ["+OK\r\n", "$-1\r\n", "_\r\n", "*1\r\n-ERR inside\r\n", ""] {
            assert_eq!(CallResult::of(reply.as_bytes()), CallResult::Ok, "{reply}");
        }
        let unserved = ClusterError::NotServed(Slot::default());
        for text in [Unknown, Overdue, ReadLost, Dropped, unserved] {
            assert_eq!(CallResult::of(format!("-{text}").as_bytes()), CallResult::Unserved);
        }
        for text in [ClusterError::Busy.to_string().as_str(), OUT_OF_MEMORY, "ERR syntax error"] {
            assert_eq!(CallResult::of(format!("-{text}").as_bytes()), CallResult::Error);
        }
    }
}
