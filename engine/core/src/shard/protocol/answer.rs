//! The answer to a request.

use piccolo_schema::link::{Outcome, ReplySource};
use piccolo_schema::long_value::LongValue;
use piccolo_schema::slot_message::Route;

/// The reply of every version to a request that it does not know.
pub(crate) const MALFORMED_REQUEST: &[u8] = b"-ERR malformed request\r\n";

/// One answer to a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Answer<'a> {
    /// The command's reply, in RESP. An error in it may be any text that a script has chosen.
    Reply(&'a [u8]),
    /// A long value, which is the whole reply.
    Value(&'a LongValue),
    /// The node's own error in place of a reply, in RESP.
    Failure(&'a [u8]),
    /// The request was not executed, because the receiver does not lead the slot.
    Redirect(Route),
    /// The request may or may not have been executed.
    Unknown,
}

impl<'a> Answer<'a> {
    /// The answer of another node.
    #[inline]
    pub(crate) fn from_link(outcome: Outcome<'a>, source: ReplySource) -> Self {
        match (outcome, source) {
            (Outcome::Done(error), ReplySource::Cluster) => Self::Failure(error),
            (Outcome::Done(reply), _) => Self::Reply(reply),
            (Outcome::Bounced(route), _) => Self::Redirect(route),
            (Outcome::Unknown, _) => Self::Unknown,
        }
    }
}
