//! The sans-IO state of a watcher's connection to one node: a hello, then one poll at a time.

use piccolo_schema::features::WATCHING;
use piccolo_schema::framing::frame_bytes;
use piccolo_schema::identity::{Identity, Mismatch};
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::kv::{self, Item, Reason};
use piccolo_schema::watch::reply::PollReply;
use piccolo_schema::watch::{POLL_WAIT_MAX, Poll};

use super::watcher::ROUND;
use crate::conversation::{Broken, parse_resp_refusal};
use crate::greeting::Greeting;

/// The number of rounds within which a healthy node replies.
const SILENT_ROUNDS_UNTIL_LAGGING: u32 = 5;
/// A node may take so many more rounds for a poll that may wait.
const WAITING_ROUNDS_MAX: u32 = (POLL_WAIT_MAX.as_millis() / ROUND.as_millis()) as u32;

/// Why a connection cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error(transparent)]
    Broken(#[from] Broken),
    #[error("it {0}")]
    Foreign(#[from] Mismatch),
}

/// A watch's connection to one node, without I/O: its buffers, and how far its changes are read.
#[derive(Default)]
pub(super) struct PolledNode {
    pub(super) outbox: Vec<u8>,
    pub(super) inbox: Vec<u8>,
    /// The cluster to which the node was admitted, once it has sent its welcome.
    pub(super) cluster: Option<ClusterId>,
    /// The node's id, once it has replied to a poll.
    pub(super) node: Option<NodeId>,
    /// The id and address of each member, as this node last reported them.
    pub(super) members: Vec<(NodeId, String)>,
    /// The number of rounds since it last sent anything.
    pub(super) poll_rounds_without_input: u32,
    /// The request for more changes: the database, the prefix, and the cursor of each shard.
    next_poll_request: Poll,
    /// Whether the handshake or the last poll is fully answered, so that the next round polls.
    is_poll_due: bool,
    /// The node may be holding the last poll, because it has no new change.
    pub(super) is_poll_waiting: bool,
    /// Shards that have answered the last poll.
    replied_shard_count: u16,
    /// Whether a shard's reply to the last poll left changes unsent.
    has_more_changes: bool,
}

/// Omits the buffers, because the hello in the outbox holds the password.
impl std::fmt::Debug for PolledNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PolledNode").field("node", &self.node).finish_non_exhaustive()
    }
}

impl PolledNode {
    pub(super) fn new(user: &[u8], greeting: Greeting, next_poll_request: Poll) -> Self {
        Self { outbox: greeting.hello(user, WATCHING), next_poll_request, ..Self::default() }
    }

    /// Whether the node may have many unsent steps.
    pub(super) fn is_behind(&self) -> bool {
        let wait = if self.is_poll_waiting { WAITING_ROUNDS_MAX } else { 0 };
        self.has_more_changes || self.poll_rounds_without_input > wait + SILENT_ROUNDS_UNTIL_LAGGING
    }

    /// Counts one more round without input, and queues the next poll if the handshake or the last
    /// poll is fully answered.
    pub(super) fn tick_and_poll_if_due(&mut self, may_wait: bool) {
        self.poll_rounds_without_input += 1;
        if std::mem::take(&mut self.is_poll_due) {
            self.replied_shard_count = 0;
            self.is_poll_waiting = may_wait;
            self.next_poll_request.write_with_wait(may_wait, &mut self.outbox);
        }
    }

    /// Takes the next poll reply out of the inbox and records its cursor; `None` if no whole reply
    /// is there. Also consumes the handshake reply, which makes the first poll due if `admit`
    /// accepts the node.
    pub(super) fn next_reply(
        &mut self,
        admit: impl Fn(&Identity) -> Result<ClusterId, Mismatch>,
    ) -> Result<Option<PollReply>, SourceError> {
        if self.inbox.starts_with(b"-") {
            return parse_resp_refusal(&self.inbox).map_or(Ok(None), |refusal| Err(refusal.into()));
        }
        while let Some(bytes) =
            frame_bytes(&self.inbox).map_err(|error| Broken::Malformed(error.into()))?
            && bytes <= self.inbox.len()
        {
            let rest = self.inbox.split_off(bytes);
            let frame = std::mem::replace(&mut self.inbox, rest);
            if let Some(reply) = PollReply::read(&frame).map_err(Broken::from)? {
                self.record_reply(&reply);
                return Ok(Some(reply));
            }
            if let Some(identity) = read_identity(&frame)? {
                self.cluster = Some(admit(&identity)?);
            }
            check_handshake_reply(&frame)?;
            self.is_poll_due = true;
        }
        Ok(None)
    }

    /// Stores the shard's cursor, any member list, and whether more changes wait. The next poll is
    /// due once every shard has replied.
    fn record_reply(&mut self, reply: &PollReply) {
        self.is_poll_waiting = false;
        self.next_poll_request.cursors.resize(reply.shards.into(), 0);
        self.next_poll_request.cursors[usize::from(reply.shard)] = reply.cursor;
        if !reply.members.is_empty() {
            self.next_poll_request.members_digest = reply.members_digest;
            self.members.clone_from(&reply.members);
        }
        self.has_more_changes =
            reply.has_more || self.has_more_changes && self.replied_shard_count > 0;
        self.replied_shard_count = self.replied_shard_count.saturating_add(1);
        self.is_poll_due = self.replied_shard_count == reply.shards;
    }
}

/// `None` unless the frame is a welcome.
fn read_identity(frame: &[u8]) -> Result<Option<Identity>, Broken> {
    let (mut cluster, cluster_name) = (None, kv::read_welcome_cluster_name(frame)?);
    kv::read(frame, |item| {
        if let Item::Welcome(welcome) = item {
            cluster = Some(welcome.cluster);
        }
    })?;
    Ok(cluster.map(|cluster| Identity::Node { cluster, cluster_name }))
}

/// Accepts only a welcome from a node that has joined a cluster.
fn check_handshake_reply(frame: &[u8]) -> Result<(), Broken> {
    let refused = |reason, detail: &str| Err(Broken::Refused { reason, detail: detail.to_owned() });
    let mut outcome = Err(Broken::OutOfPlace("an unexpected handshake message"));
    kv::read(frame, |item| match item {
        Item::Welcome(welcome) if !welcome.cluster.is_some() => {
            outcome = refused(Reason::NotServed, "the node has not joined a cluster yet");
        }
        Item::Welcome(_) => outcome = Ok(()),
        Item::Refuse(refusal) => outcome = refused(refusal.reason, refusal.detail),
        _ => {}
    })?;
    outcome
}
