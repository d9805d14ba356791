//! Which node gets a call, and when the slot leaders are fetched again. No I/O.

use std::collections::BTreeSet;

use piccolo_schema::database::Database;
use piccolo_schema::ids::ClusterId;

use crate::attempts::Attempts;
use crate::call::{Call, Outcome};
use crate::guard::ClusterGuard;
use crate::ring::Ring;

/// The number of calls between refreshes of the ring. Slot migrations are rare, and a stale ring
/// only costs an extra hop per call.
const RING_REFRESH_CALLS: u64 = 10_000;

/// The number of calls until the ring is refreshed after a node was unreachable. That node is not
/// tried again before the refresh.
const RING_REFRESH_CALLS_AFTER_FAILURE: u64 = 1000;

/// What a client knows about the nodes.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    seeds: Vec<String>,
    /// The cluster that `ring` describes.
    cluster: ClusterId,
    ring: Ring,
    /// The addresses that were unreachable since the last refresh of the ring.
    unreachable_addresses: BTreeSet<String>,
    calls_until_ring_refresh: u64,
    rotation: usize,
    pub(crate) has_local_reads: bool,
}

impl Routing {
    pub(crate) fn new(seeds: Vec<String>) -> Self {
        Self { seeds, calls_until_ring_refresh: RING_REFRESH_CALLS, ..Self::default() }
    }

    pub(crate) fn ring(&self) -> &Ring {
        &self.ring
    }

    /// Returns whether `cluster` is new, so that the connections to any other must be closed.
    pub(crate) fn enter_cluster(&mut self, cluster: ClusterId) -> bool {
        let old = std::mem::replace(&mut self.cluster, cluster);
        if old != cluster && old.is_some() {
            self.ring = Ring::default();
            self.unreachable_addresses.clear();
            self.mark_stale();
        }
        old != cluster
    }

    /// The first seed, if it gets this attempt instead of the leaders. A batch with a write goes to
    /// the leaders as a whole, which keeps the calls on one key in order.
    pub(crate) fn local_address(&mut self, attempts: &mut Attempts<'_>) -> Option<String> {
        let only_reads = || attempts.calls.iter().all(|it| it.is_keyed() && !it.is_write());
        let seed = self.seeds.first().filter(|_| self.has_local_reads && only_reads())?.clone();
        if attempts.is_retry() {
            self.mark_unreachable(seed);
            return None;
        }
        attempts.is_at_first_seed = !self.unreachable_addresses.contains(&seed);
        attempts.is_at_first_seed.then_some(seed)
    }

    /// The leader of the key of `call`, unless it is unknown or unreachable.
    pub(crate) fn leader_address(&self, database: Database, call: &Call<'_>) -> Option<&str> {
        let index = self.ring.owner_at(database.home(call.key)).filter(|_| call.is_keyed())?;
        let address = &self.ring.nodes()[index].client;
        (!self.unreachable_addresses.contains(address)).then_some(address)
    }

    /// The seeds and then the members, with the unreachable ones last.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.addresses_from(0)
    }

    /// As [`Self::addresses`], but starts one node further each time, so that a new connection
    /// avoids the node of the one that it replaces.
    pub(crate) fn rotate_addresses(&mut self) -> Vec<String> {
        self.rotation += 1;
        self.addresses_from(self.rotation - 1)
    }

    fn addresses_from(&self, start: usize) -> Vec<String> {
        let members = self.ring.nodes().iter().map(|node| &node.client);
        let members = members.filter(|member| !self.seeds.contains(member));
        let mut addresses: Vec<_> = self.seeds.iter().chain(members).cloned().collect();
        let start = start % addresses.len().max(1);
        addresses.rotate_left(start);
        addresses.sort_by_key(|address| self.unreachable_addresses.contains(address));
        addresses
    }

    /// Avoids `address` until the next refresh, which is brought forward.
    pub(crate) fn mark_unreachable(&mut self, address: String) {
        self.calls_until_ring_refresh =
            self.calls_until_ring_refresh.min(RING_REFRESH_CALLS_AFTER_FAILURE);
        self.unreachable_addresses.insert(address);
    }

    /// Makes a refresh due at the next call.
    pub(crate) fn mark_stale(&mut self) {
        self.calls_until_ring_refresh = 0;
    }

    /// Returns whether the caller has to refresh the ring.
    pub(crate) fn count_calls(&mut self, calls: usize) -> bool {
        let left = self.calls_until_ring_refresh.saturating_sub(calls as u64);
        self.calls_until_ring_refresh = if left == 0 { RING_REFRESH_CALLS } else { left };
        left == 0
    }

    /// Takes the outcome of [`Call::topology`], or keeps the old ring without one. Either way,
    /// restarts the countdown and forgets which addresses were unreachable. Addresses are learned
    /// only once there is a cluster against which to check them.
    pub(crate) fn finish_refresh(&mut self, outcome: Option<Outcome>, guard: &ClusterGuard) {
        self.calls_until_ring_refresh = RING_REFRESH_CALLS;
        self.unreachable_addresses.clear();
        if let Some(Outcome::Topology(topology)) = outcome
            && !topology.nodes.is_empty()
            && guard.cluster().is_some()
        {
            guard.set_members(topology.nodes.iter().map(|node| node.client.clone()));
            self.ring.learn(&topology);
        }
    }
}
