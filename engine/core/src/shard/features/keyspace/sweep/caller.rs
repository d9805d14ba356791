//! How a sweep reaches single slots: with ordinary requests, or with the steps of a transaction.

use piccolo_schema::ids::Slot;

use crate::shard::protocol::SlotRequest;
use crate::shard::protocol::failure::Failure;
use crate::shard::runtime::{call, task};

pub(crate) trait SlotCaller: Send {
    /// Whether it may hold locks, for which an ordinary request would wait forever.
    const HOLDS_LOCKS: bool;
    type Error;

    /// The replies to the requests. Fails if a slot does. A sweep calls this between any two rounds
    /// of requests to shards, even without requests, so that a transaction can renew its locks.
    fn call(
        &mut self,
        requests: Vec<SlotRequest<'static>>,
    ) -> impl Future<Output = Result<Vec<Vec<u8>>, Self::Error>> + Send;

    /// The slots with writes that only [`Self::call`] shows.
    fn written_slots(&self) -> Vec<Slot>;

    fn null_reply(&self) -> Vec<u8>;
}

/// Calls slots outside a transaction.
pub(super) struct WithoutLocks;

impl SlotCaller for WithoutLocks {
    const HOLDS_LOCKS: bool = false;
    type Error = Failure;

    async fn call(&mut self, requests: Vec<SlotRequest<'static>>) -> Result<Vec<Vec<u8>>, Failure> {
        call::slots(requests).await.into_iter().collect()
    }

    fn written_slots(&self) -> Vec<Slot> {
        Vec::new()
    }

    #[expect(clippy::redundant_closure_for_method_calls, reason = "a path fixes one lifetime")]
    fn null_reply(&self) -> Vec<u8> {
        task::reply(|reply| reply.null())
    }
}
