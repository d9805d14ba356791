//! Names the channels of messages that may be lost or out of order.

use std::collections::BTreeSet;

use piccolo_command::pubsub::{Message, TopicKind};
use piccolo_schema::shard_message::channel_name::ChannelName;
use piccolo_schema::time::Moment;

/// Above this size, names are shortened to prefixes. A transaction sends them to each of its slots.
const CHANNELS_BYTES_MAX: usize = 2 << 10;
/// What a channel takes in a request besides its name.
const CHANNEL_OVERHEAD_BYTES: usize = 16;
/// The most notices that a shard sends in one tick. Further losses are merged into the last one.
const NOTICES_MAX: usize = 64;

/// What `__keyspace@` and `__keyevent@` have in common.
const EVENT_CHANNEL_PREFIX: &[u8] = b"__key";

/// Messages that subscribers may have missed.
#[derive(Clone, Debug)]
pub(crate) struct Loss {
    pub(crate) channels: BTreeSet<ChannelName>,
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

    /// Adds it to the last of `notices`, or as a further one if names would have to be shortened.
    pub(crate) fn add_to(self, notices: &mut Vec<Self>) {
        let is_full = notices.len() >= NOTICES_MAX;
        let last = notices.pop_if(|last| is_full || fits(last.channels.union(&self.channels)));
        notices.push(self.merged(last));
    }

    fn shorten_names(&mut self) {
        while !fits(self.channels.iter()) {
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
}

fn fits<'a>(channels: impl Iterator<Item = &'a ChannelName>) -> bool {
    channels.map(|it| it.name.len() + CHANNEL_OVERHEAD_BYTES).sum::<usize>() <= CHANNELS_BYTES_MAX
}
