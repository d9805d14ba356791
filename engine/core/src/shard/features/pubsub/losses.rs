//! Finds the subscribers that must be closed for a [`Loss`].

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use piccolo_command::glob;
use piccolo_command::pubsub::TopicKind;
use piccolo_schema::shard_message::channel_name::ChannelName;
use piccolo_schema::time::Moment;

use super::subscriptions::Subscriptions;
use crate::shard::protocol::loss::Loss;
use crate::shard::transport::ConnectionId;
use crate::simulation::Path;

/// The notices of one failure arrive within this time of each other.
const NOTICE_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// The losses for which a shard has recently closed subscribers. One failure is reported by several
/// shards over some seconds, and must not close a client again that has reconnected meanwhile.
#[derive(Debug, Default)]
pub(crate) struct RecentLosses {
    merged: Option<Loss>,
    last_notice_at: Moment,
}

impl RecentLosses {
    /// Returns the subscribers to close for a loss. The first notice for a channel spares none, so
    /// that it does not depend on the clock of its sender.
    pub(crate) fn add(
        &mut self,
        loss: Loss,
        subscriptions: &Subscriptions,
        now: Moment,
    ) -> BTreeSet<ConnectionId> {
        let earlier =
            self.merged.take().filter(|_| now.since(self.last_notice_at) < NOTICE_INTERVAL_MAX);
        let mut clients = subscribers(&loss, subscriptions);
        for client in earlier.iter().flat_map(|it| subscribers(it, subscriptions)) {
            if subscriptions.subscribers.get(&client).is_some_and(|since| *since > loss.at) {
                Path::SparedSubscriber.count_if(clients.remove(&client));
            }
        }
        (self.merged, self.last_notice_at) = (Some(loss.merged(earlier)), now);
        clients
    }
}

/// The clients whose channels or patterns may match the messages.
fn subscribers(loss: &Loss, subscriptions: &Subscriptions) -> BTreeSet<ConnectionId> {
    let topics = TopicKind::ALL.into_iter().zip(&subscriptions.topics);
    let mut clients = BTreeSet::new();
    for (kind, topics) in topics {
        let is_shard_channel = kind == TopicKind::ShardChannel;
        for channel in loss.channels.iter().filter(|it| it.is_shard_channel == is_shard_channel) {
            if kind == TopicKind::Pattern {
                let matching = topics.iter().filter(|(pattern, _)| may_match(pattern, channel));
                clients.extend(matching.flat_map(|(_, topic)| &topic.subscribers));
            } else {
                let matching =
                    topics.range(Bytes::from(channel.name.clone())..).take_while(|(name, _)| {
                        **name == channel.name
                            || channel.is_prefix && name.starts_with(&channel.name)
                    });
                clients.extend(matching.flat_map(|(_, topic)| &topic.subscribers));
            }
        }
    }
    clients
}

fn may_match(pattern: &[u8], channel: &ChannelName) -> bool {
    if !channel.is_prefix {
        return glob::matches(pattern, &channel.name);
    }
    let literal = pattern.iter().take_while(|byte| !b"*?[\\".contains(byte));
    literal.zip(&channel.name).all(|(a, b)| a == b)
}
