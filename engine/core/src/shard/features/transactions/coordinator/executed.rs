//! What the commands of an attempt have produced: their replies, the Pub/Sub messages that are
//! published after the commit, and the keys to track.

use piccolo_command::pubsub::{Message, MessagingCommand, TopicKind};
use piccolo_resp::value;
use piccolo_schema::database::Database;
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::link::RequestKind;

use crate::shard::features::tracking::reads::ReadKeys;
use crate::shard::features::transactions::queue::QueuedCommand;
use crate::shard::protocol::failure::{Cause, Failure};
use crate::shard::protocol::fields::Leadership;
use crate::shard::protocol::step::Step;
use crate::shard::protocol::{SlotRequest, encode_command};
use crate::shard::runtime::call;

const UNPUBLISHED_ERROR: &str =
    "UNKNOWN the transaction or script was executed, but its messages may not have been published";

/// The replies, messages and read keys of an attempt's commands so far.
#[derive(Debug, Default)]
pub(super) struct Executed {
    /// One for each command so far. That of a PUBLISH is empty until it is published.
    replies: Vec<Vec<u8>>,
    /// The total length of the replies so far.
    pub(super) reply_bytes: usize,
    /// The Pub/Sub messages to publish after the commit.
    pub(super) messages: Vec<Message>,
    /// The terms of the slots that stay locked for the messages.
    pub(super) leaderships: Option<Vec<Leadership>>,
    /// The keys that scripts have read, for client tracking.
    /// Empty unless the client tracks its reads.
    pub(super) read_keys: ReadKeys,
}

impl Executed {
    /// Appends the reply of the next command.
    pub(super) fn add(&mut self, reply: Vec<u8>) {
        self.reply_bytes += reply.len();
        self.replies.push(reply);
    }

    /// Appends what the next member of a batch has produced.
    pub(super) fn append(&mut self, mut later: Self) {
        for index in later.messages.iter_mut().filter_map(|message| message.reply_index.as_mut()) {
            *index += self.replies.len();
        }
        self.reply_bytes += later.reply_bytes;
        self.replies.extend(later.replies);
        self.messages.extend(later.messages);
    }

    /// Adds consecutive commands. `replies` has the replies of all but the PUBLISH commands.
    pub(super) fn add_round(&mut self, commands: &[&QueuedCommand], replies: Vec<&[u8]>) {
        let mut replies = replies.into_iter();
        for queued in commands {
            let Some(MessagingCommand::Publish(kind)) = queued.command.messaging() else {
                self.add(replies.next().unwrap_or_default().to_vec());
                continue;
            };
            let [channel, payload] =
                queued.with_args(|args| [1, 2].map(|at| args.get(at).to_vec()));
            let reply_index = Some(self.replies.len());
            self.messages.push(Message { kind, channel, payload, reply_index });
            self.add(Vec::new());
        }
    }

    /// Has the first channel's slot publish the messages in order. Returns the replies, or an error
    /// for the client.
    pub(super) async fn publish(mut self) -> Result<Vec<Vec<u8>>, Failure> {
        let Some(slot) = self.messages.first().map(|message| slot_of(&message.channel)) else {
            return Ok(self.replies);
        };
        let encode = |Message { kind, channel, payload, .. }: &Message| {
            let name: &[u8] =
                if *kind == TopicKind::ShardChannel { b"SPUBLISH" } else { b"PUBLISH" };
            encode_command(&[name, channel, payload])
        };
        let body = self.messages.iter().flat_map(encode).collect::<Vec<u8>>();
        let (database, kind) = (Database::FIRST, RequestKind::Unit);
        let request = if let Some(leaderships) = self.leaderships {
            Step::Publish { leaderships, body: &body }.to(slot, database)
        } else {
            SlotRequest { task_part_id: 0, slot, database, kind, is_write: true, body: body.into() }
        };
        let answer = call::slot(request).await.unwrap_or_default();
        let counts =
            value::array_items(&answer).ok_or_else(|| Cause::Unknown.with(UNPUBLISHED_ERROR))?;
        for (message, count) in self.messages.iter().zip(counts) {
            if let Some(index) = message.reply_index {
                self.replies[index] = count.to_vec();
            }
        }
        Ok(self.replies)
    }
}
