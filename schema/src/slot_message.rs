//! The consensus messages between the replicas of a slot, as Rust values. `ring::group` defines
//! their semantics.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::ids::{Era, NodeId, Slot, Term, Version};

/// Records of the store in its own encoding: opaque here and to `ring`.
pub type Records = Bytes;

/// Consecutive changes. Most messages have one, which is stored inline.
pub type Changes = SmallVec<[Change; 1]>;

/// A message to the replica of `slot` on another node.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct SlotMessage {
    /// The slot.
    pub slot: Slot,
    /// The slot's recovery epoch as the sender knows it, compared before the term.
    pub era: Era,
    /// The sender's term: every message, refusals too, carries it.
    pub term: Term,
    /// The content.
    pub body: Body,
}

impl SlotMessage {
    /// Moves the message out, and leaves one with a meaningless body. A message has 136 bytes, so
    /// frequent callers pass it by reference until it is stored, which saves a copy per call.
    #[inline]
    #[must_use]
    pub fn take(&mut self) -> Self {
        Self { body: std::mem::replace(&mut self.body, Body::NOT_HELD), ..*self }
    }
}

/// The content of a message between replicas.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Body {
    /// Leader to follower: Raft's `AppendEntries`, with the changes that follow `prev`. Without
    /// changes it probes for the follower's position.
    Append {
        /// What the follower's `last` must be.
        prev: Version,
        /// Everything up to here is committed.
        committed: Version,
        /// The changes, in order.
        changes: Changes,
    },
    /// Follower to leader: an acknowledgement with the follower's position.
    Ack {
        /// The follower's last change; meaningless unless `member`.
        last: Version,
        /// Whether the sender holds a replica at all.
        member: bool,
        /// The epoch of the lease grant from the sender's node to the receiver's node.
        epoch: u64,
        /// Version of the config that the follower knows.
        config: u32,
    },
    /// Leader to follower: the start of a snapshot.
    Open {
        /// The id of this snapshot attempt, unique for its sender.
        snapshot: u64,
        /// The digest of the sender's hash ring. An empty replica refuses the snapshot if its own
        /// differs, unless this is zero.
        ring: u64,
    },
    /// A snapshot chunk: entries, or a later change to entries behind the snapshot's cursor.
    Piece {
        /// The id of the snapshot attempt.
        snapshot: u64,
        /// The chunk's entries or changes, in the store's encoding.
        records: Records,
    },
    /// The end marker of a snapshot.
    Close {
        /// The id of the snapshot attempt.
        snapshot: u64,
        /// What the follower's `last` becomes.
        last: Version,
        /// Everything up to here is committed.
        committed: Version,
        /// The config at that point.
        config: Config,
    },
    /// Raft's `TimeoutNow`: the leader of `term` transfers leadership to the receiver, whose `last`
    /// must be this version. It is also the leader's vote for the receiver in the next term.
    Stand(Version),
    /// Candidate to voter: Raft's `RequestVote`.
    Canvass {
        /// This is a pre-vote for the term after the message's term. It changes no vote.
        pre: bool,
        /// The candidate's last version.
        last: Version,
        /// The term whose leader resigned in favor of the candidate; zero if none did.
        given_up: Term,
    },
    /// Voter to candidate: a granted vote in the message's term, or a granted pre-vote for the
    /// next.
    Vote {
        /// This is the reply to a pre-vote.
        pre: bool,
    },
    /// The receiver was removed: the config of this version is committed and does not list it.
    Dismiss(u32),
    /// Voter to the leader that it acknowledged in this term: a request for release from the lease
    /// grant, if the receiver no longer leads.
    Inquire(Term),
    /// The release: the sender no longer leads in this term or any earlier one.
    Released(Term),
}

impl Body {
    /// The reply of a node that holds no replica.
    pub const NOT_HELD: Self =
        Self::Ack { last: Version::ZERO, member: false, epoch: 0, config: 0 };
}

/// What a [`SlotMessage`] carries besides its [`Body`] for the sake of replicas with disks.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum DiskInfo {
    /// Nothing. An acknowledgement then counts as durable: its sender never votes after a restart.
    #[default]
    None,
    /// With [`Body::Append`]: the follower is to fsync the slot, and then acknowledge again.
    FsyncRequest,
    /// With [`Body::Ack`]: the state of the follower's disk.
    Position {
        /// The last change that is known to be durable.
        durable: Version,
        /// Whether the later changes count toward a commit too, because they will soon be durable.
        applied_counts: bool,
    },
    /// With [`Body::Vote`]: the voter has not caught up since it crashed, and may lack changes that
    /// it has acknowledged.
    MayHaveForgotten,
    /// With [`Body::Stand`]: the message is not the leader's vote, which must be durable first.
    VotesSeparately,
    /// With [`Body::Close`]: the leader's last change before its term.
    ElectedAt(Version),
    /// With the answer to a recovery poll: the first checksum of an inactive replica.
    Checksum(u64),
}

/// One numbered change of a slot.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Change {
    /// Its position in the slot's sequence of changes.
    pub version: Version,
    /// What it does.
    pub kind: ChangeKind,
}

/// What a change does.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ChangeKind {
    /// A no-op, which a new leader commits before it serves.
    Empty,
    /// Entries written and deleted.
    Data(Records),
    /// A membership change.
    Config(Config),
}

/// The members of a slot's group, by node id. A node that lost its state has a new id.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Config {
    /// Rises by one with each change of the config within an era.
    pub version: u32,
    /// A majority of these holds every acknowledged write.
    pub voters: Vec<NodeId>,
    /// These replicate without a vote.
    pub learners: Vec<NodeId>,
}

impl Config {
    /// The number of voters in a majority.
    pub fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Whether `node` is a voter.
    pub fn has_voter(&self, node: NodeId) -> bool {
        self.voters.contains(&node)
    }

    /// Whether `node` is a voter or a learner.
    pub fn has(&self, node: NodeId) -> bool {
        self.has_voter(node) || self.learners.contains(&node)
    }
}

/// The leader of a slot, as far as the sender knows. It is only a hint, and the route with the
/// higher (era, term) wins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Route {
    /// The slot.
    pub slot: Slot,
    /// The slot's recovery epoch, which rises when it recovers from a lost majority. Of two routes,
    /// the one with the higher era wins.
    pub era: Era,
    /// The Raft term within that era. It decides between routes of the same era.
    pub term: Term,
    /// The node that leads the slot in that term; `NodeId::NONE` while it is unknown.
    pub leader: NodeId,
}
