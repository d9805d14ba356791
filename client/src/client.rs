//! The blocking client: routing, pipelining and retries.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_schema::database::Database;
use piccolo_schema::kv::{Condition, Expiry};

use crate::call::{Call, Entry, Outcome, Page, SetHow};
use crate::conversation::{Event, Unasked};
use crate::error::Error;
use crate::greeting::Greeting;
use crate::link::{Link, LinkError};
use crate::pubsub::{Publisher, Subscription, Topic};
use crate::ring::Ring;
use crate::security::Security;
use crate::transport::{Stream, Transport};
use crate::watch::{Watch, Watcher};

/// The number of calls between refreshes of the ring. Slot migrations are rare, and a stale ring
/// only costs an extra hop per call.
const RING_REFRESH_CALLS: u64 = 10_000;

/// The number of calls until the ring is refreshed after a node was unreachable. That node is not
/// tried again before the refresh.
const RING_REFRESH_CALLS_AFTER_FAILURE: u64 = 1000;

/// How a client connects and for how long it tries.
#[derive(Clone, PartialEq, Eq)]
pub struct Options {
    /// The cluster's password, or that of the [user](Security::user); empty for none.
    pub password: Vec<u8>,
    /// The name shown in a node's list of clients: visible ASCII, at most 64 bytes.
    pub name: String,
    /// The timeout for connecting, and for each reply. Keep it above the 5 s that a node waits for
    /// another node, or more writes end with an unknown outcome.
    pub timeout: Duration,
    /// The maximum number of attempts of a call that is safe to retry. At least 1.
    pub attempts: u32,
}

/// Leaves out the password, which must not reach a log.
impl std::fmt::Debug for Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { password: _, name, timeout, attempts } = self;
        f.debug_struct("Options")
            .field("name", name)
            .field("timeout", timeout)
            .field("attempts", attempts)
            .finish_non_exhaustive()
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            password: Vec::new(),
            name: "piccolo-client".to_owned(),
            timeout: Duration::from_secs(10),
            attempts: 3,
        }
    }
}

/// All that opening a connection needs.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) options: Options,
    /// Empty for the default user.
    pub(crate) user: Vec<u8>,
    transport: Transport,
}

impl Settings {
    pub(crate) fn connect(&self, address: &str) -> std::io::Result<Stream> {
        self.transport.connect(address, self.options.timeout)
    }

    pub(crate) fn greeting(&self) -> Greeting {
        let Options { password, name, .. } = self.options.clone();
        Greeting { password, name, pieces: false }
    }
}

/// A blocking client. It keeps one connection to each node that it needs, and sends each call to
/// the leader of its key.
///
/// When a connection fails, reads and calls that were certainly not sent are retried. A write with
/// an unknown outcome is not retried, and fails with [`Error::Unknown`]. If a node closes the
/// connection between calls, as a leaving node does, the client notices before it sends the next
/// call.
///
/// ```no_run
/// use piccolo_client::{Client, Options};
///
/// # fn main() -> Result<(), piccolo_client::Error> {
/// let mut client = Client::connect(&["127.0.0.1:7379"], Options::default())?;
/// let version = client.set(b"greeting", b"hello")?;
/// let entry = client.get(b"greeting")?;
/// assert_eq!(entry.map(|entry| (entry.value, entry.version)), Some((b"hello".to_vec(), version)));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Client {
    settings: Settings,
    database: Database,
    seeds: Vec<String>,
    /// The open connections, by node address.
    links: BTreeMap<String, Link>,
    /// The separate connection for `PUBLISH`.
    publisher: Publisher,
    /// The members and the leader of each slot, as last fetched.
    ring: Ring,
    /// The node that gets this attempt's calls without a reachable leader. It is a single node, so
    /// that calls on one key stay in order.
    fallback_address: Option<String>,
    /// The addresses that were unreachable since the last refresh of the ring.
    unreachable_addresses: BTreeSet<String>,
    /// The number of calls until the next refresh of the ring.
    calls_until_ring_refresh: u64,
}

/// The calls that go to one node.
struct NodeCalls {
    address: String,
    /// The indexes of the unsent calls, the next one last.
    unsent_call_indexes: Vec<usize>,
    /// The request id and index of each call that awaits its reply.
    call_index_by_request_id: BTreeMap<u64, usize>,
}

impl Client {
    /// Connects to the first seed that answers, and fetches the slot leaders from it. A seed is the
    /// `HOST:PORT` of a node's client port, or `rediss://HOST:PORT` for TLS.
    ///
    /// # Errors
    ///
    /// No seed answers, or one refuses.
    pub fn connect(seeds: &[impl AsRef<str>], options: Options) -> Result<Self, Error> {
        Self::connect_with(seeds, options, Security::default())
    }

    /// As [`Self::connect`], with an ACL user or TLS files. Watches and Pub/Sub use them too.
    ///
    /// # Errors
    ///
    /// As [`Self::connect`], or a TLS file cannot be used.
    pub fn connect_with(
        seeds: &[impl AsRef<str>],
        options: Options,
        security: Security,
    ) -> Result<Self, Error> {
        let (seeds, transport) = security.resolve(seeds)?;
        Self::open(seeds, Settings { options, user: security.user, transport })
    }

    pub(crate) fn open(seeds: Vec<String>, settings: Settings) -> Result<Self, Error> {
        let mut client = Self {
            settings,
            database: Database::FIRST,
            seeds,
            links: BTreeMap::new(),
            publisher: Publisher::default(),
            ring: Ring::default(),
            fallback_address: None,
            unreachable_addresses: BTreeSet::new(),
            calls_until_ring_refresh: RING_REFRESH_CALLS,
        };
        client.connect_to_any_node()?;
        client.refresh_ring();
        Ok(client)
    }

    /// Selects the database of all later calls. A node without multiple databases refuses them.
    pub fn select(&mut self, database: Database) {
        self.database = database;
    }

    /// Reads an entry.
    ///
    /// # Errors
    ///
    /// See [`Error`]; nothing is changed by a read.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<Entry>, Error> {
        match self.call(Call::get(key))? {
            Outcome::Entry(entry) => Ok(Some(entry)),
            Outcome::Absent => Ok(None),
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// Writes a value unconditionally, and returns its version.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn set(&mut self, key: &[u8], value: &[u8]) -> Result<u64, Error> {
        match self.set_with(key, value, SetHow::default())? {
            Outcome::Written { version, .. } => Ok(version),
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// Writes a value: [`Outcome::Written`], or [`Outcome::Unmet`] if the condition does not hold.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn set_with(
        &mut self,
        key: &[u8],
        value: &[u8],
        how: SetHow<'_>,
    ) -> Result<Outcome, Error> {
        self.call(Call::set(key, value, how))
    }

    /// Compare-and-set: writes a value if the entry has this version. It keeps the expiry and
    /// clears the metadata. Returns [`Outcome::Written`], or [`Outcome::Unmet`] with the current
    /// version.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn cas(&mut self, key: &[u8], version: u64, value: &[u8]) -> Result<Outcome, Error> {
        let (condition, expiry) = (Condition::Version(version), Expiry::Keep);
        self.set_with(key, value, SetHow { condition, expiry, meta: b"" })
    }

    /// Deletes an entry. Returns whether there was one.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn delete(&mut self, key: &[u8]) -> Result<bool, Error> {
        match self.call(Call::delete(key, Condition::Always))? {
            Outcome::Written { .. } => Ok(true),
            Outcome::Absent => Ok(false),
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// Adds to an integer and returns the sum. A missing key counts as 0.
    ///
    /// # Errors
    ///
    /// See [`Error`]. A value that is not an integer is refused.
    pub fn increment(&mut self, key: &[u8], by: i64) -> Result<i64, Error> {
        match self.call(Call::increment(key, by))? {
            Outcome::Number { value, .. } => Ok(value),
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// Appends bytes to a value and returns its length. A missing key counts as empty.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn append(&mut self, key: &[u8], bytes: &[u8]) -> Result<usize, Error> {
        match self.call(Call::append(key, bytes))? {
            Outcome::Number { value, .. } => Ok(value as usize),
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// Sets an entry's expiry. Returns whether the entry exists.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn expire(&mut self, key: &[u8], expiry: Expiry) -> Result<bool, Error> {
        match self.call(Call::expire(key, expiry, Condition::Always))? {
            Outcome::Written { .. } => Ok(true),
            Outcome::Absent => Ok(false),
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// Lists about `count` keys of the whole cluster that begin with `prefix`, starting at `cursor`
    /// (0 for the first page). A key that exists throughout the scan is returned at least once.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn scan(&mut self, cursor: u64, count: u32, prefix: &[u8]) -> Result<Page, Error> {
        match self.call(Call::scan(cursor, count, prefix))? {
            Outcome::Page(page) => Ok(page),
            other => Err(unexpected_outcome_error(&other)),
        }
    }

    /// Watches the keys that begin with `prefix`, over separate connections.
    pub fn watch(&self, prefix: &[u8]) -> Watch {
        let watcher = Watcher::for_user(
            &self.settings.user,
            &self.seed_and_member_addresses(),
            self.settings.greeting(),
            self.database,
            prefix,
        );
        Watch::with_transport(watcher, self.settings.transport.clone())
    }

    /// Publishes a message, and returns the number of subscriptions in the cluster that received
    /// it. Channels belong to no database.
    ///
    /// # Errors
    ///
    /// See [`Error`]. After [`Error::Unknown`], subscribers may have received the message.
    pub fn publish(&mut self, channel: &[u8], payload: &[u8]) -> Result<u64, Error> {
        let mut publisher = std::mem::take(&mut self.publisher);
        let addresses = || self.seed_and_member_addresses();
        let receivers = publisher.publish(addresses, &self.settings, channel, payload);
        self.publisher = publisher;
        receivers
    }

    /// Subscribes to channels and patterns, over a separate connection. The subscription gets
    /// every message that is published after this call has returned.
    ///
    /// # Errors
    ///
    /// A name is too long, or no node accepts the subscription.
    pub fn subscribe(&self, topics: &[Topic]) -> Result<Subscription, Error> {
        Subscription::start(self.seed_and_member_addresses(), self.settings.clone(), topics)
    }

    /// The slot leaders, as last fetched.
    pub fn ring(&self) -> &Ring {
        &self.ring
    }

    /// Executes one call.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn call(&mut self, call: Call<'_>) -> Result<Outcome, Error> {
        let lost = Error::Unreachable { detail: "no request was sent".to_owned() };
        self.batch(&[call]).pop().unwrap_or(Err(lost))
    }

    /// Pipelines many calls to all their nodes at once, and returns the results in order. Calls on
    /// one key are executed in order, and calls on different keys in any order. Calls fail
    /// independently, with one exception: after a write with an unknown outcome, unanswered calls
    /// on its key are not retried, since they might overtake it.
    #[must_use = "each call may have failed"]
    pub fn batch(&mut self, calls: &[Call<'_>]) -> Vec<Result<Outcome, Error>> {
        let mut results: Vec<Option<Result<Outcome, Error>>> = vec![None; calls.len()];
        let mut todo: Vec<usize> = (0..calls.len()).collect();
        let mut last = Error::Unreachable { detail: "no attempt was made".to_owned() };
        for _ in 0..self.settings.options.attempts.max(1) {
            if todo.is_empty() {
                break;
            }
            match self.attempt_calls(calls, &todo, &mut results) {
                None => {}
                Some(error) => {
                    last = error;
                    self.refresh_ring();
                }
            }
            fail_calls_after_unknown_write(calls, &todo, &mut results);
            todo.retain(|index| results[*index].is_none());
        }
        self.calls_until_ring_refresh =
            self.calls_until_ring_refresh.saturating_sub(calls.len() as u64);
        if self.calls_until_ring_refresh == 0 {
            self.refresh_ring();
        }
        results.into_iter().map(|result| result.unwrap_or_else(|| Err(last.clone()))).collect()
    }

    /// Sends the calls at the indexes `todo` to their nodes, and waits for the replies. Calls that
    /// may be retried stay `None` in `results`. Returns the last connection error, if any.
    fn attempt_calls(
        &mut self,
        calls: &[Call<'_>],
        todo: &[usize],
        results: &mut [Option<Result<Outcome, Error>>],
    ) -> Option<Error> {
        let mut calls_by_node: BTreeMap<String, NodeCalls> = BTreeMap::new();
        self.fallback_address = None;
        self.links.values_mut().for_each(Link::invalidate_open_check);
        for index in todo.iter().rev() {
            let address = match self.connect_to_node_for(&calls[*index]) {
                Ok(address) => address,
                Err(error) => return Some(error),
            };
            let new = || NodeCalls {
                address: address.clone(),
                unsent_call_indexes: vec![],
                call_index_by_request_id: BTreeMap::new(),
            };
            calls_by_node
                .entry(address.clone())
                .or_insert_with(new)
                .unsent_call_indexes
                .push(*index);
        }
        let mut failed = None;
        while !calls_by_node.is_empty() {
            // Send to all nodes before receiving from any, so that they work in parallel.
            for send in [true, false] {
                calls_by_node.retain(|_, node_calls| {
                    let Some(link) = self.links.get_mut(&node_calls.address) else { return false };
                    let step = if send {
                        node_calls.send(link, calls, results)
                    } else {
                        node_calls.receive(link, results)
                    };
                    if let Err(link_error) = step {
                        failed =
                            Some(node_calls.handle_link_error(link, link_error, calls, results));
                        self.links.remove(&node_calls.address);
                        return false;
                    }
                    !node_calls.unsent_call_indexes.is_empty()
                        || !node_calls.call_index_by_request_id.is_empty()
                });
            }
        }
        failed
    }

    /// The address of an open link to the leader of the key of `call`, or else to any node. An
    /// unreachable leader is skipped until the next ring refresh, which is brought forward.
    fn connect_to_node_for(&mut self, call: &Call<'_>) -> Result<String, Error> {
        let index = self.ring.owner_at(self.database.home(call.key)).filter(|_| call.is_keyed());
        let owner = index.map(|index| self.ring.nodes()[index].client.clone());
        if let Some(address) = owner.filter(|address| !self.unreachable_addresses.contains(address))
        {
            if self.ensure_link(&address).is_ok() {
                return Ok(address);
            }
            self.calls_until_ring_refresh =
                self.calls_until_ring_refresh.min(RING_REFRESH_CALLS_AFTER_FAILURE);
            self.unreachable_addresses.insert(address);
        }
        // Any node forwards the call to the leader.
        if let Some(address) = self
            .fallback_address
            .as_ref()
            .filter(|fallback_address| self.links.contains_key(*fallback_address))
        {
            return Ok(address.clone());
        }
        let address = self.connect_to_any_node()?;
        self.fallback_address = Some(address.clone());
        Ok(address)
    }

    /// The address of an open link, or else of the first seed or member that accepts a new one.
    fn connect_to_any_node(&mut self) -> Result<String, Error> {
        // Each iteration returns an open link or removes one.
        while let Some(address) = self.links.keys().next().cloned() {
            if self.ensure_link(&address).is_ok() {
                return Ok(address);
            }
        }
        let mut last = Error::Unreachable { detail: "no address was given".to_owned() };
        for address in self.seed_and_member_addresses() {
            match self.ensure_link(&address) {
                Ok(()) => return Ok(address),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn seed_and_member_addresses(&self) -> Vec<String> {
        let nodes = self.ring.nodes().iter().map(|node| &node.client);
        self.seeds.iter().chain(nodes).cloned().collect()
    }

    /// Ensures that there is a link to `address` which the node has not closed. Also selects the
    /// client's database on it.
    fn ensure_link(&mut self, address: &str) -> Result<(), Error> {
        if let Some(link) = self.links.get_mut(address)
            && link.is_open()
            && link.select(self.database).is_ok()
        {
            return Ok(());
        }
        self.links.remove(address);
        let mut link = Link::open(address, &self.settings)?;
        link.select(self.database)?;
        self.links.insert(address.to_owned(), link);
        Ok(())
    }

    /// Fetches the slot leaders from any node. Keeps the old ring if that fails. Either way,
    /// restarts the refresh countdown and forgets which addresses were unreachable.
    fn refresh_ring(&mut self) {
        self.calls_until_ring_refresh = RING_REFRESH_CALLS;
        self.unreachable_addresses.clear();
        let mut results = [None];
        self.attempt_calls(&[Call::topology()], &[0], &mut results);
        if let [Some(Ok(Outcome::Topology(topology)))] = results
            && !topology.nodes.is_empty()
        {
            self.ring.learn(&topology);
        }
    }
}

impl NodeCalls {
    /// Sends as many calls as the link's window allows. A call that is too long gets its error in
    /// `results` instead.
    fn send(
        &mut self,
        link: &mut Link,
        calls: &[Call<'_>],
        results: &mut [Option<Result<Outcome, Error>>],
    ) -> Result<(), LinkError> {
        while let Some(index) = self.unsent_call_indexes.last().copied() {
            if !link.has_capacity(&calls[index]) {
                break;
            }
            match link.enqueue(&calls[index]) {
                Ok(id) => {
                    self.call_index_by_request_id.insert(id, index);
                }
                Err(Unasked::TooLong { what, bytes, max }) => {
                    results[index] = Some(Err(Error::TooLong { what, bytes, max }));
                }
                Err(Unasked::Full { .. } | Unasked::Owing { .. }) => break,
            }
            self.unsent_call_indexes.pop();
        }
        link.send()
    }

    /// Waits for the replies to all sent calls.
    fn receive(
        &mut self,
        link: &mut Link,
        results: &mut [Option<Result<Outcome, Error>>],
    ) -> Result<(), LinkError> {
        while link.in_flight_request_count() > 0 {
            link.receive(|event| {
                if let Event::Answer { id, answer } = event
                    && let Some(index) = self.call_index_by_request_id.remove(&id)
                {
                    results[index] = Some(Outcome::from_answer(answer));
                }
            })?;
        }
        Ok(())
    }

    /// Handles a failed link: fails the writes whose outcome is unknown. The other calls are
    /// retried. Returns the link's error as an `Error`.
    fn handle_link_error(
        &mut self,
        link: &Link,
        link_error: LinkError,
        calls: &[Call<'_>],
        results: &mut [Option<Result<Outcome, Error>>],
    ) -> Error {
        let error = match link_error {
            LinkError::Socket(error) => {
                Error::Unreachable { detail: format!("{}: {error}", link.address()) }
            }
            LinkError::Protocol(broken) => Error::from_connection_error(link.address(), broken),
        };
        for (id, executed) in link.unanswered_after_failure() {
            if let Some(index) = self.call_index_by_request_id.remove(&id)
                && executed
                && calls[index].is_write()
            {
                results[index] = Some(Err(Error::Unknown { detail: error.to_string() }));
            }
        }
        error
    }
}

/// Fails the calls whose retry might overtake a write on the same key with an unknown outcome.
fn fail_calls_after_unknown_write(
    calls: &[Call<'_>],
    todo: &[usize],
    results: &mut [Option<Result<Outcome, Error>>],
) {
    let unknown = |index: &&usize| matches!(results[**index], Some(Err(Error::Unknown { .. })));
    let keys: BTreeSet<&[u8]> = todo.iter().filter(unknown).map(|at| calls[*at].key).collect();
    for index in todo {
        let call = &calls[*index];
        if results[*index].is_none() && call.is_keyed() && keys.contains(call.key) {
            let detail = "the outcome of another write on this key in the batch is unknown";
            results[*index] = Some(Err(Error::Unreachable { detail: detail.to_owned() }));
        }
    }
}

/// The `Misbehaved` error for a reply of another kind than the request calls for.
fn unexpected_outcome_error(outcome: &Outcome) -> Error {
    let detail = format!("a reply that does not match the request: {outcome:?}");
    Error::Misbehaved { address: "the node".to_owned(), detail }
}
