//! The blocking client: routing, pipelining and retries.

use std::collections::BTreeMap;

use piccolo_schema::database::Database;
use piccolo_schema::kv::{Condition, Expiry};

use crate::attempts::Attempts;
use crate::call::{Call, Entry, Outcome, Page, SetHow};
use crate::command::{Connection, Pipeline, Value};
use crate::conversation::{Event, Unasked};
use crate::error::Error;
use crate::link::{Link, LinkError};
use crate::pubsub::{Publisher, Subscription, Topic};
use crate::ring::Ring;
use crate::routing::Routing;
use crate::security::Security;
use crate::settings::{Options, Settings};
use crate::watch::{Watch, Watcher};

/// A blocking client. It keeps one connection to each node that it needs, and sends each call to
/// the leader of its key.
///
/// When a connection fails, reads and calls that were certainly not sent are retried. A write with
/// an unknown outcome is not retried, and fails with [`Error::Unknown`]. If a node closes the
/// connection between calls, as a leaving node does, the client notices before it sends the next
/// call.
///
/// The client stays with the cluster that it reaches first. It sends no request to a node of
/// another cluster, and reports that node through the `log` crate. It follows a recreated cluster
/// once every seed that answers names it, and no old node has answered for 10 s.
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
    routing: Routing,
    /// The open connections, by node address.
    links: BTreeMap<String, Link>,
    /// The separate connection for `PUBLISH`.
    publisher: Publisher,
    /// The idle connection for Redis commands.
    command_connection: Option<Connection>,
    /// The node that gets this attempt's calls without a reachable leader. It is a single node, so
    /// that calls on one key stay in order.
    fallback_address: Option<String>,
}

/// The calls that go to one node.
#[derive(Default)]
struct NodeCalls {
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

    /// As [`Self::connect`], with an ACL user, TLS files or a cluster name. Redis commands,
    /// watches and Pub/Sub use them too.
    ///
    /// # Errors
    ///
    /// As [`Self::connect`], or a TLS file cannot be used.
    pub fn connect_with(
        seeds: &[impl AsRef<str>],
        options: Options,
        security: Security,
    ) -> Result<Self, Error> {
        let (seeds, settings) = security.into_settings(seeds, options)?;
        Self::open(seeds, settings)
    }

    pub(crate) fn open(seeds: Vec<String>, settings: Settings) -> Result<Self, Error> {
        let mut client = Self {
            settings,
            database: Database::FIRST,
            routing: Routing::new(seeds),
            links: BTreeMap::new(),
            publisher: Publisher::default(),
            command_connection: None,
            fallback_address: None,
        };
        client.connect_to_any_node()?;
        client.refresh_ring();
        Ok(client)
    }

    /// Selects the database of all later calls.
    pub fn select(&mut self, database: Database) {
        self.database = database;
    }

    /// Sends gets, and batches of only gets, to the first seed instead of the leaders. That saves
    /// time if the seed is in this zone and the cluster has `local-reads` on. Reads stay
    /// linearizable, and are retried at the leaders if the seed fails.
    pub fn set_local_reads(&mut self, is_enabled: bool) {
        self.routing.has_local_reads = is_enabled;
    }

    /// Reads an entry.
    ///
    /// # Errors
    ///
    /// See [`Error`]; nothing is changed by a read.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<Entry>, Error> {
        self.call(Call::get(key))?.into_entry()
    }

    /// Writes a value unconditionally, and returns its version.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn set(&mut self, key: &[u8], value: &[u8]) -> Result<u64, Error> {
        self.set_with(key, value, SetHow::default())?.into_version()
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
        self.call(Call::delete(key, Condition::Always))?.into_existed()
    }

    /// Adds to an integer and returns the sum. A missing key counts as 0.
    ///
    /// # Errors
    ///
    /// See [`Error`]. A value that is not an integer is refused.
    pub fn increment(&mut self, key: &[u8], by: i64) -> Result<i64, Error> {
        self.call(Call::increment(key, by))?.into_number()
    }

    /// Appends bytes to a value and returns its length. A missing key counts as empty.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn append(&mut self, key: &[u8], bytes: &[u8]) -> Result<usize, Error> {
        self.call(Call::append(key, bytes))?.into_length()
    }

    /// Sets an entry's expiry. Returns whether the entry exists.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn expire(&mut self, key: &[u8], expiry: Expiry) -> Result<bool, Error> {
        self.call(Call::expire(key, expiry, Condition::Always))?.into_existed()
    }

    /// Lists about `count` keys of the whole cluster that begin with `prefix`, starting at `cursor`
    /// (0 for the first page). A key that exists throughout the scan is returned at least once.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn scan(&mut self, cursor: u64, count: u32, prefix: &[u8]) -> Result<Page, Error> {
        self.call(Call::scan(cursor, count, prefix))?.into_page()
    }

    /// Watches the keys that begin with `prefix`, over separate connections.
    pub fn watch(&self, prefix: &[u8]) -> Watch {
        let watcher = Watcher::for_user(
            &self.settings.user,
            &self.routing.addresses(),
            self.settings.greeting(),
            self.database,
            prefix,
        );
        let watcher = watcher.guarded_by(self.settings.guard.clone());
        Watch::with_transport(watcher, self.settings.transport.clone())
    }

    /// Publishes a message, and returns the number of subscriptions in the cluster that received
    /// it. Channels belong to no database.
    ///
    /// # Errors
    ///
    /// See [`Error`]. After [`Error::Unknown`], subscribers may have received the message.
    pub fn publish(&mut self, channel: &[u8], payload: &[u8]) -> Result<u64, Error> {
        self.publisher.publish(|| self.routing.addresses(), &self.settings, channel, payload)
    }

    /// Subscribes to channels and patterns, over a separate connection. The subscription gets
    /// every message that is published after this call has returned.
    ///
    /// # Errors
    ///
    /// A name is too long, or no node accepts the subscription.
    pub fn subscribe(&self, topics: &[Topic]) -> Result<Subscription, Error> {
        Subscription::start(self.routing.addresses(), self.settings.clone(), topics)
    }

    /// The slot leaders, as last fetched.
    pub fn ring(&self) -> &Ring {
        self.routing.ring()
    }

    /// Executes one call.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub fn call(&mut self, call: Call<'_>) -> Result<Outcome, Error> {
        self.batch(&[call]).remove(0)
    }

    /// Pipelines many calls to all their nodes at once, and returns the results in order. Calls on
    /// one key are executed in order, and calls on different keys in any order. Calls fail
    /// independently, with one exception: after a write with an unknown outcome, unanswered calls
    /// on its key are not retried, since they might overtake it.
    #[must_use = "each call may have failed"]
    pub fn batch(&mut self, calls: &[Call<'_>]) -> Vec<Result<Outcome, Error>> {
        let mut attempts = Attempts::new(calls, self.settings.options.attempts);
        while attempts.advance() {
            if let Err(error) = self.attempt_calls(&mut attempts) {
                attempts.failure = Some(error);
                self.refresh_ring();
            }
        }
        self.count_calls(calls.len());
        attempts.into_results()
    }

    /// Sends a Redis command to any node, at most once.
    ///
    /// # Errors
    ///
    /// [`Error::Reply`] for an error reply, and those of [`Self::pipeline`].
    pub fn command(&mut self, command: &[impl AsRef<[u8]>]) -> Result<Value, Error> {
        self.pipeline(&[command])?.remove(0)
    }

    /// Sends Redis commands together, each at most once, and returns their replies in order. They
    /// are not a transaction.
    ///
    /// # Errors
    ///
    /// [`Error::Usage`] if a command needs a [connection of its own](Self::connection). After
    /// [`Error::Unknown`], any of the commands may have been executed.
    pub fn pipeline<A: AsRef<[u8]>>(
        &mut self,
        commands: &[impl AsRef<[A]>],
    ) -> Result<Vec<Result<Value, Error>>, Error> {
        let pipeline = Pipeline::for_shared_connection(commands)?;
        let cluster = self.settings.guard.cluster();
        if self.command_connection.take_if(|connection| !connection.is_reusable(cluster)).is_some()
        {
            self.routing.mark_stale();
        }
        self.count_calls(commands.len());
        let connection = self.command_connection.take().map_or_else(|| self.connection(), Ok)?;
        let connection = self.command_connection.insert(connection);
        connection.select(self.database)?;
        connection.exchange(&pipeline)
    }

    /// Opens a separate connection in the selected database, for Redis commands that block or
    /// change the state of their connection.
    ///
    /// # Errors
    ///
    /// No node accepts the connection.
    pub fn connection(&mut self) -> Result<Connection, Error> {
        let Self { settings, routing, .. } = self;
        let mut connection = settings.try_each_address(routing.rotate_addresses(), |address| {
            Connection::open(address, settings)
                .inspect_err(|_| routing.mark_unreachable(address.to_owned()))
        })?;
        connection.select(self.database).map(|()| connection)
    }

    fn count_calls(&mut self, calls: usize) {
        if self.routing.count_calls(calls) {
            self.refresh_ring();
        }
    }

    /// Sends the calls of the current attempt to their nodes, and waits for the replies. Calls that
    /// may be retried get no result. Returns the last connection error, if any.
    fn attempt_calls(&mut self, attempts: &mut Attempts<'_>) -> Result<(), Error> {
        let mut calls_by_node: BTreeMap<String, NodeCalls> = BTreeMap::new();
        self.fallback_address = None;
        let cluster = self.settings.guard.cluster();
        if self.routing.enter_cluster(cluster) {
            self.links.retain(|_, link| link.cluster == cluster);
        }
        self.links.values_mut().for_each(Link::invalidate_open_check);
        let mut local = self.routing.local_address(attempts);
        if let Some(address) = local.take_if(|it| self.ensure_link(it).is_err()) {
            self.routing.mark_unreachable(address);
        }
        for index in attempts.todo.iter().rev() {
            let address = match &local {
                Some(address) => address.clone(),
                None => self.connect_to_node_for(&attempts.calls[*index])?,
            };
            calls_by_node.entry(address).or_default().unsent_call_indexes.push(*index);
        }
        let mut outcome = Ok(());
        while !calls_by_node.is_empty() {
            // Send to all nodes before receiving from any, so that they work in parallel.
            for send in [true, false] {
                calls_by_node.retain(|address, node_calls| {
                    let Some(link) = self.links.get_mut(address) else { return false };
                    let step = if send { NodeCalls::send } else { NodeCalls::receive };
                    if let Err(error) = step(node_calls, link, attempts) {
                        outcome = Err(node_calls.fail(link, error, attempts));
                        self.links.remove(address);
                        return false;
                    }
                    !node_calls.unsent_call_indexes.is_empty()
                        || !node_calls.call_index_by_request_id.is_empty()
                });
            }
        }
        outcome
    }

    /// The address of an open link to the leader of the key of `call`, or else to any node. An
    /// unreachable leader is skipped until the next ring refresh, which is brought forward.
    fn connect_to_node_for(&mut self, call: &Call<'_>) -> Result<String, Error> {
        if let Some(address) = self.routing.leader_address(self.database, call).map(str::to_owned) {
            if self.ensure_link(&address).is_ok() {
                return Ok(address);
            }
            self.routing.mark_unreachable(address);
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
        self.settings.clone().try_each_address(self.routing.addresses(), |address| {
            self.ensure_link(address).map(|()| address.to_owned())
        })
    }

    /// Ensures that there is a link to `address` which the node has not closed. Also selects the
    /// client's database on it.
    fn ensure_link(&mut self, address: &str) -> Result<(), Error> {
        if let Some(link) = self.links.get_mut(address)
            && link.is_open()
        {
            link.conversation.select(self.database);
            return Ok(());
        }
        self.links.remove(address);
        let mut link = Link::open(address, &self.settings)?;
        link.conversation.select(self.database);
        self.links.insert(address.to_owned(), link);
        Ok(())
    }

    /// Fetches the slot leaders from any node.
    fn refresh_ring(&mut self) {
        // Only a new handshake tells which cluster such a node has joined since.
        self.links.retain(|_, link| link.cluster.is_some());
        let calls = [Call::topology()];
        let mut attempts = Attempts::new(&calls, 1);
        attempts.failure = self.attempt_calls(&mut attempts).err();
        self.routing.finish_refresh(attempts.into_results().remove(0).ok(), &self.settings.guard);
    }
}

impl NodeCalls {
    /// Sends as many calls as the link's window allows. A call that is too long gets its error in
    /// `attempts` instead.
    fn send(&mut self, link: &mut Link, attempts: &mut Attempts<'_>) -> Result<(), LinkError> {
        while let Some(index) = self.unsent_call_indexes.last().copied() {
            if !link.has_capacity(&attempts.calls[index]) {
                break;
            }
            match link.enqueue(&attempts.calls[index]) {
                Ok(id) => {
                    self.call_index_by_request_id.insert(id, index);
                }
                Err(Unasked::TooLong { what, bytes, max }) => {
                    attempts.results[index] = Some(Err(Error::TooLong { what, bytes, max }));
                }
                Err(Unasked::Full { .. } | Unasked::Owing { .. }) => break,
            }
            self.unsent_call_indexes.pop();
        }
        link.send()
    }

    /// Waits for the replies to all sent calls.
    fn receive(&mut self, link: &mut Link, attempts: &mut Attempts<'_>) -> Result<(), LinkError> {
        while link.conversation.unanswered() > 0 {
            link.receive(|event| {
                if let Event::Answer { id, answer } = event
                    && let Some(index) = self.call_index_by_request_id.remove(&id)
                {
                    attempts.results[index] = Some(Outcome::from_answer(answer));
                }
            })?;
        }
        Ok(())
    }

    /// Handles a failed link: fails the writes whose outcome is unknown. The other calls are
    /// retried. Returns the link's error as an `Error`.
    fn fail(&mut self, link: &Link, error: LinkError, attempts: &mut Attempts<'_>) -> Error {
        let error = error.into_error(&link.address);
        for (id, executed) in link.conversation.lost() {
            if let Some(index) = self.call_index_by_request_id.remove(&id)
                && executed
                && attempts.calls[index].is_write()
            {
                attempts.results[index] = Some(Err(Error::Unknown { detail: error.to_string() }));
            }
        }
        error
    }
}
