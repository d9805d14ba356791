//! The rule for a limit that clients share, so that one client cannot exhaust it for the others.
//!
//! Up to the limit, any client gets what it asks for. Above it lies a reserve with a dynamic
//! threshold, as in the shared buffer of a switch: a client may hold only a fraction of what is
//! still free. So the largest holders are refused first, and no client has to be searched for.

use crate::shard::clients::connection::Connections;
use crate::shard::context::Context;
use crate::shard::transport::ConnectionId;
use crate::stats::client_limits::ClientLimit;

/// The reserve is the limit divided by this.
const RESERVE_DIVISOR: usize = 2;
/// A client may hold the free part of the reserve divided by this.
const SHARE_DIVISOR: usize = 4;
const LOGGED_NAME_BYTES_MAX: usize = 64;

/// How much of a resource is in use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    pub(crate) of_client: usize,
    pub(crate) total: usize,
}

impl Usage {
    /// Whether the client may take `more`.
    pub(crate) fn allows(self, more: usize, limit: usize) -> bool {
        let free = (limit + limit / RESERVE_DIVISOR).saturating_sub(self.total + more);
        more == 0 || self.total + more <= limit || self.of_client + more <= free / SHARE_DIVISOR
    }
}

impl Connections {
    /// Counts that a client has reached a limit, and names it in the log and in the status.
    #[cold]
    pub(crate) fn report_limit(&self, context: &Context, client: ConnectionId, limit: ClientLimit) {
        let Some(info) = self.get(client).map(|it| &it.session.info) else { return };
        let name = &info.name[..info.name.len().min(LOGGED_NAME_BYTES_MAX)];
        let describe = || format!("{} (id={} name={})", info.address, info.id, name.escape_ascii());
        context.own_shared_counters().client_limits.record(limit, describe);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_take_all_they_can_leave_room_for_another_within_a_bound() {
        let mut total = 0;
        let shares = [(); 100].map(|()| {
            let is_refused =
                |it: &usize| !Usage { of_client: *it, total: total + it }.allows(1, 10_000);
            let share = (0..20_000).find(is_refused).unwrap();
            total += share;
            share
        });
        assert_eq!(shares[..3], [10_000, 1000, 800]);
        assert!(shares[30] > 0 && total <= 15_000, "{shares:?}");
    }
}
