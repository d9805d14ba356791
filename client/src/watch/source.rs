//! The sans-IO state of a watcher's connection to one node: a hello, then one poll at a time.

use piccolo_schema::features::WATCHING;
use piccolo_schema::framing::frame_bytes;
use piccolo_schema::ids::NodeId;
use piccolo_schema::kv::{self, Item, Malformed, Reason};
use piccolo_schema::watch::{Poll, PollReply};

use crate::conversation::{Broken, parse_resp_refusal};
use crate::greeting::Greeting;

/// The number of rounds within which a healthy node replies.
const HEALTHY_REPLY_ROUNDS_MAX: u32 = 5;

/// A node that is polled.
#[derive(Debug, Default)]
pub(super) struct Source {
    pub(super) outbox: Vec<u8>,
    pub(super) inbox: Vec<u8>,
    /// The node's id, once it has replied to a poll.
    pub(super) node: Option<NodeId>,
    pub(super) members: Vec<(NodeId, String)>,
    /// The number of rounds since it last sent anything.
    pub(super) silent_rounds: u32,
    poll: Poll,
    is_poll_due: bool,
    /// Shards that have answered the last poll.
    answered_shards: u16,
    has_more: bool,
}

impl Source {
    pub(super) fn new(greeting: Greeting, poll: Poll) -> Self {
        Self { outbox: greeting.hello(WATCHING), poll, ..Self::default() }
    }

    /// Whether the node may have many unsent steps.
    pub(super) fn is_behind(&self) -> bool {
        self.has_more || self.silent_rounds > HEALTHY_REPLY_ROUNDS_MAX
    }

    /// Polls, if the last poll is answered.
    pub(super) fn end_round(&mut self) {
        self.silent_rounds += 1;
        if std::mem::take(&mut self.is_poll_due) {
            self.answered_shards = 0;
            self.poll.write(&mut self.outbox);
        }
    }

    /// Takes the next poll reply out of the inbox.
    pub(super) fn next_reply(&mut self) -> Result<Option<PollReply>, Broken> {
        if self.inbox.starts_with(b"-") {
            return parse_resp_refusal(&self.inbox).map_or(Ok(None), Err);
        }
        while let Some(bytes) = frame_bytes(&self.inbox).map_err(Malformed::from)?
            && bytes <= self.inbox.len()
        {
            let rest = self.inbox.split_off(bytes);
            let frame = std::mem::replace(&mut self.inbox, rest);
            if let Some(reply) = PollReply::read(&frame)? {
                self.record_reply(&reply);
                return Ok(Some(reply));
            }
            read_welcome(&frame)?;
            self.is_poll_due = true;
        }
        Ok(None)
    }

    fn record_reply(&mut self, reply: &PollReply) {
        self.poll.cursors.resize(reply.shards.into(), 0);
        self.poll.cursors[usize::from(reply.shard)] = reply.cursor;
        if !reply.members.is_empty() {
            self.poll.members_digest = reply.members_digest;
            self.members.clone_from(&reply.members);
        }
        self.has_more = reply.has_more || self.has_more && self.answered_shards > 0;
        self.answered_shards = self.answered_shards.saturating_add(1);
        self.is_poll_due = self.answered_shards == reply.shards;
    }
}

fn read_welcome(frame: &[u8]) -> Result<(), Broken> {
    let refused = |reason, detail: &str| Err(Broken::Refused { reason, detail: detail.to_owned() });
    let mut outcome = Err(Broken::OutOfPlace("an unexpected handshake message"));
    kv::read(frame, |item| match item {
        Item::Welcome(welcome) if welcome.features & WATCHING == 0 => {
            let node = welcome.node;
            let detail = format!("node {node} runs a version that cannot be watched: upgrade it");
            outcome = refused(Reason::Malformed, &detail);
        }
        Item::Welcome(welcome) if !welcome.cluster.is_some() => {
            outcome = refused(Reason::NotServed, "the node has not joined a cluster yet");
        }
        Item::Welcome(_) => outcome = Ok(()),
        Item::Refuse(refusal) => outcome = refused(refusal.reason, refusal.detail),
        _ => {}
    })?;
    outcome
}
