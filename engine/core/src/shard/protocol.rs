//! The requests between shards, of one node or of two, and their answers.
//!
//! A client's commands travel as the RESP that the client sent. Every other request is a variant of
//! an enum here, and no other part of the core knows its name or its encoding.
//! `docs/internals/protocol.md` lists them.
//!
//! | part | what it declares |
//! |---|---|
//! | [`message`] | every new request: the four lists below get no additions |
//! | [`internal`] | the requests for the leader of a slot |
//! | [`step`] | the steps of transactions across slots |
//! | [`backup`] | the requests of backups and restores |
//! | [`direct`] | the requests for one particular shard |
//! | [`replica`] | the messages between replicas |
//! | [`loss`] | the channels whose messages may be lost |
//! | [`answer`], [`failure`] | the answers to all requests, and the causes of errors |
//! | [`native`] | those answers as native clients get them |
//! | [`codec`], [`fields`] | the encoding: a RESP array of a name and the fields |

pub(crate) mod announcement;
pub(crate) mod answer;
pub(crate) mod backup;
mod codec;
pub(crate) mod direct;
pub(crate) mod failure;
pub(crate) mod fields;
pub(crate) mod internal;
pub(crate) mod loss;
pub(crate) mod message;
pub(crate) mod native;
pub(crate) mod replica;
pub(crate) mod slot_request;
pub(crate) mod step;
#[cfg(test)]
mod tests;

use piccolo_schema::link::{Request, RequestKind};
use piccolo_schema::shard_message::ShardMessage;

pub(crate) use codec::{spans_in, with_args};
use direct::DIRECT_REQUEST_BIT;
use internal::Internal;
pub(crate) use slot_request::{SlotRequest, encode_command, error_reply, write_reply};
use step::Step;

/// What a request is, which decides how its shard handles it. It is determined once: when the
/// request is sent, or when it arrives from another node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// One command of a client.
    Command,
    /// Several commands of a client for one slot, executed as one change.
    Transaction,
    /// A [`Step`] of a transaction across slots.
    Step,
    /// A [`ShardMessage`] that is a step of a parallel commit.
    CommitStep,
    /// A request of a [backup] or a restore.
    Backup,
    /// One attempt of a blocking command.
    Take,
    /// A question about all slots that the receiving shard leads.
    ShardQuery,
    /// A [`ShardMessage`] that cancels a write whose link has broken.
    Cancellation,
    /// Any other [`ShardMessage`] for the leader of a slot.
    Message,
    /// Any other [`Internal`] request. A row of the command table executes it.
    Internal,
    /// A [`Direct`](direct::Direct) request.
    Direct,
    /// A plain read, which a follower executes under its permit or else returns at once.
    FollowerRead,
}

impl Kind {
    /// The kind of a request for the leader of a slot.
    #[inline]
    pub(crate) fn of(kind: RequestKind, body: &[u8]) -> Self {
        match kind {
            RequestKind::Command => Self::Command,
            RequestKind::Unit => Self::Transaction,
            RequestKind::Sweep if Step::is_step(body) => {
                backup::payload(body).map_or(Self::Step, |_| Self::Backup)
            }
            RequestKind::Sweep if ShardMessage::has_tag(body) => message::kind_of(body),
            RequestKind::Sweep => Internal::kind_of(body).unwrap_or(Self::Internal),
        }
    }

    /// The kind of another node's request.
    #[inline]
    pub(crate) fn of_request(request: &Request<'_>) -> Self {
        match request.kind {
            RequestKind::Sweep if request.id & DIRECT_REQUEST_BIT != 0 => Self::Direct,
            kind => Self::of(kind, request.body),
        }
    }

    /// The feature without which a node cannot read this request. Only a [`ShardMessage`] is new.
    #[cold]
    pub(crate) fn required_feature(self, body: &[u8]) -> u64 {
        if self.is_from_client() || !ShardMessage::has_tag(body) {
            return 0;
        }
        ShardMessage::decode(body).map_or(0, |it| it.feature())
    }

    /// Whether the body is a client's RESP.
    #[inline]
    pub(crate) fn is_from_client(self) -> bool {
        matches!(self, Self::Command | Self::Transaction)
    }
}

impl From<Kind> for RequestKind {
    #[inline]
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Command => Self::Command,
            Kind::Transaction => Self::Unit,
            _ => Self::Sweep,
        }
    }
}
