//! How a new node finds out whether a seed that signs nothing knows its password. The protocol
//! steps are in `gossip/unsigned.rs`.
//!
//! Such a seed refuses a join whose proofs match none of its passwords. So the node sends it many
//! joins under made-up ids, of which a secret half have wrong proofs. A seed without the password
//! can only guess which to refuse, and a recording of earlier answers does not help it.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use crate::protocol::auth::Keys;

/// A seed that guesses passes one check in 2^48.
const JOINS_PER_CHECK: u8 = 48;

/// One seed suffices, and each check sends a burst of datagrams.
const CHECKS_MAX: usize = 3;

const ID_MAC_PURPOSE: u8 = b'i';
const ANSWER_MAC_PURPOSE: u8 = b'a';

/// The checks in progress, and their outcome.
#[derive(Clone, Debug, Default)]
pub(crate) struct SeedChecks {
    by_address: BTreeMap<SocketAddr, SeedCheck>,
    started_count: u64,
    /// The cluster of a seed that has passed.
    pub(crate) passed: ClusterId,
}

#[derive(Clone, Debug)]
struct SeedCheck {
    cluster: ClusterId,
    expires_at: Moment,
    /// The sender id of each unanswered join, and whether its proofs are right.
    open_joins: BTreeMap<NodeId, bool>,
}

/// What a seed's answer shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CheckOutcome {
    Passed,
    Failed,
    Undecided,
}

impl SeedChecks {
    /// Starts to check the seed at this address, unless that check or too many others are running.
    pub(crate) fn start(
        &mut self,
        (seed, cluster): (SocketAddr, ClusterId),
        (me, keys): (NodeId, &Keys),
        expires_at: Moment,
    ) {
        if self.by_address.contains_key(&seed) || self.by_address.len() == CHECKS_MAX {
            return;
        }
        self.started_count += 1;
        let join = |number: u8| {
            let unique = [&me.0.to_le_bytes()[..], &self.started_count.to_le_bytes(), &[number]];
            let id = keys.mac(ID_MAC_PURPOSE, &unique.concat());
            (NodeId(u128::from_le_bytes(id)), keys.mac(ANSWER_MAC_PURPOSE, &id)[0] & 1 == 0)
        };
        let open_joins = (0..JOINS_PER_CHECK).map(join).collect();
        self.by_address.insert(seed, SeedCheck { cluster, expires_at, open_joins });
    }

    /// The joins to send: their address, their sender id, and whether their proofs are right.
    pub(crate) fn due_joins(&mut self, now: Moment) -> Vec<(SocketAddr, NodeId, bool)> {
        self.by_address.retain(|_, check| now < check.expires_at);
        let joins = self.by_address.iter().flat_map(|(seed, check)| {
            check.open_joins.iter().map(|(id, is_right)| (*seed, *id, *is_right))
        });
        joins.collect()
    }

    /// Records whether the seed has accepted the join with the sender id `id`.
    pub(crate) fn record(&mut self, seed: SocketAddr, id: NodeId, accepts: bool) -> CheckOutcome {
        let Some(check) = self.by_address.get_mut(&seed) else { return CheckOutcome::Undecided };
        match check.open_joins.remove(&id) {
            Some(is_right) if is_right != accepts => {
                self.by_address.remove(&seed);
                CheckOutcome::Failed
            }
            Some(_) if check.open_joins.is_empty() => {
                self.passed = check.cluster;
                self.by_address.clear();
                CheckOutcome::Passed
            }
            Some(_) | None => CheckOutcome::Undecided,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_seed_that_tells_right_proofs_from_wrong_ones_passes() {
        let (seed, keys) = (([10, 0, 0, 1], 7380).into(), Keys::from_bytes([1; 16]));
        let (mut checks, mut earlier_answers) = (SeedChecks::default(), Vec::new());
        let mut passes = |answer: &mut dyn FnMut(bool) -> bool| {
            checks.start((seed, ClusterId(7)), (NodeId(1), &keys), Moment(1));
            let joins = checks.due_joins(Moment(0)).into_iter();
            let outcomes = joins.map(|(_, id, is_right)| checks.record(seed, id, answer(is_right)));
            outcomes.last() == Some(CheckOutcome::Passed)
        };
        assert!(!passes(&mut |_| true) && !passes(&mut |_| false));
        assert!(passes(&mut |is_right| {
            earlier_answers.push(is_right);
            is_right
        }));
        assert!(!passes(&mut |_| earlier_answers.remove(0)), "a recording passes");
    }
}
