//! Limits for unauthenticated links, whose handshake is not complete. Any host that reaches the
//! peer port can open them, so they get little memory, little time and few log lines.

use std::collections::VecDeque;

use piccolo_text::log_limiter::LogLimiter;

use super::link::{Link, LinkRemoteEnd};
use crate::shard::context::Context;
use crate::shard::transport::{ConnectionId, ConnectionTable};

/// Maximum unauthenticated inbound links per shard; one more evicts the oldest. Nodes that start
/// together open two links per shard, but complete the handshake at once.
const UNAUTHENTICATED_LINKS_MAX: usize = 256;

/// Maximum bytes of a frame on an unauthenticated link. A hello has a few hundred.
pub(crate) const UNAUTHENTICATED_FRAME_BYTES_MAX: usize = 4 << 10;

/// Maximum characters of a remote text that are quoted in the log.
const QUOTED_CHARS_MAX: usize = 200;

/// Unauthenticated inbound links, oldest first. May include links that have since authenticated or
/// closed.
#[derive(Debug, Default)]
pub(crate) struct UnauthenticatedLinks {
    links: VecDeque<ConnectionId>,
    log_limiter: LogLimiter,
}

impl UnauthenticatedLinks {
    /// Registers an inbound link. Returns the link to evict, if there are too many.
    pub(super) fn register_and_pick_eviction(
        &mut self,
        connection_id: ConnectionId,
        links: &ConnectionTable<Link>,
    ) -> Option<ConnectionId> {
        if self.links.len() >= UNAUTHENTICATED_LINKS_MAX {
            self.untrack_authenticated(links);
        }
        self.links.push_back(connection_id);
        if self.links.len() > UNAUTHENTICATED_LINKS_MAX { self.links.pop_front() } else { None }
    }

    /// The inbound links that are still unauthenticated. Stops tracking the others.
    pub(super) fn still_unauthenticated(
        &mut self,
        links: &ConnectionTable<Link>,
    ) -> impl Iterator<Item = ConnectionId> {
        self.untrack_authenticated(links);
        self.links.iter().copied()
    }

    /// Stops tracking the links that have authenticated or closed.
    fn untrack_authenticated(&mut self, links: &ConnectionTable<Link>) {
        self.links.retain(|connection_id| {
            links.get(*connection_id).map(Link::remote) == Some(LinkRemoteEnd::Unauthenticated)
        });
    }

    /// Logs why an unauthenticated link is closed, rate-limited.
    pub(super) fn warn(&mut self, context: &mut Context, why: &str) {
        if self.log_limiter.allow(context.now.moment) {
            context.warn(format!(
                "closed an unauthenticated link: {why} (logged at most once a minute; see \
                 piccolo_link_faults_total)"
            ));
        }
    }
}

/// Truncates and escapes a remote text for the log.
pub(super) fn truncate_and_escape_for_log(text: &str) -> String {
    text.chars().take(QUOTED_CHARS_MAX).flat_map(char::escape_debug).collect()
}
