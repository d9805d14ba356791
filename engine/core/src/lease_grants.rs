//! Leader leases between nodes: the grants that heartbeats request and renew.
//!
//! A node keeps a [`PeerLease`] for each peer, with one grant in each direction. Only the reactor
//! sends heartbeats: it requests grants a few times a second, renews a peer's grant before it
//! replies, and records the replies. The shards check whether a leader holds a lease and whether a
//! vote against a leader must wait. Before such a vote they withdraw the expired grant by ending
//! its epoch.
//!
//! Safety depends only on the durations of grants and leases. A node that sends fewer heartbeats
//! only loses its lease sooner when datagrams are lost.

mod atomic_lease;
mod heartbeats;
mod peer;
mod retries;
mod timing;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use piccolo_ring::group::LeaseGrants;
use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use atomic_lease::AtomicLease;
pub(crate) use heartbeats::{Heartbeat, Heartbeats};
pub(crate) use retries::RetryHistory;
pub(crate) use timing::{SMALL_CLUSTER_PEERS_MAX, Timing, is_large_cluster};

/// How long a lease grant binds the granting node, from the arrival of the heartbeat. In a large
/// cluster, grants and leases last twice as long.
pub const LEASE_GRANT: Duration = Duration::from_secs(1);

/// How long the holder relies on a grant, from sending the heartbeat. It is a tenth shorter than
/// [`LEASE_GRANT`], which allows for that much clock drift.
pub const LEASE: Duration = Duration::from_millis(900);

/// The lease grants between this node and one peer.
#[derive(Debug)]
pub struct PeerLease {
    /// This node's grant to the peer.
    granted_to_peer: AtomicLease,
    /// The peer's grant to this node.
    held_from_peer: AtomicLease,
    /// From when the peer must hold a grant, or else is silent: never while it is passive, and zero
    /// for "from its first grant on". Safety does not depend on it.
    expected_from_micros: AtomicU64,
    /// When a peer that never had a grant becomes silent.
    first_request_by_micros: AtomicU64,
}

impl PeerLease {
    fn new() -> Self {
        Self {
            granted_to_peer: AtomicLease::new(),
            held_from_peer: AtomicLease::new(),
            expected_from_micros: AtomicU64::new(0),
            first_request_by_micros: AtomicU64::new(Moment::NEVER.0),
        }
    }

    /// Renews the grant to the peer from `now` on, and returns its epoch.
    fn renew_grant(&self, now: Moment, timing: Timing) -> u64 {
        // Round up: the grant must last as long as the peer may rely on it.
        self.granted_to_peer.renew((now + timing.grant()).0.div_ceil(1000))
    }

    /// Records the peer's grant from its reply to the heartbeat sent at `sent`. Returns the
    /// previous epoch.
    fn record_grant(&self, epoch: u64, sent: Moment, timing: Timing) -> u64 {
        self.held_from_peer.record(epoch, (sent + timing.lease()).0 / 1000)
    }

    /// When the peer becomes silent unless it requests a grant.
    pub(crate) fn silent_at(&self) -> Moment {
        match (self.granted_to_peer.get().0, self.expected_from()) {
            (0, Moment(0)) => Moment(self.first_request_by_micros.load(Relaxed)),
            (_, expected_from) => self.granted_until().max(expected_from),
        }
    }

    /// Gives a new peer two grants' time to learn of this node and request its first grant.
    fn expect_first_request(&self, now: Moment, timing: Timing) {
        self.first_request_by_micros.fetch_min((now + 2 * timing.grant()).0, Relaxed);
    }

    fn expected_from(&self) -> Moment {
        Moment(self.expected_from_micros.load(Relaxed))
    }

    fn expect_from(&self, at: Moment) {
        self.expected_from_micros.store(at.0, Relaxed);
    }

    fn granted_until(&self) -> Moment {
        Moment(self.granted_to_peer.get().1 * 1000)
    }

    /// Whether this node holds an unexpired grant from the peer.
    pub fn is_held(&self, now: Moment) -> bool {
        self.held_from_peer.get().1 > now.0 / 1000
    }

    /// Whether a peer that is not passive has answered none of the last `span`'s heartbeats. In a
    /// large cluster, that takes a second longer.
    pub(crate) fn is_unanswered_for(&self, span: Duration, now: Moment) -> bool {
        self.expected_from() <= now && !self.is_held(now + LEASE.saturating_sub(span))
    }

    /// Until when this node may rely on what the peer acknowledged under `epoch`. `Moment(0)` if
    /// `epoch` is 0 or not that of the peer's current grant.
    pub fn valid_until(&self, epoch: u64) -> Moment {
        match self.held_from_peer.get() {
            (current, until) if current == epoch && epoch > 0 => Moment(until * 1000),
            _ => Moment(0),
        }
    }
}

/// A node's [`PeerLease`]s, by peer.
#[derive(Clone, Debug, Default)]
pub struct PeerLeases {
    by_peer: BTreeMap<NodeId, Arc<PeerLease>>,
}

/// The grants change concurrently, so only the sets of peers are compared.
impl PartialEq for PeerLeases {
    fn eq(&self, other: &Self) -> bool {
        self.by_peer.keys().eq(other.by_peer.keys())
    }
}

impl Eq for PeerLeases {}

impl PeerLeases {
    /// The grants between this node and `node`.
    pub fn get(&self, node: NodeId) -> Option<&PeerLease> {
        self.by_peer.get(&node).map(Arc::as_ref)
    }

    /// Until when this node may rely on what `voter` acknowledged under `epoch`.
    pub fn valid_until(&self, voter: NodeId, epoch: u64) -> Moment {
        self.get(voter).map_or(Moment(0), |lease| lease.valid_until(epoch))
    }

    /// How many peers currently grant this node a lease.
    pub(crate) fn count_held(&self, now: Moment) -> usize {
        self.by_peer.values().filter(|lease| lease.is_held(now)).count()
    }

    /// The grants at time `now`, in the form that slot groups take.
    pub fn at(&self, now: Moment) -> PeerLeasesAt<'_> {
        PeerLeasesAt { leases: self, now, earlier_grants_end: Moment(0) }
    }
}

/// [`PeerLeases`] evaluated at a fixed time.
#[derive(Clone, Copy, Debug)]
pub struct PeerLeasesAt<'a> {
    leases: &'a PeerLeases,
    now: Moment,
    earlier_grants_end: Moment,
}

impl PeerLeasesAt<'_> {
    /// Adds the unknown grants of an earlier instance, which expire at `earlier_grants_end`.
    pub(crate) fn with_earlier_grants(self, earlier_grants_end: Moment) -> Self {
        Self { earlier_grants_end, ..self }
    }
}

/// A peer that never had a grant from this node relies on nothing, under any epoch.
impl LeaseGrants for PeerLeasesAt<'_> {
    /// The epoch of this node's grant to `node`; 0 if there is none.
    fn epoch(&self, node: NodeId) -> u64 {
        self.leases.get(node).map_or(0, |lease| lease.granted_to_peer.get().0)
    }

    /// Whether this node's grant to `node` under `epoch` has expired, or that epoch has ended.
    fn has_lapsed(&self, node: NodeId, epoch: u64) -> bool {
        self.leases.get(node).is_none_or(|lease| {
            let (current, until) = lease.granted_to_peer.get();
            current > epoch || until <= self.now.0 / 1000
        })
    }

    fn withdraw(&self, node: NodeId, epoch: u64) -> bool {
        self.leases
            .get(node)
            .is_none_or(|lease| lease.granted_to_peer.withdraw(epoch, self.now.0 / 1000))
    }

    fn may_have_earlier_grants(&self) -> bool {
        self.now < self.earlier_grants_end
    }
}

#[cfg(test)]
impl PeerLeases {
    /// Grants to and from all `peers`, which begin at `now`.
    pub(crate) fn mutual(peers: impl IntoIterator<Item = NodeId>, now: Moment) -> Self {
        let grant = |peer| {
            let lease = PeerLease::new();
            lease.record_grant(lease.renew_grant(now, Timing::Short), now, Timing::Short);
            (peer, Arc::new(lease))
        };
        Self { by_peer: peers.into_iter().map(grant).collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: NodeId = NodeId(2);

    fn leases() -> PeerLeases {
        let by_peer = BTreeMap::from([(OTHER, Arc::new(PeerLease::new()))]);
        PeerLeases { by_peer }
    }

    /// A lease expires before its grant can be withdrawn, whatever the rounding.
    #[test]
    fn a_lease_expires_before_its_grant_can_be_withdrawn() {
        let times = [0, 1, 999, 1000, 1001, 123_456_789].into_iter();
        for (micros, timing) in times.flat_map(|at| [(at, Timing::Short), (at, Timing::Long)]) {
            let (ours, theirs) = (leases(), leases());
            let sent = Moment(micros);
            let epoch = ours.get(OTHER).unwrap().renew_grant(sent, timing);
            theirs.get(OTHER).unwrap().record_grant(epoch, sent, timing);
            let until = theirs.get(OTHER).unwrap().valid_until(epoch);
            assert!(until > Moment(0) && until <= sent + timing.grant() * 9 / 10);
            assert!(
                !ours.at(sent + timing.grant() - Duration::from_micros(1)).withdraw(OTHER, epoch)
            );
            let later = sent + timing.grant() + Duration::from_millis(1);
            assert!(ours.at(later).has_lapsed(OTHER, epoch));
            assert!(ours.at(later).withdraw(OTHER, epoch));
            assert_eq!(ours.at(later).epoch(OTHER), epoch + 1);
        }
    }

    /// The epoch rises once per expiry, however many slots vote. A replica that acknowledged under
    /// the old epoch may vote even while the grant is renewed under the new epoch.
    #[test]
    fn an_epoch_ends_once_per_expiry() {
        let leases = leases();
        let lease = leases.get(OTHER).unwrap();
        let start = Moment(5_000_000);
        let later = start + 2 * LEASE_GRANT;
        let epoch = lease.renew_grant(start, Timing::Short);
        assert!((0..3).all(|_| leases.at(later).withdraw(OTHER, epoch)));
        assert_eq!(lease.renew_grant(later, Timing::Short), epoch + 1);
        assert!(leases.at(later).withdraw(OTHER, epoch));
        assert!(!leases.at(later).withdraw(OTHER, epoch + 1));
        assert_eq!(leases.at(later).epoch(OTHER), epoch + 1);
    }

    /// A reply that was overtaken by a reply with a later epoch is ignored.
    #[test]
    fn only_the_latest_epoch_counts() {
        let lease = PeerLease::new();
        let at = Moment(1_000_000);
        assert_eq!(lease.valid_until(0), Moment(0), "nobody ever said so");
        assert_eq!(
            (lease.record_grant(1, at, Timing::Short), lease.record_grant(2, at, Timing::Short)),
            (0, 1)
        );
        assert_eq!(lease.record_grant(1, at + LEASE, Timing::Short), 2);
        assert_eq!((lease.valid_until(1), lease.valid_until(2)), (Moment(0), at + LEASE));
        lease.record_grant(2, at - LEASE, Timing::Short);
        assert_eq!(lease.valid_until(2), at + LEASE, "an older answer takes nothing away");
    }

    #[test]
    fn an_unknown_peer_holds_no_grant() {
        let leases = PeerLeases::default();
        let at = leases.at(Moment(1));
        assert_eq!(at.epoch(OTHER), 0);
        assert!(at.has_lapsed(OTHER, 7) && at.withdraw(OTHER, 7));
    }
}
