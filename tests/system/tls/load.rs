//! A client for each node that writes and reads recognizable keys and values.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::harness::cluster::PASSWORD;
use crate::harness::wait::sleep_for;
use crate::harness::{Client, Cluster, HANG_TIMEOUT, Reply, until};

pub(super) const KEY: &str = "confidential-key";
pub(super) const VALUE: &str = "confidential-value";

/// Limits the rate, and so the size of a capture.
const PAUSE: Duration = Duration::from_millis(5);

pub(super) struct Load(Vec<(Arc<Writer>, JoinHandle<()>)>);

struct Writer {
    address: SocketAddr,
    acknowledged: AtomicU64,
    disconnects: AtomicU64,
    must_stop: AtomicBool,
}

impl Load {
    pub(super) fn start(cluster: &Cluster) -> Self {
        let start = |address| {
            let (acknowledged, disconnects, must_stop) = Default::default();
            let writer = Arc::new(Writer { address, acknowledged, disconnects, must_stop });
            (writer.clone(), thread::spawn(move || writer.run()))
        };
        let load = Self(cluster.nodes.iter().map(|node| start(node.client)).collect());
        load.wait_for_progress();
        load
    }

    /// Waits for more writes through every node. Panics if a reply was an error or wrong.
    pub(super) fn wait_for_progress(&self) {
        for (writer, thread) in &self.0 {
            let wanted = writer.acknowledged.load(Relaxed) + 10;
            until(HANG_TIMEOUT, "writes are acknowledged", || {
                assert!(!thread.is_finished(), "the client of {} has failed", writer.address);
                let count = writer.acknowledged.load(Relaxed);
                (count >= wanted).then_some(()).ok_or(count.to_string())
            });
        }
    }

    /// Stops, and reads every acknowledged write back. Returns the number of lost connections.
    pub(super) fn finish(self) -> u64 {
        self.wait_for_progress();
        let mut disconnects = 0;
        for (writer, thread) in self.0 {
            writer.must_stop.store(true, Relaxed);
            thread.join().unwrap();
            let numbers = 0..writer.acknowledged.load(Relaxed);
            let gets: Vec<_> = numbers.clone().map(|at| ["GET".into(), writer.key(at)]).collect();
            let replies = writer.connect().call_all(&gets);
            assert!(replies.iter().map(Reply::text).eq(numbers.map(value)), "writes are lost");
            disconnects += writer.disconnects.load(Relaxed);
        }
        disconnects
    }
}

impl Writer {
    fn run(&self) {
        while self.write_until_stopped(&mut self.connect()).is_err() {
            self.disconnects.fetch_add(1, Relaxed);
        }
    }

    fn write_until_stopped(&self, client: &mut Client) -> io::Result<()> {
        while !self.must_stop.load(Relaxed) {
            let next = self.acknowledged.load(Relaxed);
            assert_eq!(client.try_call(&["SET", &self.key(next), &value(next)])?, Reply::ok());
            self.acknowledged.store(next + 1, Relaxed);
            assert_eq!(client.try_call(&["GET", &self.key(next / 2)])?.text(), value(next / 2));
            sleep_for(PAUSE);
        }
        Ok(())
    }

    fn connect(&self) -> Client {
        until(HANG_TIMEOUT, "the node accepts a client", || {
            let mut client =
                Client::try_connect(self.address).map_err(|error| error.to_string())?;
            match client.try_call(&["AUTH", PASSWORD]) {
                Ok(reply) if reply == Reply::ok() => Ok(client),
                other => Err(format!("{other:?}")),
            }
        })
    }

    fn key(&self, number: u64) -> String {
        format!("{KEY}:{}:{number}", self.address.port())
    }
}

/// A few values are long enough for several records, and for the links of large messages.
fn value(number: u64) -> String {
    format!("{VALUE}:{number}").repeat(if number.is_multiple_of(500) { 20_000 } else { 1 })
}
