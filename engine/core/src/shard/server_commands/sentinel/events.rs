//! The messages by which a Sentinel tells its subscribers that a node has failed or is leaving.
//!
//! A node does not know which node a subscriber uses, so it reports every loss. The new master is
//! the one that it names anyway: a client that has asked this node finds that nothing has changed.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::view::SentinelView;
use crate::shard::env::ShardEnv;

/// Detects the loss of nodes that clients may be using.
#[derive(Debug, Default)]
pub(crate) struct SentinelEvents {
    /// The client addresses that were available, and whose loss is not reported yet.
    addresses: BTreeSet<SocketAddr>,
}

impl SentinelEvents {
    /// The channel and text of each new message for this shard's subscribers. A loss is reported
    /// only once there is a master to name.
    pub(crate) fn poll(&mut self, env: &ShardEnv) -> Vec<(&'static str, String)> {
        let (view, mut messages) = (SentinelView::new(env), Vec::new());
        let Some(master) = view.master else { return messages };
        let available = view.available.iter().map(|node| node.client).collect();
        let before = std::mem::replace(&mut self.addresses, available);
        let words = |address: SocketAddr| format!("{} {}", address.ip(), address.port());
        for lost in before.difference(&self.addresses) {
            let (old, new) = (words(*lost), words(master.client));
            for name in &env.context.settings.sentinel_names {
                // node-redis reacts to `+sdown`, and not to `+switch-master`.
                messages.push(("+sdown", format!("master {name} {old}")));
                messages.push(("+switch-master", format!("{name} {old} {new}")));
            }
        }
        messages
    }
}
