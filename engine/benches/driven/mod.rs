//! A shard without sockets for benchmarks, driven as its thread would drive it.

use std::io::Write as _;
use std::time::Duration;

use piccolo_core::shard::{ConnectionId, Control, ListenerKind, Shard, ShardConfig, WalConfig};
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::locator::Locator;
use piccolo_schema::time::{Moment, Now, UnixMillis};
use piccolo_wal::{DiskSettings, DiskStatus, StoredVotes, SyncPolicy};

/// A single-node, single-shard cluster with one client. Its seeds are fixed, so the same input
/// costs the same instructions.
#[derive(Debug)]
pub(crate) struct BenchShard {
    pub(crate) shard: Shard,
    client: ConnectionId,
    microseconds: u64,
}

impl BenchShard {
    /// The shard leads every slot and is empty. Its disk, if any, fsyncs each WAL block at once.
    pub(crate) fn new(disk: Option<SyncPolicy>, locator: Locator) -> Self {
        let cluster = ClusterId(7);
        let wal = disk.map(|sync| WalConfig {
            settings: DiskSettings { path: "data".into(), sync },
            cluster,
            unsynced_bytes_max: 1 << 40,
            votes: StoredVotes::None,
        });
        let config = ShardConfig { wal, locator, ..ShardConfig::single_shard(NodeId(1)) };
        let mut shard = Shard::new(&config, now(0));
        shard.control(Control::Enter { cluster, create: true });
        let client = shard.accept_client(([127, 0, 0, 1], 1).into(), ListenerKind::Client);
        Self { shard, client, microseconds: 0 }
    }

    /// Runs one turn, in which the client sends `input` and receives all replies.
    pub(crate) fn turn(&mut self, input: &[u8]) {
        self.microseconds += 1;
        self.shard.set_now(now(self.microseconds));
        self.shard.received(self.client, input);
        self.shard.turn();
        while let Some(block) = self.shard.take_block(false) {
            self.shard.on_disk_status(DiskStatus::synced_through(&block));
        }
        while let Some(key) = self.shard.next_with_output() {
            let bytes = self.shard.output(key).len();
            assert!(bytes > 0, "every command is answered at once");
            self.shard.sent(key, bytes);
        }
        self.shard.record_turn_duration(Duration::from_micros(1));
    }
}

/// Appends `SET` with a value of 100 bytes, or another command whose only argument is a key.
pub(crate) fn write_command(to: &mut Vec<u8>, op: &str, key: &str) {
    let bytes = key.len();
    let written = match op {
        "SET" => write!(to, "*3\r\n$3\r\nSET\r\n${bytes}\r\n{key}\r\n$100\r\n{:0100}\r\n", 0),
        op => write!(to, "*2\r\n${}\r\n{op}\r\n${bytes}\r\n{key}\r\n", op.len()),
    };
    assert!(written.is_ok(), "writing into a Vec does not fail");
}

fn now(microseconds: u64) -> Now {
    Now { moment: Moment(microseconds), wall: UnixMillis(1_700_000_000_000) }
}
