//! The sans-IO watcher: which nodes it polls, how it reconnects, and when it fails. Replies list
//! the members, so a new node is normally polled long before slots migrate to it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_schema::database::Database;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::kv::Reason;
use piccolo_schema::watch::Poll;
use piccolo_schema::watch::reply::PollReply;

use super::notice::Notice;
use super::order::ReorderBuffer;
use super::source::{PolledNode, SourceError};
use crate::conversation::Broken;
use crate::error::Error;
use crate::greeting::Greeting;
use crate::guard::ClusterGuard;

/// The shortest time between two polls of a node. A node without changes holds a poll for longer.
pub const ROUND: Duration = Duration::from_millis(10);

/// Rounds before an address is tried again.
const RETRY_DELAY_ROUNDS: u32 = 10;
/// Rounds of silence after which a connection is closed.
const SILENT_ROUNDS_UNTIL_DISCONNECT: u32 = 1000;
/// Rounds without a connection to a member after which the watch fails, since it would miss that
/// member's changes. The cluster declares a crashed member dead much sooner.
const UNREACHABLE_ROUNDS_UNTIL_FAILURE: u32 = 1000;

/// A watch without sockets or a clock. Once per [`ROUND`], its caller passes in the
/// [received](Self::received) bytes, [ends the round](Self::end_round), keeps connections to
/// exactly the listed [addresses](Self::outputs), sends their output, and takes the
/// [notices](Self::next_notice).
#[derive(Debug)]
pub struct Watcher {
    user: Vec<u8>,
    greeting: Greeting,
    /// The template of each node's first poll: the watched database and key prefix.
    poll: Poll,
    seeds: Vec<String>,
    pub(super) guard: ClusterGuard,
    /// The cluster that `members` describes.
    cluster: ClusterId,
    polled_nodes_by_address: BTreeMap<String, PolledNode>,
    /// The addresses that have failed, each with the rounds left until its next retry.
    retry_rounds_left_by_address: BTreeMap<String, u32>,
    /// The members that any source has reported.
    members: BTreeMap<NodeId, Member>,
    /// Whether `members` must be rebuilt: a node has sent a new list, or a connection was lost.
    are_members_stale: bool,
    reorder_buffer: ReorderBuffer,
    /// The last connection error.
    last_error: String,
    /// The last refusal that would have failed the watch, if no other address had been left.
    last_refusal: Option<Error>,
    /// Why the whole watch has failed. It is returned once the queued notices are taken.
    fatal_error: Option<Error>,
}

/// A node of the cluster that the watch must reach, so that it misses no change.
#[derive(Debug)]
struct Member {
    address: String,
    /// The number of consecutive rounds in which the node did not respond.
    unreachable_rounds: u32,
}

impl Watcher {
    /// Watches the keys of `database` that begin with `prefix`, in the cluster of `seeds`.
    pub fn new(seeds: &[String], greeting: Greeting, database: Database, prefix: &[u8]) -> Self {
        Self::for_user(b"", seeds, greeting, database, prefix)
    }

    /// As [`Self::new`], and logs in as an ACL user; empty for the default user. The user needs
    /// `GET`, and read access to all keys that begin with `prefix`.
    pub fn for_user(
        user: &[u8],
        seeds: &[String],
        greeting: Greeting,
        database: Database,
        prefix: &[u8],
    ) -> Self {
        let mut watcher = Self {
            user: user.to_vec(),
            greeting,
            poll: Poll { database, prefix: prefix.to_vec(), ..Poll::default() },
            seeds: seeds.to_vec(),
            guard: ClusterGuard::new(seeds.to_vec(), None),
            cluster: ClusterId::NONE,
            polled_nodes_by_address: BTreeMap::new(),
            retry_rounds_left_by_address: BTreeMap::new(),
            members: BTreeMap::new(),
            are_members_stale: false,
            reorder_buffer: ReorderBuffer::new(database),
            last_error: "no address was given".to_owned(),
            last_refusal: None,
            fatal_error: None,
        };
        watcher.start_polling_addresses(seeds.to_vec());
        watcher
    }

    /// Watches the cluster of the client that owns `guard`.
    #[doc(hidden)]
    #[must_use]
    pub fn guarded_by(mut self, guard: ClusterGuard) -> Self {
        self.start_polling_addresses(guard.addresses_after(Vec::new()));
        Self { guard, ..self }
    }

    /// Each address that needs a connection, with the bytes to send on it. The caller removes the
    /// bytes that it has sent.
    pub fn outputs(&mut self) -> impl Iterator<Item = (&str, &mut Vec<u8>)> {
        self.polled_nodes_by_address
            .iter_mut()
            .map(|(address, source)| (address.as_str(), &mut source.outbox))
    }

    /// Consumes bytes received from `address`.
    pub fn received(&mut self, address: &str, bytes: &[u8]) {
        let Some(source) = self.polled_nodes_by_address.get_mut(address) else { return };
        source.inbox.extend_from_slice(bytes);
        source.poll_rounds_without_input = 0;
        while let Some(source) = self.polled_nodes_by_address.get_mut(address) {
            let is_new = source.node.is_none();
            match source.next_reply(|identity| self.guard.admit(address, identity)) {
                Ok(None) => return,
                Ok(Some(reply))
                    if is_new && !self.accept_polled_node_if_valid(address, reply.node) => {}
                Ok(Some(reply)) => self.apply_reply(reply),
                Err(SourceError::Broken(broken)) => self.on_connection_error(address, broken),
                Err(foreign) => self.disconnect(address, &foreign.to_string()),
            }
        }
    }

    /// Reports that the connection to `address` failed or was closed. The address is not tried
    /// again for 10 rounds.
    pub fn lost(&mut self, address: &str, why: &str) {
        if self.polled_nodes_by_address.contains_key(address) {
            self.guard.record_failure(address, None);
            self.disconnect(address, why);
        }
    }

    /// Lets one [`ROUND`] pass: queues the polls that are due, drops a silent connection, updates
    /// the members and reconnects to them, and advances the timers that lead to `Ready` or `Reset`.
    pub fn end_round(&mut self) {
        self.enter_cluster(self.guard.cluster());
        // The timeouts need prompt replies, to tell a node without changes from a slow one.
        let may_wait = self.reorder_buffer.is_idle();
        for source in self.polled_nodes_by_address.values_mut() {
            source.tick_and_poll_if_due(may_wait);
        }
        let hung = self
            .polled_nodes_by_address
            .iter()
            .find(|(_, one)| one.poll_rounds_without_input > SILENT_ROUNDS_UNTIL_DISCONNECT);
        if let Some(address) = hung.map(|(address, _)| address.clone()) {
            self.lost(&address, "the node stopped responding");
        }
        self.retry_rounds_left_by_address.values_mut().for_each(|rounds| *rounds -= 1);
        self.retry_rounds_left_by_address.retain(|_, rounds| *rounds > 0);
        if std::mem::take(&mut self.are_members_stale) {
            self.rebuild_members();
        }
        let has_all = self.connect_to_members();
        if has_all || !self.reorder_buffer.is_in_initial_resync() {
            let mut responding_nodes =
                self.polled_nodes_by_address.values().filter(|source| source.node.is_some());
            self.reorder_buffer
                .advance_time_by_poll_round(responding_nodes.any(PolledNode::is_behind));
        }
    }

    /// The next notice, if there is one.
    ///
    /// # Errors
    ///
    /// The watch has failed: a member refuses, or was unreachable for 10 s.
    pub fn next_notice(&mut self) -> Result<Option<Notice>, Error> {
        match (self.reorder_buffer.notices.pop_front(), &self.fatal_error) {
            (None, Some(failure)) => Err(failure.clone()),
            (notice, _) => Ok(notice),
        }
    }

    /// Whether the next rounds have nothing to do until a node replies.
    pub(super) fn is_idle(&self) -> bool {
        let waits = |source: &PolledNode| source.is_poll_waiting && source.outbox.is_empty();
        self.reorder_buffer.is_idle()
            && self.retry_rounds_left_by_address.is_empty()
            && self.polled_nodes_by_address.values().all(waits)
    }

    fn disconnect(&mut self, address: &str, why: &str) {
        self.polled_nodes_by_address.remove(address);
        self.retry_rounds_left_by_address.insert(address.to_owned(), RETRY_DELAY_ROUNDS);
        self.are_members_stale = true;
        self.last_error = format!("{address}: {why}");
    }

    /// Forgets the nodes of a cluster that `cluster` has replaced.
    fn enter_cluster(&mut self, cluster: ClusterId) {
        let old = std::mem::replace(&mut self.cluster, cluster);
        if old != cluster && old.is_some() {
            self.polled_nodes_by_address.retain(|_, source| source.cluster != Some(old));
            self.retry_rounds_left_by_address.clear();
            self.members.clear();
            self.start_polling_addresses(self.guard.addresses_after(Vec::new()));
        }
    }

    /// Adds a polled node, with its hello queued, for each address that has none and is not waiting
    /// for a retry.
    fn start_polling_addresses(&mut self, addresses: Vec<String>) {
        for address in
            addresses.into_iter().filter(|one| !self.retry_rounds_left_by_address.contains_key(one))
        {
            self.polled_nodes_by_address.entry(address).or_insert_with(|| {
                let poll = Poll {
                    from_now: self.reorder_buffer.is_in_initial_resync(),
                    ..self.poll.clone()
                };
                PolledNode::new(&self.user, self.greeting.clone(), poll)
            });
        }
    }

    /// The ids of the nodes that have answered a poll on their current connection.
    fn responding_nodes(&self) -> BTreeSet<NodeId> {
        self.polled_nodes_by_address.values().filter_map(|source| source.node).collect()
    }

    /// Whether to accept `node` as a source. A node that no member list names may belong to another
    /// cluster. It is accepted only if no other node answers, and then the watch starts over. A
    /// node that already answers at another address is rejected. Records the id of an accepted
    /// node, and drops the connection of a rejected one.
    fn accept_polled_node_if_valid(&mut self, address: &str, node: NodeId) -> bool {
        self.rebuild_members();
        let (responding_nodes, is_member) =
            (self.responding_nodes(), self.members.contains_key(&node));
        if responding_nodes.contains(&node) || !is_member && !responding_nodes.is_empty() {
            self.disconnect(address, "a different node has this address");
            return false;
        }
        if !is_member {
            self.members.clear();
            self.reorder_buffer.reset_positions();
        }
        self.polled_nodes_by_address
            .get_mut(address)
            .map(|source| source.node = Some(node))
            .is_some()
    }

    /// Passes the reply's steps to the reorder buffer, and marks the members as stale if it lists
    /// any.
    fn apply_reply(&mut self, reply: PollReply) {
        self.are_members_stale |= !reply.members.is_empty();
        self.guard.record_watch_reply(reply.members.into_iter().map(|(_, at)| at).collect());
        reply.steps.into_iter().for_each(|step| self.reorder_buffer.receive(step));
    }

    /// Drops the connection, to retry later. An `Unauthorised` or `Malformed` refusal fails the
    /// whole watch, unless it may come from another cluster while this one answers.
    fn on_connection_error(&mut self, address: &str, broken: Broken) {
        let refusal = if let Broken::Refused { reason, .. } = broken { Some(reason) } else { None };
        let source = self.polled_nodes_by_address.get(address);
        let is_admitted = source.is_some_and(|source| source.cluster.is_some());
        self.guard.record_failure(address, refusal);
        self.disconnect(address, &broken.to_string());
        // Before the first reply, the other addresses have yet to show whether they refuse too.
        let has_others = if self.members.is_empty() {
            !self.polled_nodes_by_address.is_empty()
        } else {
            !self.responding_nodes().is_empty()
        };
        if matches!(refusal, Some(Reason::Unauthorised | Reason::Malformed)) {
            let error = Error::from_connection_error(address, broken);
            if is_admitted || !has_others {
                self.fatal_error.get_or_insert(error);
            } else {
                self.last_refusal = Some(error);
            }
        }
    }

    /// Rebuilds the members from the sources' lists. While there is no list, the last members stay.
    fn rebuild_members(&mut self) {
        let named = self.polled_nodes_by_address.values().filter(|source| source.node.is_some());
        let named = named.flat_map(|source| &source.members).map(|(node, address)| {
            let unreachable_rounds =
                self.members.get(node).map_or(0, |known| known.unreachable_rounds);
            (*node, Member { address: address.clone(), unreachable_rounds })
        });
        let named: BTreeMap<_, _> = named.collect();
        if !named.is_empty() {
            self.members = named;
        }
    }

    /// Opens the missing connections. Returns whether every member has replied. Fails the watch if
    /// a member has been unreachable for too long, or if no member is known and no seed is left.
    fn connect_to_members(&mut self) -> bool {
        if self.members.is_empty() {
            if self.polled_nodes_by_address.is_empty() {
                let unreachable = Error::Unreachable { detail: self.last_error.clone() };
                self.fatal_error.get_or_insert(self.last_refusal.take().unwrap_or(unreachable));
            }
            return false;
        }
        let responding_nodes = self.responding_nodes();
        let mut missing = if responding_nodes.is_empty() {
            self.guard.addresses_after(self.seeds.clone())
        } else {
            Vec::new()
        };
        for (node, Member { address, unreachable_rounds }) in &mut self.members {
            *unreachable_rounds =
                if responding_nodes.contains(node) { 0 } else { *unreachable_rounds + 1 };
            missing.extend((*unreachable_rounds > 0).then(|| address.clone()));
            if *unreachable_rounds > UNREACHABLE_ROUNDS_UNTIL_FAILURE {
                let detail = format!("keys may change at {address}, which the watch cannot reach");
                self.fatal_error.get_or_insert(Error::Unreachable { detail });
            }
        }
        let has_all = missing.is_empty();
        self.start_polling_addresses(missing);
        has_all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The node at "a" reports `members` members in each of `rounds` rounds.
    fn receive_members(watcher: &mut Watcher, members: usize, rounds: u32) {
        let members = [1, 2].map(NodeId).into_iter().zip(["a".into(), "b".into()]).take(members);
        let (node, members, mut frame) = (NodeId(1), members.collect(), Vec::new());
        PollReply { node, shards: 1, members, ..PollReply::default() }.write(&mut frame);
        for _ in 0..rounds {
            watcher.received("a", &frame);
            watcher.end_round();
        }
    }

    /// A ready watcher that has just learned of a new member at "b".
    fn joined() -> Watcher {
        let mut watcher = Watcher::new(&["a".into()], Greeting::default(), Database::FIRST, b"");
        receive_members(&mut watcher, 1, UNREACHABLE_ROUNDS_UNTIL_FAILURE);
        assert_eq!(watcher.next_notice(), Ok(Some(Notice::Ready)));
        receive_members(&mut watcher, 2, 1);
        assert!(watcher.outputs().map(|(address, _)| address).eq(["a", "b"]));
        watcher
    }

    #[test]
    fn an_unreachable_member_fails_the_watch_unless_the_cluster_drops_it() {
        for (members, fails) in [(2, true), (1, false)] {
            let mut watcher = joined();
            receive_members(&mut watcher, members, UNREACHABLE_ROUNDS_UNTIL_FAILURE);
            assert_eq!(watcher.next_notice().is_err(), fails);
        }
    }
}
