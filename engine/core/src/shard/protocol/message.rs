//! The requests that are Cap'n Proto types, as all new ones are.

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::shard_message::batch_step::BatchStep;

use super::failure::{Cause, Failure, ReplyResult};
use super::{Kind, SlotRequest, internal};

const UNREADABLE_ERROR: &str = "UNKNOWN a node has sent an answer that this node cannot read";

/// The request for the leader of `slot`.
pub(crate) fn to(message: &ShardMessage, slot: Slot) -> SlotRequest<'static> {
    internal::request(slot, Database::FIRST, message.writes(), message.encode())
}

#[inline(never)]
pub(super) fn kind_of(body: &[u8]) -> Kind {
    match ShardMessage::decode(body) {
        Some(ShardMessage::CommitStep(..)) => Kind::CommitStep,
        Some(ShardMessage::CancelRequest(_)) => Kind::Cancellation,
        None if BatchStep::is_in(body) => Kind::Step,
        _ => Kind::Message,
    }
}

pub(crate) fn decode_answer(result: ReplyResult) -> Result<ShardMessage, Failure> {
    ShardMessage::decode(&result?).ok_or_else(|| Cause::Unknown.with(UNREADABLE_ERROR))
}
