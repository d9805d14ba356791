//! The cluster in which tests count round trips, requests and bytes, and its scripted clients.

use std::time::Duration;

use piccolo_core::node::Persistence;
use piccolo_sim::client::Expected;
use piccolo_sim::reply::line;
use piccolo_sim::world::{World, start_all};
use piccolo_wal::SyncPolicy;

use crate::SECOND;

pub(crate) trait Fixture {
    /// Gives every host a disk with `--sync everysec`.
    fn give_drives(&mut self, segment_bytes: Option<u64>);

    /// Starts all hosts, and lets them settle. From then on, no packet is lost.
    fn form_cluster(&mut self);

    /// Sets the time that a packet takes, and the bytes that a connection has in flight.
    fn set_links(&mut self, delay_micros: (u64, u64), window_bytes: usize);

    /// Has a client send commands, which are separated by `; `. Returns their number.
    fn send_commands(&mut self, client: usize, commands: &str) -> usize;

    /// Runs in steps of `interval`, until the client has `count` replies.
    fn await_replies(&mut self, client: usize, count: usize, interval: Duration, limit: Duration);
}

impl Fixture for World {
    fn give_drives(&mut self, segment_bytes: Option<u64>) {
        for host in 0..self.hosts.len() {
            self.give_drive(host, Persistence::Keys, SyncPolicy::EverySecond);
            let drive = self.drive(host);
            drive.segment_bytes = segment_bytes.or(drive.segment_bytes);
        }
    }

    fn form_cluster(&mut self) {
        start_all(self, self.hosts.len());
        self.settle(120 * SECOND);
        self.checkers.allow_slow_replies = true;
        self.network.conditions.loss = 0.0;
    }

    fn set_links(&mut self, delay_micros: (u64, u64), window_bytes: usize) {
        let conditions = &mut self.network.conditions;
        (conditions.delay_micros, conditions.window_bytes) = (delay_micros, window_bytes);
    }

    fn send_commands(&mut self, client: usize, commands: &str) -> usize {
        let script = commands.split("; ").map(|command| (line(command), Expected::Recorded));
        self.clients[client].script.extend(script);
        self.schedule_client(client, 0);
        commands.split("; ").count()
    }

    fn await_replies(&mut self, client: usize, count: usize, interval: Duration, limit: Duration) {
        let deadline = self.time.now + limit;
        while self.clients[client].replies.len() < count {
            assert!(self.time.now < deadline, "client {client} has no reply");
            self.run(interval);
        }
    }
}
