//! Enforces `client-output-buffer-limit`.
//!
//! A configured limit is checked whenever a client's memory is counted. Without one, only a push is
//! checked, before it is added, so that a reply or a message of any allowed length is delivered.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::budget::CHARGED_CLIENT_BYTES_MIN;
use crate::shard::clients::Clients;
use crate::shard::clients::connection::{Connection, Connections};
use crate::shard::clients::session::Session;
use crate::shard::context::settings::output_limits::{OutputLimit, OutputLimits};
use crate::shard::env::ShardEnv;
use crate::shard::transport::ConnectionId;
use crate::stats::client_limits::ClientLimit;

/// The limits, and the clients that have reached them.
#[derive(Debug, Default)]
pub(crate) struct OutputLimiter {
    limits: OutputLimits,
    /// The clients at their soft limit, each with the first tick that found it there.
    at_soft_limit: BTreeMap<ConnectionId, Option<Moment>>,
    to_disconnect: BTreeSet<ConnectionId>,
}

impl OutputLimiter {
    pub(crate) fn set_limits(&mut self, limits: OutputLimits) {
        if std::mem::replace(&mut self.limits, limits) != limits {
            self.at_soft_limit.clear();
        }
    }

    /// A native connection has none, because it carries the requests of many callers.
    pub(crate) fn configured_limit(&self, session: &Session) -> Option<OutputLimit> {
        self.limits.configured(session.class()).filter(|_| session.native.is_none())
    }

    /// The limit of a client, and the bytes that count toward it.
    fn measure(&self, Connection { outbox, session, .. }: &Connection) -> (OutputLimit, usize) {
        let bytes = outbox.unsent_bytes() + session.replies.ready_bytes();
        self.configured_limit(session).map_or((OutputLimit::OF_PUSHES, bytes), |limit| {
            (limit, bytes + session.replies.offered_bytes())
        })
    }
}

impl Connections {
    /// Checks a client before it gets a push. At its hard limit, it gets no further one.
    #[inline]
    pub(crate) fn check_output_before_push(&mut self, client: ConnectionId) {
        let Some(Connection { outbox, session, .. }) = self.get(client) else { return };
        let bytes = outbox.unsent_bytes() + session.replies.ready_bytes();
        if bytes >= OutputLimit::OF_PUSHES.soft_bytes {
            self.check_output(client);
        }
    }

    pub(crate) fn check_configured_output_limit(&mut self, client: ConnectionId) {
        let limit_of = |it: &Connection| self.output_limiter.configured_limit(&it.session);
        if self.get(client).and_then(limit_of).is_some() {
            self.check_output(client);
        }
    }

    #[cold]
    fn check_output(&mut self, client: ConnectionId) {
        let Some(connection) = self.table.get_mut(client) else { return };
        let (limit, bytes) = self.output_limiter.measure(connection);
        if reaches(bytes, limit.hard_bytes) {
            connection.is_closing = true;
            self.output_limiter.to_disconnect.insert(client);
            // Each turn tests this flag anyway.
            self.budget.is_overdrawn = true;
        } else if reaches(bytes, limit.soft_bytes) {
            self.output_limiter.at_soft_limit.entry(client).or_default();
        } else {
            self.output_limiter.at_soft_limit.remove(&client);
        }
    }

    /// Finds the clients that have been at their soft limit for too long.
    pub(crate) fn check_soft_output_limits(&mut self, now: Moment) {
        let limiter = &mut self.output_limiter;
        for (client, since) in std::mem::take(&mut limiter.at_soft_limit) {
            let Some(connection) = self.table.get(client) else { continue };
            let ((limit, bytes), since) = (limiter.measure(connection), since.unwrap_or(now));
            if reaches(bytes, limit.soft_bytes) {
                limiter.at_soft_limit.insert(client, Some(since));
                // Redis counts whole seconds, so even 0 allows a short burst.
                if now.since(since) > Duration::from_secs(limit.soft_seconds.max(1)) {
                    limiter.to_disconnect.insert(client);
                }
            }
        }
    }
}

impl Clients {
    pub(crate) fn disconnect_at_output_limit(&mut self, env: &mut ShardEnv) {
        while let Some(client) = self.connections.output_limiter.to_disconnect.pop_first() {
            if self.connections.get(client).is_some() {
                self.connections.report_limit(&env.context, client, ClientLimit::OutputBuffer);
                env.context.counters.slow_clients_closed += 1;
                self.disconnect(env, client);
            }
        }
    }
}

/// As in Redis, output that fits a client's fixed buffer reaches no limit.
fn reaches(bytes: usize, limit: usize) -> bool {
    limit > 0 && bytes >= limit.max(CHARGED_CLIENT_BYTES_MIN)
}
