//! Closes the RESP clients of a node that has lost its quorum, because many clients ask for another
//! node only when they reconnect.
//!
//! That happens once for each loss. A client that returns knows no other node, or is an operator.

use std::collections::BTreeSet;

use super::view::reaches_quorum;
use crate::shard::clients::Clients;
use crate::shard::env::ShardEnv;
use crate::shard::transport::ConnectionId;

/// 2 s, by when the other nodes name a new master. Ticks do not count a stall of this process.
const CLOSE_AFTER_TICKS: u64 = 40;

#[derive(Debug, Default)]
pub(crate) struct QuorumLoss {
    /// `None` until the node has had a quorum.
    ticks_without_quorum: Option<u64>,
    /// The clients that are closed after their last replies.
    closing: BTreeSet<ConnectionId>,
}

impl QuorumLoss {
    pub(crate) fn tick(&mut self, clients: &mut Clients, env: &mut ShardEnv) {
        self.closing.retain(|client| clients.connections.get(*client).is_some());
        self.ticks_without_quorum = if reaches_quorum(env) {
            Some(0)
        } else {
            self.ticks_without_quorum.map(|ticks| ticks + 1)
        };
        if self.ticks_without_quorum == Some(CLOSE_AFTER_TICKS)
            && env.context.shutdown_began_at.is_none()
        {
            // A native client has connections to all nodes.
            let resp_clients = clients.connections.iter().filter(|it| it.session.native.is_none());
            self.closing = resp_clients.map(|connection| connection.id).collect();
            for client in &self.closing {
                clients.close_after_running_commands(env, *client);
            }
        }
    }

    /// Whether the node has had no quorum since it started, or since it closed its clients.
    pub(super) fn is_cut_off(&self, env: &ShardEnv) -> bool {
        self.ticks_without_quorum.is_none_or(|ticks| ticks >= CLOSE_AFTER_TICKS)
            && !reaches_quorum(env)
    }

    pub(crate) fn is_closing(&self, client: ConnectionId) -> bool {
        self.closing.contains(&client)
    }
}
