//! What a register needs to know of its value.

use std::fmt::Debug;
use std::time::Duration;

use super::{Origin, Outcome, Replica, Version};
use crate::shard::protocol::direct::Direct;

/// What a node needs its lease for.
#[derive(PartialEq, Eq)]
pub(crate) enum LeasePolicy {
    /// To serve clients, so it polls all the time.
    Serve,
    /// Only to propose, so it polls during a change, and while a live peer has another version.
    Propose,
}

/// Which nodes vote.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum VoterPolicy {
    /// Those that the table lists, once every member can read such a list.
    Listed,
    /// The current members. A majority of new or emptied ones can lack a chosen change.
    Members,
}

/// What becomes of a node's value when it receives a newer table.
pub(crate) enum MergePolicy<V> {
    Replace,
    /// The function adds to the newer value what only the own has; `None` if that is nothing. The
    /// result spreads as a further version, without a vote.
    Merge(fn(newer: &V, own: &V) -> Option<V>),
}

/// The replies to a change that has failed.
pub(crate) struct Errors {
    pub(crate) busy: &'static str,
    pub(crate) no_majority: &'static str,
    pub(crate) unknown: &'static str,
    pub(crate) not_durable: &'static str,
}

/// The contents of a register. The default is the value before the first change.
pub(crate) trait Value: Clone + Debug + Default {
    type Change: Debug;
    /// The state of one node that [`Self::on_applied`] and [`Self::on_durable`] use.
    type Local: Debug + Default;

    const LEASE: LeasePolicy;
    const VOTERS: VoterPolicy;
    const MERGE: MergePolicy<Self>;
    /// After a conflict, a proposer waits this much longer for each voter.
    const BACKOFF_PER_VOTER: Duration = Duration::ZERO;
    const ERRORS: Errors;
    /// The first word of an encoded table.
    const FORMAT_NAME: &'static str;

    /// The message that carries a replica's report.
    fn message<'a>(report: &'a [&'a [u8]]) -> Direct<'a>;

    /// Appends the value's lines, and those of `history` where the format has them.
    fn encode(&self, history: &[u8], text: &mut Vec<u8>);

    /// Adds a line, given as its first two words and the rest. It may reuse parts of `known`.
    fn decode_line(&mut self, line: [&[u8]; 3], known: &Self) -> Option<()>;

    /// The cost of a copy, if the value can be large.
    fn entry_count(&self) -> usize {
        1
    }

    /// Makes the change that `node` proposes as `version`. After an error, the value is discarded.
    fn apply(&mut self, change: &Self::Change, version: Version, node: &str) -> Outcome;

    /// Whether a change succeeds without a ballot of its own, if this value is chosen.
    fn is_redundant(&self, _: &Self::Change) -> bool {
        false
    }

    /// Whether to drop a change for which no client waits, if this is a quorum's newest value.
    fn skips(&self, _: &Self::Change, _node: &str, _warnings: &mut Vec<String>) -> bool {
        false
    }

    /// Whether a change waits until a quorum has stored the table to which it applies.
    fn needs_durable_table(_: &Self::Change) -> bool {
        false
    }

    /// Whether a change counts toward [`LARGE_CHANGES_MAX`](super::LARGE_CHANGES_MAX).
    fn is_large(_: &Self::Change) -> bool {
        false
    }

    /// Called once for each change that may take effect, while the replica has the earlier table.
    fn on_applied(_: &Replica<Self>, _: &Self::Change, _: Option<&Origin>) {}

    /// Ends a client's change that is durable and in force.
    fn on_durable(replica: &mut Replica<Self>, _: Self::Change, origin: Origin, outcome: Outcome) {
        replica.finish(&origin, outcome);
    }
}
