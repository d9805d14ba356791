//! A leader's refusal of writes, from every protocol. Reads and expiry continue, and transactions
//! that are decided still finish.

use super::Replicas;
use super::observer::Observer;
use crate::shard::context::Context;

const FINAL_SAVE_ERROR: &str = "READONLY the server is saving its data in order to stop";

impl<O: Observer> Replicas<O> {
    /// Starts to refuse writes if there is a reason, or else lets them take the fast path again.
    pub(crate) fn update_read_only(&mut self, context: &Context) {
        let is_read_only = reason(context).is_some();
        if std::mem::replace(&mut self.feed.is_read_only, is_read_only) != is_read_only {
            self.feed.disk.iter_mut().for_each(|disk| disk.set_read_only(is_read_only));
            self.update_has_consumers();
        }
    }

    /// The error that writes get now. It ends with its reason, without waiting for an update.
    #[inline]
    pub(crate) fn read_only_error(&self, context: &Context) -> Option<&'static str> {
        if self.feed.is_read_only { reason(context) } else { None }
    }
}

#[cold]
fn reason(context: &Context) -> Option<&'static str> {
    context.node_state().rdb.refuses_writes().then_some(FINAL_SAVE_ERROR)
}
