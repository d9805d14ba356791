//! Grants leases on the libraries, at the leader of their slot.
//!
//! A version is *settled* once no shard can have a lease on another. Only a settled version is
//! granted, so all shards switch to it at one point in time.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::lease::LEASE;
use super::message::{Message, Poll, Update};
use crate::pubsub::directory::ShardAddress;

/// How long a lease may last on the leader's clock, whose rate can differ by 10 %.
const LEASE_AT_LEADER: Duration = Duration::from_millis(LEASE.as_millis() as u64 * 9 / 8);
/// The time before the same update, which may be large, is sent again.
const UPDATE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A shard that has polled recently.
#[derive(Debug)]
struct Holder {
    last_poll: Poll,
    polled_at: Moment,
    is_answered: bool,
    /// The last grant in the epoch of `last_poll`.
    grant: Option<Grant>,
    is_revoked: bool,
}

#[derive(Clone, Copy, Debug)]
struct Grant {
    version: u64,
    at: Moment,
}

/// The leases that one leader has granted in one term.
#[derive(Debug)]
pub struct Grantor {
    holders: BTreeMap<ShardAddress, Holder>,
    /// When the leases of earlier leaders have expired.
    unknown_leases_end: Moment,
}

impl Grantor {
    /// The grantor of a leader that serves its slot at `now`. `may_have_leases` is false if no
    /// shard can have a lease from an earlier term.
    pub fn new(now: Moment, may_have_leases: bool) -> Self {
        let unknown_leases_end = if may_have_leases { now + LEASE_AT_LEADER } else { now };
        Self { holders: BTreeMap::new(), unknown_leases_end }
    }

    /// Records a poll, for [`Self::answer_polls`].
    pub fn on_poll(&mut self, from: ShardAddress, poll: Poll, now: Moment) {
        let known = self.holders.get(&from).filter(|it| it.last_poll.epoch >= poll.epoch);
        if known.is_none_or(|it| it.last_poll.epoch == poll.epoch) {
            let grant = known.and_then(|it| it.grant);
            let holder = Holder {
                last_poll: poll,
                polled_at: now,
                is_answered: false,
                grant,
                is_revoked: false,
            };
            self.holders.insert(from, holder);
        }
    }

    /// Whether a poll waits for its grant.
    pub fn has_unanswered_polls(&self) -> bool {
        self.holders.values().any(|holder| !holder.is_answered)
    }

    /// Returns the grants of the committed `version`, or the revocations that must precede them.
    /// `update_from` builds the update for a shard's version.
    pub fn answer_polls(
        &mut self,
        version: u64,
        now: Moment,
        update_from: impl Fn(u64) -> Update,
    ) -> Vec<(ShardAddress, Message)> {
        self.holders.retain(|_, holder| {
            holder.grant.take_if(|grant| now.since(grant.at) >= LEASE_AT_LEADER);
            holder.grant.is_some() || now.since(holder.polled_at) < LEASE_AT_LEADER
        });
        // A shard that has this version proves that an earlier leader has settled it.
        let mut is_settled = now >= self.unknown_leases_end
            || self.holders.values().any(|holder| holder.last_poll.version == version);
        let mut messages = Vec::new();
        for (address, holder) in &mut self.holders {
            if holder.grant.is_some_and(|grant| grant.version != version) {
                is_settled = false;
                if !std::mem::replace(&mut holder.is_revoked, true) {
                    messages.push((*address, Message::Revoke(holder.last_poll.epoch)));
                }
            }
        }
        for (address, holder) in
            self.holders.iter_mut().filter(|it| is_settled && !it.1.is_answered)
        {
            holder.is_answered = true;
            let poll = holder.last_poll;
            let is_update_in_flight = poll.version != version
                && holder.grant.is_some_and(|grant| now.since(grant.at) < UPDATE_RETRY_INTERVAL);
            if !is_update_in_flight {
                holder.grant = Some(Grant { version, at: now });
                messages.push((*address, Message::Grant(poll, update_from(poll.version))));
            }
        }
        messages
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::NodeId;
    use proptest::prelude::*;

    use super::*;
    use crate::function::{Catalog, LeasedCatalog};

    proptest! {
        /// Messages are delayed, reordered and repeated, the leader changes, and the shards' clocks
        /// are slow.
        #[test]
        fn no_shard_uses_a_version_after_another_has_used_a_later_one(
            steps in prop::collection::vec((0..40, 0..3_u16, 0..6_usize), 400),
        ) {
            let (mut now, mut stored, mut latest_used) = (Moment(1), 1, 0);
            let mut grantor = Grantor::new(now, false);
            let (mut shards, mut sent) = (<[LeasedCatalog; 3]>::default(), Vec::new());
            for (step, shard, age) in steps {
                let slow_now = Moment(now.0 * 9 / 10);
                for catalog in &mut shards {
                    if let Ok(version) = catalog.current(slow_now).map(Catalog::version) {
                        prop_assert!(version >= latest_used);
                        latest_used = version;
                    }
                }
                let poll = shards[usize::from(shard)].take_poll(slow_now);
                sent.extend(poll.map(|it| (ShardAddress { node: NodeId(1), shard }, it)));
                match (step, sent.iter().nth_back(age)) {
                    (0, _) => grantor = Grantor::new(now, true),
                    (1..3, _) => stored += 1,
                    (3..9, _) | (_, None) => now = now + Duration::from_millis(70 * age as u64),
                    (_, Some((from, Message::Poll(poll)))) => grantor.on_poll(*from, *poll, now),
                    (_, Some((to, Message::Grant(poll, update)))) => {
                        shards[usize::from(to.shard)].on_grant(*poll, update, slow_now);
                    }
                    (_, Some((to, Message::Revoke(epoch)))) => {
                        shards[usize::from(to.shard)].on_revoke(*epoch, slow_now);
                    }
                }
                let update = |_| Update { base_version: 0, version: stored, records: Vec::new() };
                sent.extend(grantor.answer_polls(stored, now, update));
            }
            prop_assume!(latest_used > 1);
        }
    }
}
