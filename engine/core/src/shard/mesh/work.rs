//! Work: a request for the shard that holds a slot, with its requester and return address.

use std::time::Duration;

use piccolo_command::Command;
use piccolo_command::run::any_command;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Slot, Term};
use piccolo_schema::link::{Request, Validity};
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::time::Moment;

use crate::shard::protocol::Kind;
use crate::shard::protocol::direct::DIRECT_REQUEST_BIT;
use crate::shard::protocol::step::Step;
use crate::shard::transport::ConnectionId;

/// Identifies a request in the whole cluster: its requester's node and shard, and its id there.
pub(crate) type RequestKey = (NodeId, u16, u64);

/// Default time that a client waits for an answer. Longer than a failover or slot migration takes.
pub const DEADLINE: Duration = Duration::from_secs(5);

/// No request waits longer: the largest one gets [`LEADER_WAIT_MAX`] and 8 s extra.
pub(crate) const REQUEST_LIFETIME_MAX: Duration = Duration::from_secs(20);

/// Upper bound of the configurable leader wait. Every node keeps fences and cancellations for a
/// fixed time, which no request may outlive.
pub const LEADER_WAIT_MAX: Duration = Duration::from_secs(10);

/// A request's timeout grows by one millisecond per this many bytes. A 64 MiB value goes to the
/// leader and to each replica, which takes a second on an idle two-core machine.
const BYTES_PER_EXTRA_TIMEOUT_MILLISECOND: usize = 8 << 10;

/// Stands for no limit, since no leader has this term.
pub(crate) const ANY_TERM: Term = Term(0);

/// By how much the timeout of a request of `bytes` exceeds the leader wait.
#[inline]
pub(crate) fn extra_timeout(bytes: usize) -> Duration {
    Duration::from_millis((bytes / BYTES_PER_EXTRA_TIMEOUT_MILLISECOND) as u64)
}

/// A request for the shard that holds a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SlotWorkRequest<'a> {
    pub(crate) head: SlotRequestHeader,
    /// Complete commands in RESP.
    pub(crate) body: &'a [u8],
}

/// A request that a shard has put off, and serves again as if it had arrived later.
#[derive(Debug)]
pub(crate) struct PostponedRequest {
    pub(crate) head: SlotRequestHeader,
    pub(crate) body: Vec<u8>,
    pub(crate) requester: Requester,
}

/// The metadata of work: everything except its commands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SlotRequestHeader {
    /// The target slot.
    pub(crate) slot: Slot,
    /// The database in which the commands start.
    pub(crate) database: Database,
    pub(crate) kind: Kind,
    /// Whether the reply is encoded in RESP3.
    pub(crate) resp3: bool,
    /// The requester's redirect round for the slot when it sent the work.
    pub(crate) redirect_round: u32,
    /// The requesting shard.
    pub(crate) source: RequestingShard,
    /// When the requester times out, by this node's clock. The work must not start later.
    pub(crate) deadline: Moment,
    /// The last term in which a [`PeerWrite`] may start; [`ANY_TERM`] for other work.
    pub(crate) term: Term,
}

/// A write of another node, which stops waiting for it once any leader of the slot has canceled it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PeerWrite {
    pub(crate) source: RequestingShard,
    pub(crate) id: u64,
    pub(crate) slot: Slot,
    pub(crate) term: Term,
    /// Its first deadline, without the extra time for its size.
    pub(crate) base_deadline: Moment,
}

impl SlotRequestHeader {
    #[inline]
    pub(crate) fn limit_to(&mut self, Validity { term, deadline }: Validity) {
        if term != ANY_TERM {
            (self.term, self.deadline) = (term, self.deadline.min(deadline));
        }
    }

    /// Its sender may still wait for it, because the deadline is only an estimate.
    #[inline]
    pub(crate) fn is_overdue_peer_write(&self, now: Moment) -> bool {
        self.deadline <= now && self.term != ANY_TERM
    }

    /// `bytes` is the length of the request.
    #[inline]
    pub(crate) fn peer_write(&self, bytes: usize, requester: Requester) -> Option<PeerWrite> {
        let Self { source, slot, term, deadline, .. } = *self;
        (term != ANY_TERM).then(|| PeerWrite {
            source,
            id: requester.address.request_id(),
            slot,
            term,
            base_deadline: Moment(
                deadline.0.saturating_sub(extra_timeout(bytes).as_micros() as u64),
            ),
        })
    }
}

impl<'a> SlotWorkRequest<'a> {
    /// The work in a peer's request that arrived at `now`.
    #[inline]
    pub(crate) fn from_request(
        request: &Request<'a>,
        source: RequestingShard,
        now: Moment,
    ) -> Self {
        let Request {
            id: _,
            slot,
            database,
            kind: _,
            resp3,
            fence: redirect_round,
            patience_ms,
            body,
        } = *request;
        let deadline = now + Duration::from_millis(u64::from(patience_ms));
        Self {
            head: SlotRequestHeader {
                slot,
                database,
                kind: Kind::of_request(request),
                resp3,
                redirect_round,
                source,
                deadline,
                term: ANY_TERM,
            },
            body,
        }
    }

    /// Whether any of its commands may change something.
    pub(crate) fn writes(&self) -> bool {
        any_command(self.head.kind.into(), self.body, Command::is_write)
            || self.is_writing_message()
    }

    /// Whether any of its commands may write in another way than by deleting.
    pub(crate) fn may_write_other_than_delete(&self) -> bool {
        any_command(self.head.kind.into(), self.body, |one| one.is_write() && !one.only_deletes())
            || self.is_writing_message()
    }

    /// Whether it uses keys that clients can read meanwhile. The other steps of a transaction, such
    /// as its commit, run under locks.
    pub(crate) fn uses_unlocked_keys(&self) -> bool {
        match self.head.kind {
            Kind::Command | Kind::Transaction | Kind::Take | Kind::Backup => true,
            Kind::Internal => self.head.database != Database::SYSTEM,
            Kind::Step => matches!(Step::decode(self.body), Some(Step::Try(_) | Step::Submit(_))),
            _ => false,
        }
    }

    fn is_writing_message(&self) -> bool {
        matches!(self.head.kind, Kind::Message | Kind::CommitStep)
            && ShardMessage::decode(self.body).is_some_and(|it| it.writes())
    }

    /// The request that forwards this work to a peer. The deadline is sent as a duration from
    /// `now`, because nodes share no clock.
    #[inline]
    pub(crate) fn request(&self, id: u64, now: Moment) -> Request<'a> {
        let SlotRequestHeader { slot, database, kind, resp3, redirect_round, deadline, .. } =
            self.head;
        let patience_ms = deadline.since(now).as_millis().min(u16::MAX.into()) as u16;
        Request {
            id,
            slot,
            database,
            kind: kind.into(),
            resp3,
            fence: redirect_round,
            patience_ms,
            body: self.body,
        }
    }
}

/// The requesting shard, stable for the node's instance. Redirect rounds are counted per source.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RequestingShard {
    /// The requesting node.
    pub(crate) node: NodeId,
    /// The shard's index in that node.
    pub(crate) shard: u16,
}

/// Where the requesting shard delivers an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReturnAddress {
    /// To one of its own requests, by request id.
    Own(u64),
    /// Over one of its links, to the peer's request with this id.
    Link(ConnectionId, u64),
    /// To the Pub/Sub messages that wait for a commit before they are delivered, under this key.
    Publication(usize),
    /// To a new task, which takes the transactions that were submitted to this shard.
    Submissions,
}

impl ReturnAddress {
    /// Whether the requester gives up by itself if it gets no answer.
    pub(crate) fn times_out(self) -> bool {
        matches!(self, Self::Own(id) | Self::Link(_, id) if id & DIRECT_REQUEST_BIT == 0)
    }

    /// The requester's id for the request; 0 if it has none.
    #[inline]
    pub(crate) fn request_id(self) -> u64 {
        match self {
            Self::Own(id) | Self::Link(_, id) => id,
            Self::Publication(_) | Self::Submissions => 0,
        }
    }
}

/// The shard of this node that waits for an answer, and where it delivers the answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Requester {
    /// This shard, or a sibling.
    pub(crate) shard: u16,
    pub(crate) address: ReturnAddress,
}

impl Requester {
    /// Whether the answer is passed on to another node.
    pub(crate) fn is_remote(self) -> bool {
        matches!(self.address, ReturnAddress::Link(..))
    }
}
