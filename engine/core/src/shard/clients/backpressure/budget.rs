//! The memory budget that all clients of a node share: unread replies, commands queued by MULTI,
//! deferred commands, and watched keys.

use std::sync::Arc;

use piccolo_resp::reply::REPLY_BYTES_MAX;

use super::shared_limit::Usage;
use crate::shard::clients::memory_release::MemoryRelease;
use crate::stats::counters::SharedCounters;

/// The error when the budget has no space for a queued command or watched key.
pub(crate) const MULTI_QUEUE_OOM_ERROR: &str =
    "OOM command not allowed when used memory > 'maxmemory'.";

/// The budget of a node without a memory limit.
const BUDGET_BYTES_WITHOUT_MEMORY_LIMIT: usize = 1 << 30;

/// The least memory that all clients share: enough for eight with full output buffers.
const CLIENT_MEMORY_BYTES_MIN: usize = REPLY_BYTES_MAX;

/// The budget is the node's memory limit divided by this.
const MEMORY_LIMIT_DIVISOR: usize = 8;

/// A client's memory is counted only from this size on. Most clients use less, which is negligible.
pub(crate) const CHARGED_CLIENT_BYTES_MIN: usize = 16 << 10;

/// One shard's view of the memory that the node's clients use.
#[derive(Debug, Default)]
pub(crate) struct ClientMemoryBudget {
    shard_counters: Arc<[SharedCounters]>,
    shard_index: u16,
    /// Overrides [`Self::bytes_max`].
    pub(crate) bytes_max_override: Option<usize>,
    /// The highest hard limit of `client-output-buffer-limit`, which one client may use.
    pub(crate) output_limit_bytes: usize,
    /// A client's memory grew while the budget was exhausted, or reached its own limit.
    pub(crate) is_overdrawn: bool,
    /// Decides when memory that clients and entries have freed is returned to the OS.
    pub(crate) release: MemoryRelease,
}

impl ClientMemoryBudget {
    /// The budget as seen by shard `shard_index`, whose clients use nothing yet.
    pub(crate) fn new(shard_counters: Arc<[SharedCounters]>, shard_index: u16) -> Self {
        Self { shard_counters, shard_index, ..Self::default() }
    }

    /// The budget for the clients of all shards, derived from the memory limit for entries.
    pub(crate) fn bytes_max(&self) -> usize {
        if let Some(given) = self.bytes_max_override {
            return given;
        }
        let counters = &self.shard_counters[usize::from(self.shard_index)];
        let derived = match counters.memory_bytes_max.get() as usize {
            0 => BUDGET_BYTES_WITHOUT_MEMORY_LIMIT,
            entries => (entries / MEMORY_LIMIT_DIVISOR).max(CLIENT_MEMORY_BYTES_MIN),
        };
        derived.max(self.output_limit_bytes)
    }

    /// Bytes that the clients of all shards use.
    pub(crate) fn bytes(&self) -> usize {
        self.shard_counters.iter().map(|shared| shared.clients_bytes.get() as usize).sum()
    }

    /// Whether a client with `before` bytes queued or watched may add `more`. Part of the budget is
    /// reserved for replies: a client that queues can be refused, but one that does not read
    /// cannot. A client below the counting threshold is never refused, whatever other clients leave
    /// unread.
    pub(crate) fn can_queue_in_transaction(&self, before: usize, more: usize) -> bool {
        before + more < CHARGED_CLIENT_BYTES_MIN
            || Usage { of_client: before, total: self.bytes() }.allows(more, self.bytes_max() / 2)
    }

    /// As [`Self::can_queue_in_transaction`], without the reserve: a pipeline can wait instead.
    pub(crate) fn can_defer(&self, before: usize, more: usize) -> bool {
        before + more < CHARGED_CLIENT_BYTES_MIN || self.bytes() + more <= self.bytes_max() / 2
    }

    /// Bytes left in the budget.
    pub(crate) fn available_bytes(&self) -> usize {
        self.bytes_max().saturating_sub(self.bytes())
    }

    /// Sets a client's `charge` to `bytes`. Sets `is_overdrawn` if it grows while the budget is
    /// exceeded, and counts a decrease as freed memory.
    pub(crate) fn charge(&mut self, charge: &mut Option<BudgetCharge>, bytes: usize) {
        let before = charge.as_ref().map_or(0, |charge| charge.bytes);
        if bytes == 0 {
            *charge = None;
        } else {
            let new = || BudgetCharge {
                shard_counters: self.shard_counters.clone(),
                shard_index: self.shard_index,
                bytes: 0,
            };
            charge.get_or_insert_with(new).set(bytes);
        }
        self.is_overdrawn |= bytes > before && self.bytes() > self.bytes_max();
        self.release.on_freed(before.saturating_sub(bytes));
    }
}

/// A client's bytes, which count towards the budget until this is dropped.
#[derive(Debug)]
pub(crate) struct BudgetCharge {
    shard_counters: Arc<[SharedCounters]>,
    shard_index: u16,
    bytes: usize,
}

impl BudgetCharge {
    /// Sets the charge, and adjusts the shard's published total by the difference.
    fn set(&mut self, bytes: usize) {
        let counted = &self.shard_counters[usize::from(self.shard_index)].clients_bytes;
        counted.set(counted.get() + bytes as u64 - self.bytes as u64);
        self.bytes = bytes;
    }
}

impl Drop for BudgetCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::Now;

    use crate::shard::testing::{connect, exchange, leader, lookups, pair};
    use crate::shard::transport::ConnectionId;
    use crate::shard::{Shard, protocol};

    fn shard() -> Shard {
        let mut shard = leader(Now::default());
        shard.clients.connections.budget.bytes_max_override = Some(4 << 20);
        shard
    }

    fn round_trip(shard: &mut Shard, client: ConnectionId, command: &[&[u8]]) -> Vec<u8> {
        let before = shard.output(client).len();
        shard.received(client, &protocol::encode_command(command));
        shard.turn();
        shard.output(client).get(before..).unwrap_or_default().to_vec()
    }

    fn counted(shard: &Shard) -> u64 {
        shard.env.context.shared[0].clients_bytes.get()
    }

    #[test]
    fn the_client_with_most_unread_bytes_is_disconnected_over_budget() {
        let mut shard = shard();
        let clients = [(); 8].map(|()| connect(&mut shard));
        round_trip(&mut shard, clients[0], &[b"SET", b"k", &vec![b'x'; 100_000]]);
        let get = protocol::encode_command(&[b"GET", b"k"]);
        for (client, times) in clients.iter().zip([2, 1, 15, 1, 9, 1, 9, 1]) {
            shard.received(*client, &get.repeat(times));
            shard.turn();
        }
        let there =
            |shard: &Shard| clients.map(|client| shard.clients.connections.get(client).is_some());
        assert_eq!(there(&shard), [true; 8]);
        shard.received(clients[1], &get.repeat(4));
        shard.turn();
        let mut left = [true; 8];
        left[2] = false;
        assert_eq!(there(&shard), left);
        assert!(round_trip(&mut shard, clients[3], &[b"PING"]).ends_with(b"+PONG\r\n"));
        for client in clients {
            let unsent = shard.output(client).len();
            shard.sent(client, unsent);
        }
        assert_eq!(counted(&shard), 0, "every reply is read or freed");
    }

    /// Two clients share each version of an entry that is overwritten repeatedly.
    #[test]
    fn overwritten_values_count_against_readers_and_stored_values_do_not() {
        let mut shard = shard();
        let [writer, first, second] = [(); 3].map(|()| connect(&mut shard));
        let get = protocol::encode_command(&[b"GET", b"k"]);
        let value = vec![b'x'; 1 << 20];
        round_trip(&mut shard, writer, &[b"SET", b"k", &value]);
        for client in [first, second] {
            shard.received(client, &get.repeat(20));
            shard.turn();
        }
        shard.clients.enforce_budget(&shard.slots, &mut shard.env);
        assert!(counted(&shard) < 100_000, "{} bytes of what is stored", counted(&shard));
        let mut write_over = || {
            for _ in 0..3 {
                round_trip(&mut shard, writer, &[b"SET", b"k", &value]);
                for client in [first, second] {
                    shard.received(client, &get);
                }
                shard.turn();
            }
            shard.clients.enforce_budget(&shard.slots, &mut shard.env);
            [first, second].map(|client| shard.clients.connections.get(client).is_some())
        };
        assert_eq!(write_over(), [true; 2], "3 MiB between them");
        assert_eq!(write_over(), [false; 2], "6 MiB, and each had all of them");
    }

    #[test]
    fn multi_refuses_commands_over_budget_and_frees_its_queue() {
        let mut shard = shard();
        let clients = [(); 4].map(|()| connect(&mut shard));
        let value = vec![b'x'; 900_000];
        let mut replies = Vec::new();
        for client in clients {
            round_trip(&mut shard, client, &[b"MULTI"]);
            replies.push(round_trip(&mut shard, client, &[b"SET", b"k", &value]));
        }
        let oom = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n";
        assert_eq!(replies, [&b"+QUEUED\r\n"[..], b"+QUEUED\r\n", oom, oom]);
        let refused = round_trip(&mut shard, clients[3], &[b"EXEC"]);
        assert!(refused.starts_with(b"-EXECABORT"), "{}", refused.escape_ascii());
        assert_eq!(round_trip(&mut shard, clients[0], &[b"EXEC"]), b"*1\r\n+OK\r\n");
        shard.closed(clients[1]);
        assert!(counted(&shard) < 1000, "{} bytes", counted(&shard));
    }

    #[test]
    fn watch_is_refused_over_budget() {
        let mut shard = shard();
        let [client, other] = [(); 2].map(|()| connect(&mut shard));
        let keys: Vec<_> = (0..40).map(|at| [&[at][..], &vec![b'x'; 60_000]].concat()).collect();
        let mut watch = |client, keys: &[Vec<u8>]| {
            let words: Vec<&[u8]> =
                [&b"WATCH"[..]].into_iter().chain(keys.iter().map(|key| &key[..])).collect();
            let reply = round_trip(&mut shard, client, &words);
            shard.sent(client, reply.len());
            (reply == b"+OK\r\n", reply.starts_with(b"-OOM "), counted(&shard))
        };
        let (done, _, bytes) = watch(client, &keys[..20]);
        assert!(done && (1_200_000..1_300_000).contains(&bytes), "{bytes} bytes");
        assert_eq!(watch(client, &keys[..5]), (true, false, bytes), "they are watched already");
        assert_eq!(watch(client, &keys[20..]), (false, true, bytes));
        assert_eq!(
            watch(other, &[b"k".to_vec()]),
            (true, false, bytes),
            "small clients are not refused"
        );
        assert_eq!(round_trip(&mut shard, client, &[b"UNWATCH"]), b"+OK\r\n");
        assert_eq!(counted(&shard), 0);
    }

    /// Ten thousand copies of a large value would exceed the memory of most machines.
    #[test]
    #[ignore = "needs more time than `cargo test` has"]
    fn a_reply_over_the_size_limit_becomes_an_error() {
        let mut shard = leader(Now::default());
        let client = connect(&mut shard);
        round_trip(&mut shard, client, &[b"SET", b"k", &vec![b'x'; 200_000]]);
        let mut keys = vec![&b"k"[..]; 10_001];
        keys[0] = b"MGET";
        shard.sent(client, 5);
        let reply = round_trip(&mut shard, client, &keys);
        assert!(reply.starts_with(b"-ERR the reply is longer than 536870912"), "{}", reply.len());
        shard.sent(client, reply.len());
        // Across several slots, the limit is the budget of all clients.
        shard.clients.connections.budget.bytes_max_override = Some(4 << 20);
        let mut few = keys[..30].to_vec();
        few.push(b"other");
        let reply = round_trip(&mut shard, client, &few);
        assert!(reply.starts_with(b"-ERR the reply is longer than 4194304"), "{}", reply.len());
        shard.sent(client, reply.len());
        assert!(
            round_trip(&mut shard, client, &[&few[..10], &few[30..]].concat())
                .starts_with(b"*10\r\n")
        );
    }

    /// Each client requests 100 MB from both shards, and the budget sees replies only once built.
    #[test]
    #[ignore = "needs more time than `cargo test` has"]
    fn a_turn_builds_few_long_replies_for_many_clients() {
        let keys: Vec<String> = (0..1000).map(|number| format!("long:{}", number % 50)).collect();
        let gets = format!("GET {}\r\n", keys.join("\r\nGET "));
        for input in
            [format!("MGET {}\r\n", keys.join(" ")), format!("MULTI\r\n{gets}EXEC\r\n"), gets]
        {
            let mut shards = pair(Now::default());
            shards[0].clients.connections.budget.bytes_max_override = Some(4 << 20);
            let [writer, crowd @ ..] = [(); 9].map(|()| connect(&mut shards[0]));
            for key in &keys[..50] {
                round_trip(&mut shards[0], writer, &[b"SET", key.as_bytes(), &vec![b'x'; 100_000]]);
                exchange(&mut shards);
            }
            for client in crowd {
                shards[0].received(client, input.as_bytes());
            }
            for _ in 0..20 {
                let before = shards.each_ref().map(lookups);
                exchange(&mut shards);
                let read = [0, 1].map(|shard| lookups(&shards[shard]) - before[shard]);
                assert!(read.iter().all(|values| *values < 400), "{read:?} of {}", &input[..5]);
            }
            assert!(shards[0].env.context.counters.slow_clients_closed > 0);
        }
    }

    #[test]
    fn input_is_bounded_for_a_client_that_sends_faster_than_it_is_served() {
        let mut shard = shard();
        let client = connect(&mut shard);
        let pings = protocol::encode_command(&[b"PING"]).repeat(4000);
        for _ in 0..60 {
            if shard.read_capacity(client) > 0 {
                shard.received(client, &pings);
            }
            shard.turn();
        }
        let unread = shard.clients.connections.get(client).unwrap().inbox.len();
        assert!(unread < (1 << 20) + pings.len(), "{unread} bytes");
    }
}
