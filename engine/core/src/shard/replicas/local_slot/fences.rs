//! Fences keep commands in order after a redirect: the requests that were already sent behind a
//! redirected one are redirected too.

use piccolo_schema::limits::ORDINARY_BYTES_MAX;
use piccolo_schema::time::Moment;

use crate::shard::mesh::work::{REQUEST_LIFETIME_MAX, RequestingShard, SlotWorkRequest};
use crate::simulation::Path;

/// The fences of one slot: at most one for each requesting shard.
#[derive(Debug, Default)]
pub(super) struct Fences(Vec<Fence>);

/// Keeps one shard's requests in order after a redirect: those sent behind it are redirected too.
#[derive(Debug)]
struct Fence {
    /// The node and shard whose requests are redirected.
    source: RequestingShard,
    /// The lowest redirect round that passes the fence. Requests of lower rounds are redirected.
    accepted_redirect_round_min: u32,
    raised_at: Moment,
    /// Indexed by [`link_index_of`]: whether the link may still deliver requests that were sent
    /// after a redirected one.
    is_active_on_link: [bool; 2],
}

impl Fences {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a request was sent before its requester saw an earlier redirect, and so must be
    /// redirected too. A request of a later round lifts the fence for its own link only, since it
    /// may have overtaken older requests on the other link.
    pub(super) fn must_redirect(&mut self, work: &SlotWorkRequest<'_>) -> bool {
        let source = work.head.source;
        let Some(at) = self.0.iter().position(|fence| fence.source == source) else {
            return false;
        };
        let fence = &mut self.0[at];
        if work.head.redirect_round < fence.accepted_redirect_round_min {
            Path::RedirectByFence.count();
            return true;
        }
        fence.is_active_on_link[link_index_of(work)] = false;
        if fence.is_active_on_link == [false; 2] {
            self.0.swap_remove(at);
        }
        false
    }

    /// Records that `work` was redirected: raises or renews its requester's fence, which then
    /// redirects every request of that round or an earlier one.
    pub(super) fn raise(&mut self, work: &SlotWorkRequest<'_>, now: Moment) {
        Path::Redirect.count();
        let fences = &mut self.0;
        let (source, accepted_redirect_round_min) =
            (work.head.source, work.head.redirect_round.wrapping_add(1));
        let at = fences.iter().position(|known| known.source == source).unwrap_or(fences.len());
        if at == fences.len() {
            fences.push(Fence {
                source,
                accepted_redirect_round_min,
                raised_at: now,
                is_active_on_link: [false; 2],
            });
        }
        let fence = &mut fences[at];
        (fence.accepted_redirect_round_min, fence.raised_at) =
            (fence.accepted_redirect_round_min.max(accepted_redirect_round_min), now);
        fence.is_active_on_link[link_index_of(work)] = true;
    }

    /// Removes fences so old that every request sent before them has timed out.
    pub(super) fn remove_expired(&mut self, now: Moment) {
        self.0.retain(|fence| now.since(fence.raised_at) < REQUEST_LIFETIME_MAX);
    }
}

/// Which of a peer's two links carries this request: 0 for the ordinary link, 1 for the bulk link.
fn link_index_of(work: &SlotWorkRequest<'_>) -> usize {
    usize::from(work.body.len() > ORDINARY_BYTES_MAX)
}
