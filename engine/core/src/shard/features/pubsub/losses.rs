//! Messages that may be lost or out of order, and the subscribers that must be closed for them.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use piccolo_command::glob;
use piccolo_command::pubsub::{Message, TopicKind};
use piccolo_schema::shard_message::channel_name::ChannelName;
use piccolo_schema::time::Moment;

use super::subscriptions::Subscriptions;
use crate::shard::transport::ConnectionId;
use crate::simulation::Path;

/// Above this size, names are shortened to prefixes. A transaction sends them to each of its slots.
const CHANNELS_BYTES_MAX: usize = 2 << 10;
/// What a channel takes in a request besides its name.
const CHANNEL_OVERHEAD_BYTES: usize = 16;

/// The notices of one failure arrive within this time of each other.
const NOTICE_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// What `__keyspace@` and `__keyevent@` have in common.
const EVENT_CHANNEL_PREFIX: &[u8] = b"__key";

/// Messages that subscribers may have missed.
#[derive(Clone, Debug)]
pub(crate) struct Loss {
    channels: BTreeSet<ChannelName>,
    /// No client that subscribes later is owed the messages.
    pub(crate) at: Moment,
}

impl Loss {
    pub(crate) fn new(channels: impl IntoIterator<Item = ChannelName>, at: Moment) -> Self {
        let mut loss = Self { channels: channels.into_iter().collect(), at };
        loss.shorten_names();
        loss
    }

    pub(crate) fn of_messages<'a>(messages: impl Iterator<Item = &'a Message>, at: Moment) -> Self {
        let channel = |message: &Message| ChannelName {
            name: message.channel.clone(),
            is_prefix: false,
            is_shard_channel: message.kind == TopicKind::ShardChannel,
        };
        Self::new(messages.map(channel), at)
    }

    pub(crate) fn of_events(at: Moment) -> Self {
        let name = EVENT_CHANNEL_PREFIX.into();
        Self::new([ChannelName { name, is_prefix: true, is_shard_channel: false }], at)
    }

    /// For a transaction whose coordinator has not named its channels.
    pub(crate) fn all_channels() -> Vec<ChannelName> {
        let all =
            |is_shard_channel| ChannelName { name: Vec::new(), is_prefix: true, is_shard_channel };
        vec![all(false), all(true)]
    }

    pub(crate) fn channels(&self) -> Vec<ChannelName> {
        self.channels.iter().cloned().collect()
    }

    /// A loss that covers both.
    pub(crate) fn merged(self, earlier: Option<Self>) -> Self {
        let Some(earlier) = earlier else { return self };
        Self::new(self.channels.into_iter().chain(earlier.channels), self.at.max(earlier.at))
    }

    fn shorten_names(&mut self) {
        let bytes = |it: &ChannelName| it.name.len() + CHANNEL_OVERHEAD_BYTES;
        while self.channels.iter().map(bytes).sum::<usize>() > CHANNELS_BYTES_MAX {
            let longest = self.channels.iter().map(|it| it.name.len()).max().unwrap_or(0);
            let length = longest.min(CHANNELS_BYTES_MAX) * 3 / 4;
            let shorten = |mut it: ChannelName| {
                it.is_prefix |= it.name.len() > length;
                it.name.truncate(length);
                it
            };
            self.channels = std::mem::take(&mut self.channels).into_iter().map(shorten).collect();
        }
    }

    /// The clients whose channels or patterns may match the messages.
    fn subscribers(&self, subscriptions: &Subscriptions) -> BTreeSet<ConnectionId> {
        let topics = TopicKind::ALL.into_iter().zip(&subscriptions.topics);
        let mut clients = BTreeSet::new();
        for (kind, topics) in topics {
            let is_shard_channel = kind == TopicKind::ShardChannel;
            for channel in self.channels.iter().filter(|it| it.is_shard_channel == is_shard_channel)
            {
                if kind == TopicKind::Pattern {
                    let matching = topics.iter().filter(|(pattern, _)| may_match(pattern, channel));
                    clients.extend(matching.flat_map(|(_, topic)| &topic.subscribers));
                } else {
                    let matching = topics.range(Bytes::from(channel.name.clone())..).take_while(
                        |(name, _)| {
                            **name == channel.name
                                || channel.is_prefix && name.starts_with(&channel.name)
                        },
                    );
                    clients.extend(matching.flat_map(|(_, topic)| &topic.subscribers));
                }
            }
        }
        clients
    }
}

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
        let mut clients = loss.subscribers(subscriptions);
        for client in earlier.iter().flat_map(|it| it.subscribers(subscriptions)) {
            if subscriptions.subscribers.get(&client).is_some_and(|since| *since > loss.at) {
                Path::SparedSubscriber.count_if(clients.remove(&client));
            }
        }
        (self.merged, self.last_notice_at) = (Some(loss.merged(earlier)), now);
        clients
    }
}

fn may_match(pattern: &[u8], channel: &ChannelName) -> bool {
    if !channel.is_prefix {
        return glob::matches(pattern, &channel.name);
    }
    let literal = pattern.iter().take_while(|byte| !b"*?[\\".contains(byte));
    literal.zip(&channel.name).all(|(a, b)| a == b)
}
