//! Keeps a client in one cluster, and decides when a new cluster has replaced that one.
//!
//! The first node that names a cluster fixes it. Every later connection is checked before its first
//! request. The client follows another cluster only if every given address that answers names it,
//! and no node of the old one has answered for [`SILENCE_UNTIL_REPLACED`]. It does not wait if the
//! old cluster has no address left at which to answer, as after a restart without disks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use piccolo_schema::identity::{Identity, Mismatch};
use piccolo_schema::ids::ClusterId;
use piccolo_schema::kv::Reason;

/// Longer than a failover or the restart of a process.
const SILENCE_UNTIL_REPLACED: Duration = Duration::from_secs(10);

/// Maximum addresses whose warning is remembered. Beyond it, warnings are repeated.
const LOGGED_ADDRESSES_MAX: usize = 1024;

/// The cluster of a client. Clones share their state, so that all connections agree.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct ClusterGuard(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    cluster: ClusterId,
    cluster_name: Option<String>,
    follows: bool,
    /// The cluster that a guard which does not follow would have followed.
    replacement: Option<ClusterId>,
    given_addresses: Vec<String>,
    /// The members in the last topology.
    member_addresses: Vec<String>,
    /// The members that a watch knows. Its list may be more recent than the topology.
    watched_addresses: Vec<String>,
    /// The last attempt at each address since a node of the cluster last answered.
    attempts: BTreeMap<String, Attempt>,
    /// Since when no address leads to the cluster.
    silent_since: Option<Instant>,
    logged_mismatches: BTreeMap<String, Mismatch>,
}

/// What an attempt to connect has found in place of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Attempt {
    NoAnswer,
    /// A server that names no cluster which the client could follow.
    Unusable,
    OtherCluster(ClusterId),
}

impl ClusterGuard {
    /// For a client that follows a recreated cluster.
    pub fn new(given_addresses: Vec<String>, cluster_name: Option<String>) -> Self {
        let state = State { given_addresses, cluster_name, follows: true, ..State::default() };
        Self(Arc::new(Mutex::new(state)))
    }

    /// For a program that must stop at a [replacement](Self::replacement).
    pub fn never_following(given_addresses: Vec<String>) -> Self {
        Self(Arc::new(Mutex::new(State { given_addresses, ..State::default() })))
    }

    /// [`ClusterId::NONE`] until a node has named one. Once it changes, connections that were
    /// admitted to another must not be used.
    pub fn cluster(&self) -> ClusterId {
        self.state().cluster
    }

    /// The cluster that has replaced this one, if the guard never follows.
    pub fn replacement(&self) -> Option<ClusterId> {
        self.state().replacement
    }

    /// Checks a new connection, and returns the cluster to which it is admitted.
    ///
    /// # Errors
    ///
    /// The connection must be closed without a request.
    pub fn admit(&self, address: &str, identity: &Identity) -> Result<ClusterId, Mismatch> {
        self.state().admit(address, identity)
    }

    /// Whether the last connection to `address` has found a node without a cluster.
    pub fn is_starting(&self, address: &str) -> bool {
        self.state().is_starting(address)
    }

    /// Reports a failed connection, with the node's reason if it has refused.
    pub fn record_failure(&self, address: &str, refusal: Option<Reason>) {
        let mut state = self.state();
        if state.is_starting(address) {
            state.logged_mismatches.remove(address);
        }
        let attempt = match refusal {
            None => Attempt::NoAnswer,
            Some(Reason::Unauthorised | Reason::Malformed) => Attempt::Unusable,
            // A node that is full or has no majority names no cluster, and may be a member.
            Some(_) => return state.on_answer(),
        };
        state.attempts.insert(address.to_owned(), attempt);
    }

    /// Reports the members that a node of the cluster has just listed.
    pub fn set_members(&self, addresses: impl IntoIterator<Item = String>) {
        let mut state = self.state();
        state.member_addresses = addresses.into_iter().collect();
        state.on_answer();
    }

    /// Reports a reply to a watch, with the members if it lists any.
    pub(crate) fn record_watch_reply(&self, addresses: Vec<String>) {
        let mut state = self.state();
        if !addresses.is_empty() {
            state.watched_addresses = addresses;
        }
        state.on_answer();
    }

    /// `preferred`, and then the other known addresses. [`Self::review`] needs an attempt at each.
    pub fn addresses_after(&self, mut preferred: Vec<String>) -> Vec<String> {
        let mut seen = BTreeSet::new();
        let state = self.state();
        preferred.extend(state.given_addresses.iter().chain(state.members()).cloned());
        preferred.retain(|address| seen.insert(address.clone()));
        preferred
    }

    /// To be called after failed connections. Returns whether the guard has followed a new cluster.
    pub fn review(&self) -> bool {
        #[expect(clippy::disallowed_methods, reason = "the state itself takes the time")]
        self.state().review(Instant::now())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn admit(&mut self, address: &str, identity: &Identity) -> Result<ClusterId, Mismatch> {
        let mismatch = match identity.check(self.cluster, self.cluster_name.as_deref()) {
            Ok(cluster) => {
                self.cluster = cluster;
                self.logged_mismatches.remove(address);
                self.on_answer();
                return Ok(cluster);
            }
            Err(mismatch) => mismatch,
        };
        let attempt = match mismatch {
            Mismatch::Cluster { found, .. } => Attempt::OtherCluster(found),
            _ => Attempt::Unusable,
        };
        self.attempts.insert(address.to_owned(), attempt);
        if let Attempt::OtherCluster(found) = attempt
            && self.has_every_address(found)
            && self.follow(found)
        {
            return Ok(found);
        }
        self.log_once(address, &mismatch);
        Err(mismatch)
    }

    fn review(&mut self, now: Instant) -> bool {
        let mut required = self.given_addresses.iter().chain(&self.member_addresses);
        if !self.cluster.is_some() || !required.all(|it| self.attempts.contains_key(it)) {
            return false;
        }
        let silence = now.duration_since(*self.silent_since.get_or_insert(now));
        // Behind a port mapping, only a given address leads to a single node.
        let was_single = self.members().collect::<BTreeSet<_>>().len() == 1
            && self.given_addresses.len() == 1
            && self.members().all(|it| self.attempts.contains_key(it));
        (was_single || silence >= SILENCE_UNTIL_REPLACED)
            && self.cluster_at_given_addresses().is_some_and(|found| self.follow(found))
    }

    fn is_starting(&self, address: &str) -> bool {
        self.logged_mismatches.get(address) == Some(&Mismatch::NoCluster)
    }

    fn on_answer(&mut self) {
        self.attempts.clear();
        self.silent_since = None;
    }

    fn members(&self) -> impl Iterator<Item = &String> {
        self.member_addresses.iter().chain(&self.watched_addresses)
    }

    /// Whether `found` has answered at every given address, and at that of every member.
    fn has_every_address(&self, found: ClusterId) -> bool {
        let has = |address| self.attempts.get(address) == Some(&Attempt::OtherCluster(found));
        self.members().next().is_some() && self.members().chain(&self.given_addresses).all(has)
    }

    /// The cluster that every given address that answers names.
    fn cluster_at_given_addresses(&self) -> Option<ClusterId> {
        let attempts = self.given_addresses.iter().filter_map(|it| self.attempts.get(it));
        let mut answers = attempts.filter(|it| **it != Attempt::NoAnswer);
        let first @ Attempt::OtherCluster(found) = answers.next()? else { return None };
        answers.all(|it| it == first).then_some(*found)
    }

    /// Returns false if this guard never follows.
    fn follow(&mut self, new: ClusterId) -> bool {
        if !self.follows {
            self.replacement = Some(new);
            return false;
        }
        let old = std::mem::replace(&mut self.cluster, new);
        log::warn!(
            "following cluster {new}, which has replaced cluster {old} at {}",
            self.given_addresses.join(", ")
        );
        if !self.has_every_address(new) {
            self.member_addresses.clear();
            self.watched_addresses.clear();
        }
        self.logged_mismatches.clear();
        self.on_answer();
        true
    }

    /// Every member that restarts without a disk lacks a cluster for a moment.
    fn log_once(&mut self, address: &str, mismatch: &Mismatch) {
        if self.logged_mismatches.len() >= LOGGED_ADDRESSES_MAX {
            self.logged_mismatches.clear();
        }
        let before = self.logged_mismatches.insert(address.to_owned(), mismatch.clone());
        if before.as_ref() != Some(mismatch) && *mismatch != Mismatch::NoCluster {
            log::warn!("not using {address}, which {mismatch}");
        }
    }
}

#[cfg(test)]
mod tests;
