//! The channels whose subscribers may miss messages.

use capnp::struct_list;

use crate::peer_capnp::channel_name as wire;

/// A Pub/Sub channel, or all channels with a prefix.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ChannelName {
    /// The name or the prefix.
    pub name: Vec<u8>,
    /// It stands for all channels that start with `name`.
    pub is_prefix: bool,
    /// It is a channel of SPUBLISH.
    pub is_shard_channel: bool,
}

pub(super) fn write(channels: &[ChannelName], mut list: struct_list::Builder<'_, wire::Owned>) {
    for (at, channel) in (0..).zip(channels) {
        let mut to = list.reborrow().get(at);
        to.set_name(&channel.name);
        to.set_is_prefix(channel.is_prefix);
        to.set_is_shard_channel(channel.is_shard_channel);
    }
}

pub(super) fn read(list: struct_list::Reader<'_, wire::Owned>) -> Option<Vec<ChannelName>> {
    let read_one = |from: wire::Reader<'_>| {
        Some(ChannelName {
            name: from.get_name().ok()?.to_vec(),
            is_prefix: from.get_is_prefix(),
            is_shard_channel: from.get_is_shard_channel(),
        })
    };
    list.iter().map(read_one).collect()
}
