//! The background load of `piccolo dev`: clients that read and write, and check what they read.

mod client;
mod key;
mod tally;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use piccolo_tls::rustls::ClientConfig;

use self::client::Client;
use self::tally::{Tally, Writes};

/// Requests per second, if `load` is given no rate.
pub(super) const RATE_DEFAULT: u32 = 1000;

/// More would measure `dev`, and `loadgen` is the tool for that.
pub(super) const RATE_MAX: u32 = 100_000;

/// The number of clients, which up to four nodes, or six, share evenly.
pub(super) const CLIENTS: usize = 12;

/// Precedes a key's number. The manual's examples, which run on the same cluster, use `user:`.
pub(super) const KEY_PREFIX: &str = "visitor:";

/// The number of keys. Each has one client, which therefore knows its value.
pub(super) const KEYS: usize = 6000;

/// The handle of the clients' threads, which run until `dev` exits.
#[derive(Debug, Clone, Default)]
pub(super) struct Load(Arc<Mutex<Shared>>);

#[derive(Debug, Default)]
struct Shared {
    /// Requests per second of all clients together; 0 while the load is off.
    rate: u32,
    /// The index and the client address of each node that the clients may use.
    nodes: Vec<(usize, SocketAddr)>,
    /// Counts the changes of `nodes`. Each change returns the clients to their own nodes.
    nodes_version: u64,
    /// What the clients of each node have seen since the last report, by the node's index.
    tallies: BTreeMap<usize, Tally>,
    /// What has happened to all writes so far.
    writes: Writes,
    /// For each client that is still to read its keys back, the address at which to do so.
    read_backs: BTreeMap<usize, SocketAddr>,
}

impl Load {
    /// Starts the clients, which wait for a rate and for nodes.
    pub(super) fn start(tls: Option<&Arc<ClientConfig>>) -> io::Result<Self> {
        let load = Self::default();
        for number in 0..CLIENTS {
            let client = Client::new(number, load.clone(), tls.cloned());
            std::thread::Builder::new().name("load".into()).spawn(|| client.run())?;
        }
        Ok(load)
    }

    pub(super) fn rate(&self) -> u32 {
        self.lock().rate
    }

    pub(super) fn set_rate(&self, rate: u32) {
        self.lock().rate = rate;
    }

    /// Spreads the clients over these nodes, including any clients that had given up on a node.
    pub(super) fn spread_over(&self, nodes: Vec<(usize, SocketAddr)>) {
        let mut shared = self.lock();
        shared.nodes = nodes;
        shared.nodes_version += 1;
    }

    /// Makes each client finish its request, and then read all its keys at `address`.
    pub(super) fn start_read_back(&self, address: SocketAddr) {
        let mut shared = self.lock();
        (shared.writes.keys_read_back, shared.writes.keys_unreadable) = (0, 0);
        shared.read_backs = (0..CLIENTS).map(|number| (number, address)).collect();
    }

    /// What the clients have seen since the last report; `None` until the read-back has ended.
    pub(super) fn take_report(&self) -> Option<String> {
        let mut shared = self.lock();
        let is_done = shared.read_backs.is_empty();
        is_done.then(|| tally::report(&std::mem::take(&mut shared.tallies), &shared.writes))
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
