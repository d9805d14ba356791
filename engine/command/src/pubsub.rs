//! The Pub/Sub commands: their rows, and PUBLISH inside a script or a transaction. The client's
//! shard executes all others, with the help of the [directory].

pub mod counts;
pub mod directory;

use piccolo_resp::{Args, Reply};

use crate::executor::Executor::{Container, Messaging, Session};
use crate::help;
use crate::row::{Row, commands};
use crate::spec::SessionCommand::Help;
use MessagingCommand::{Channels, NumPat, NumSub, Publish, Subscribe, Unsubscribe};
use TopicKind::{Channel, Pattern, ShardChannel};

/// The longest channel name, in bytes.
pub const NAME_BYTES_MAX: usize = 16 << 10;
/// The longest pattern, in bytes. Matching may take the product of both lengths.
pub const PATTERN_BYTES_MAX: usize = 1 << 10;
/// The longest message by default, in bytes. The messages of one script or transaction share this
/// limit.
pub const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// The error for a name above [`NAME_BYTES_MAX`] or [`PATTERN_BYTES_MAX`].
pub const NAME_TOO_LONG_ERROR: &str =
    "ERR a pattern is limited to 1 KiB, and a channel name is limited to 16 KiB";
const MESSAGE_TOO_LONG_ERROR: &str = "ERR a message is limited to 32 MiB, as are all messages of \
    one script or transaction. This message was not published. A higher client-output-buffer-limit \
    for pubsub allows up to 64 MiB, except in a script across slots.";
const RAISED_MESSAGE_LIMIT_ERROR: &str = "ERR a message is limited to the hard \
    client-output-buffer-limit for pubsub, and to 64 MiB, as are all messages of one script or \
    transaction. This message was not published.";

pub(crate) const ROWS: &[Row] = commands! {
    "publish" 3 [PUBSUB STALE FAST MAY_WRITE] (0 0 0) PubSub "2.0.0" Messaging(Publish(Channel)),
        "Send a message to the subscribers of a channel",
        note: "Counts receivers on all nodes. See [messaging](../applications/messaging.md).";
    "subscribe" -2 [PUBSUB NOSCRIPT STALE NOQUEUE] (0 0 0) PubSub "2.0.0"
        Messaging(Subscribe(Channel)),
        "Listen for messages to channels";
    "unsubscribe" -1 [PUBSUB NOSCRIPT STALE NOQUEUE] (0 0 0) PubSub "2.0.0"
        Messaging(Unsubscribe(Channel)),
        "Stop listening to channels";
    "psubscribe" -2 [PUBSUB NOSCRIPT STALE NOQUEUE] (0 0 0) PubSub "2.0.0"
        Messaging(Subscribe(Pattern)),
        "Listen for messages to channels that match patterns";
    "punsubscribe" -1 [PUBSUB NOSCRIPT STALE NOQUEUE] (0 0 0) PubSub "2.0.0"
        Messaging(Unsubscribe(Pattern)),
        "Stop listening to patterns";
    "spublish" 3 [PUBSUB STALE FAST MAY_WRITE] (1 1 1) PubSub "7.0.0"
        Messaging(Publish(ShardChannel)),
        "Send a message to the subscribers of a shard channel",
        key_flags: &["not_key"];
    "ssubscribe" -2 [PUBSUB NOSCRIPT STALE NOQUEUE] (1 -1 1) PubSub "7.0.0"
        Messaging(Subscribe(ShardChannel)),
        "Listen for messages to shard channels",
        key_flags: &["not_key"],
        note: "Any node accepts it, and a slot migration unsubscribes no client.";
    "sunsubscribe" -1 [PUBSUB NOSCRIPT STALE NOQUEUE] (1 -1 1) PubSub "7.0.0"
        Messaging(Unsubscribe(ShardChannel)),
        "Stop listening to shard channels",
        key_flags: &["not_key"];
    "pubsub" -2 [PUBSUB] (0 0 0) PubSub "2.8.0" Container(&[]),
        "A container for Pub/Sub introspection commands",
        subcommands: PUBSUB, help: help::PUBSUB;
};

const PUBSUB: &[Row] = commands! {
    "pubsub|channels" -2 [PUBSUB STALE NOQUEUE] (0 0 0) PubSub "2.8.0" Messaging(Channels(Channel)),
        "List the channels that have subscribers",
        note: "Every `PUBSUB` subcommand covers all nodes, but only this node at the cluster port.";
    "pubsub|help" 2 [LOADING STALE UNLISTED] (0 0 0) Server "6.2.0" Session(Help),
        "Show helpful text about the subcommands";
    "pubsub|numpat" 2 [PUBSUB STALE NOQUEUE] (0 0 0) PubSub "2.8.0" Messaging(NumPat),
        "Count the patterns that have subscribers";
    "pubsub|numsub" -2 [PUBSUB STALE NOQUEUE] (0 0 0) PubSub "2.8.0" Messaging(NumSub(Channel)),
        "Count the subscribers of channels";
    "pubsub|shardchannels" -2 [PUBSUB STALE NOQUEUE] (0 0 0) PubSub "7.0.0"
        Messaging(Channels(ShardChannel)),
        "List the shard channels that have subscribers";
    "pubsub|shardnumsub" -2 [PUBSUB STALE NOQUEUE] (0 0 0) PubSub "7.0.0"
        Messaging(NumSub(ShardChannel)),
        "Count the subscribers of shard channels";
};

/// What a client can subscribe to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TopicKind {
    /// A channel.
    Channel,
    /// A glob pattern that matches channels.
    Pattern,
    /// A shard channel, which no pattern matches.
    ShardChannel,
}

impl TopicKind {
    /// Every kind, at the index of its number.
    pub const ALL: [Self; 3] = [Self::Channel, Self::Pattern, Self::ShardChannel];

    /// Its name in requests between shards, and the prefix of its keys in the directory.
    pub fn tag(self) -> &'static [u8] {
        [b"c:", b"p:", b"s:"][self as usize]
    }

    /// The inverse of [`Self::tag`].
    pub fn from_tag(tag: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.tag() == tag)
    }
}

/// A command that the client's shard executes with its subscriptions, or with other shards.
#[expect(missing_docs, reason = "each is the command of the same name")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MessagingCommand {
    Publish(TopicKind),
    Subscribe(TopicKind),
    Unsubscribe(TopicKind),
    /// PUBSUB CHANNELS or SHARDCHANNELS.
    Channels(TopicKind),
    NumSub(TopicKind),
    NumPat,
    ClientUnblock,
    ClientTracking,
    ClientCaching,
    ClientGetRedir,
    ClientTrackingInfo,
}

/// A message to publish.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Message {
    /// A channel or a shard channel.
    pub kind: TopicKind,
    /// The channel's name.
    pub channel: Vec<u8>,
    /// The message itself.
    pub payload: Vec<u8>,
    /// The element of a transaction's reply that is to hold the number of receivers.
    pub reply_index: Option<usize>,
}

/// Checks the lengths in `PUBLISH channel message`, after `earlier_bytes` of other messages.
///
/// # Errors
///
/// The error reply for the client.
pub fn check_publish(args: &Args<'_>, earlier_bytes: usize) -> Result<(), &'static str> {
    check_lengths(args, earlier_bytes, MESSAGE_BYTES_MAX)
}

/// The error for PUBSUB CHANNELS or SHARDCHANNELS with more than one pattern.
pub fn subcommand_arity_error(args: &Args<'_>) -> String {
    let name = args.get(1).escape_ascii();
    format!("ERR unknown subcommand or wrong number of arguments for '{name}'. Try PUBSUB HELP.")
}

/// The messages of one execution on a slot. They are published once its change is committed.
#[derive(Debug, Default)]
pub struct UncommittedMessages {
    pub(crate) messages: Vec<Message>,
    /// The memory that `messages` take, which has a limit.
    bytes: usize,
    /// What the subscribers' output limit allows, if that is above [`MESSAGE_BYTES_MAX`].
    pub raised_bytes_max: usize,
}

impl UncommittedMessages {
    /// As [`check_publish`], with the current limit.
    ///
    /// # Errors
    ///
    /// The error reply for the client.
    pub fn check(&self, args: &Args<'_>, earlier_bytes: usize) -> Result<(), &'static str> {
        check_lengths(args, earlier_bytes, self.raised_bytes_max.max(MESSAGE_BYTES_MAX))
    }

    /// Whether the execution has published nothing.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// The messages so far.
    pub fn messages(&self) -> &[Message] {
        &self.messages
    }

    /// Removes and returns the messages.
    pub fn take(&mut self) -> Vec<Message> {
        self.bytes = 0;
        std::mem::take(&mut self.messages)
    }

    /// Queues the message of `PUBLISH channel message` until the commit, and replies
    /// `receiver_count`.
    pub(crate) fn publish(
        &mut self,
        kind: TopicKind,
        args: &Args<'_>,
        reply_index: Option<usize>,
        receiver_count: usize,
        reply: &mut Reply<'_>,
    ) {
        if let Err(text) = self.check(args, self.bytes) {
            return reply.error(text);
        }
        let (channel, payload) = (args.get(1).to_vec(), args.get(2).to_vec());
        self.bytes += size_of::<Message>() + channel.len() + payload.len();
        self.messages.push(Message { kind, channel, payload, reply_index });
        reply.count(receiver_count);
    }
}

fn check_lengths(args: &Args<'_>, earlier_bytes: usize, max: usize) -> Result<(), &'static str> {
    if args.get(1).len() > NAME_BYTES_MAX {
        Err(NAME_TOO_LONG_ERROR)
    } else if earlier_bytes + args.get(2).len() > max {
        Err(if max > MESSAGE_BYTES_MAX {
            RAISED_MESSAGE_LIMIT_ERROR
        } else {
            MESSAGE_TOO_LONG_ERROR
        })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::with_args;

    #[test]
    fn a_refused_message_is_told_the_limit_that_applies() {
        let refusal = |bytes_max| {
            with_args(b"PUBLISH news x\n", |args| check_lengths(args, bytes_max, bytes_max))
        };
        assert!(refusal(MESSAGE_BYTES_MAX).unwrap_err().contains("32 MiB"));
        assert!(!refusal(40 << 20).unwrap_err().contains("32 MiB"));
    }
}
