//! The messages by which a Sentinel tells its subscribers of a new master.

use super::view::SentinelView;
use crate::shard::env::ShardEnv;

/// Detects that the master's address has changed.
#[derive(Debug, Default)]
pub(crate) struct SentinelEvents {
    /// The host and port of the last master, as two words.
    address: Option<String>,
}

impl SentinelEvents {
    /// The channel and text of each new message for this shard's subscribers.
    pub(crate) fn poll(&mut self, env: &ShardEnv) -> Vec<(&'static str, String)> {
        let (view, mut messages) = (SentinelView::new(env, false), Vec::new());
        let Some(master) = view.master else { return messages };
        let new = format!("{} {}", env.context.client_host(master), master.client.port());
        if let Some(old) = self.address.replace(new.clone()).filter(|old| *old != new) {
            for name in &env.context.settings.sentinel_names {
                // node-redis reacts to `+sdown`, and not to `+switch-master`.
                messages.push(("+sdown", format!("master {name} {old}")));
                messages.push(("+switch-master", format!("{name} {old} {new}")));
            }
        }
        messages
    }
}
