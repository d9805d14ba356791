//! Memory that a node keeps for its clients: replies that they have not read, and commands that
//! they have queued and not run, and keys that they watch. All of them share one budget.

use std::sync::Arc;
use std::time::Duration;

use piccolo_schema::time::Moment;

use crate::measures::counters::Shared;
use crate::resp::reply::REPLY_BYTES_MAX;

/// Too little memory for what clients queue.
pub(crate) const QUEUE_OUT_OF_MEMORY: &str =
    "OOM command not allowed when used memory > 'maxmemory'.";

/// Bytes for all clients of a node that may hold as many entries as it can.
const BYTES_UNLIMITED: usize = 1 << 30;

/// Bytes for them however little it may hold: eight clients that use up what each may have.
const BYTES_LEAST: usize = REPLY_BYTES_MAX;

/// Bytes for entries of which clients get one.
const ENTRIES_SHARE: usize = 8;

/// Bytes of one client from which on they are counted: many have less, and then it is little.
pub(super) const COUNTED_BYTES_MIN: usize = 16 << 10;

/// Bytes that clients or entries have given back for which the system is told so: that looks at all
/// memory of the shard.
const FREED_BYTES_MIN: usize = 64 << 20;

/// Time between two of those looks.
const GIVE_BACK: Duration = Duration::from_secs(10);

/// What the clients of a node have, seen from one of its shards.
#[derive(Debug)]
pub(crate) struct Budget {
    shared: Arc<[Shared]>,
    index: u16,
    /// In place of what [`Self::bytes_max`] says.
    #[cfg(test)]
    pub(crate) bytes_given: Option<usize>,
    /// Somebody took more while nothing was left.
    pub(crate) is_overdrawn: bool,
    /// Bytes given back by clients of which the system does not know.
    freed: usize,
    /// Bytes of entries at most since it was told.
    held_most: usize,
    /// When it was told last.
    told: Moment,
}

impl Budget {
    /// That of the shard `index`, whose clients have nothing yet.
    pub(crate) fn new(shared: Arc<[Shared]>, index: u16) -> Self {
        Self {
            shared,
            index,
            #[cfg(test)]
            bytes_given: None,
            is_overdrawn: false,
            freed: 0,
            held_most: 0,
            told: Moment(0),
        }
    }

    /// Bytes that the clients of all shards may have, by how many entries may have.
    pub(crate) fn bytes_max(&self) -> usize {
        #[cfg(test)]
        if let Some(given) = self.bytes_given {
            return given;
        }
        match self.shared[usize::from(self.index)].memory_bytes_max.get() as usize {
            0 => BYTES_UNLIMITED,
            entries => (entries / ENTRIES_SHARE).max(BYTES_LEAST),
        }
    }

    /// Bytes that the clients of all shards have.
    pub(super) fn bytes(&self) -> usize {
        self.shared.iter().map(|shared| shared.clients_bytes.get() as usize).sum()
    }

    /// Whether a client that has queued or watched so many bytes may add so many. Half of all is
    /// left to replies: who queues can be told to stop, who does not read cannot. What others leave
    /// unread stops nobody who has few: those are not counted either.
    pub(crate) fn takes(&self, before: usize, more: usize) -> bool {
        before + more < COUNTED_BYTES_MIN || self.bytes() + more <= self.bytes_max() / 2
    }

    /// Bytes that clients may have beside those that they have.
    pub(crate) fn room(&self) -> usize {
        self.bytes_max().saturating_sub(self.bytes())
    }

    /// Counts so many bytes in place of those that `charge` has counted.
    pub(super) fn charge(&mut self, charge: &mut Option<Charge>, bytes: usize) {
        let before = charge.as_ref().map_or(0, |charge| charge.bytes);
        if bytes == 0 {
            *charge = None;
        } else {
            let new = || Charge { shared: self.shared.clone(), index: self.index, bytes: 0 };
            charge.get_or_insert_with(new).set(bytes);
        }
        self.is_overdrawn |= bytes > before && self.bytes() > self.bytes_max();
        self.freed += before.saturating_sub(bytes);
    }

    /// Whether the system is to be told now what clients have given back, and entries, of which
    /// there are so many bytes left. Says so once.
    pub(super) fn is_to_give_back(&mut self, held: usize, now: Moment) -> bool {
        self.held_most = self.held_most.max(held);
        let freed = self.freed + self.held_most - held;
        let due = freed >= FREED_BYTES_MIN && now.since(self.told) >= GIVE_BACK;
        if due {
            (self.freed, self.held_most, self.told) = (0, held, now);
        }
        due
    }
}

/// Bytes of a client, counted for as long as this is kept.
#[derive(Debug)]
pub(crate) struct Charge {
    shared: Arc<[Shared]>,
    index: u16,
    bytes: usize,
}

impl Charge {
    fn set(&mut self, bytes: usize) {
        let counted = &self.shared[usize::from(self.index)].clients_bytes;
        counted.set(counted.get() + bytes as u64 - self.bytes as u64);
        self.bytes = bytes;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::Now;

    use super::*;

    use crate::shard::stream::StreamKey;
    use crate::shard::testing::{connect, exchange, leader, lookups, pair};
    use crate::shard::{Shard, task};

    fn shard() -> Shard {
        let mut shard = leader(Now::default());
        shard.clients.connections.budget.bytes_given = Some(4 << 20);
        shard
    }

    fn say(shard: &mut Shard, client: StreamKey, command: &[&[u8]]) -> Vec<u8> {
        let before = shard.output(client).len();
        shard.received(client, &task::command(command));
        shard.turn();
        shard.output(client).get(before..).unwrap_or_default().to_vec()
    }

    fn counted(shard: &Shard) -> u64 {
        shard.around.context.shared[0].clients_bytes.get()
    }

    #[test]
    fn who_has_left_most_unread_is_cut_off_when_all_have_too_much() {
        let mut shard = shard();
        let clients = [(); 8].map(|()| connect(&mut shard));
        say(&mut shard, clients[0], &[b"SET", b"k", &vec![b'x'; 100_000]]);
        let get = task::command(&[b"GET", b"k"]);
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
        assert!(say(&mut shard, clients[3], &[b"PING"]).ends_with(b"+PONG\r\n"));
        for client in clients {
            let unsent = shard.output(client).len();
            shard.sent(client, unsent);
        }
        assert_eq!(counted(&shard), 0, "all is read, or given back");
    }

    /// Two have each version of an entry that is written over and over.
    #[test]
    fn who_shares_old_values_is_cut_off_and_who_reads_a_stored_one_is_not() {
        let mut shard = shard();
        let [writer, first, second] = [(); 3].map(|()| connect(&mut shard));
        let get = task::command(&[b"GET", b"k"]);
        let value = vec![b'x'; 1 << 20];
        say(&mut shard, writer, &[b"SET", b"k", &value]);
        for client in [first, second] {
            shard.received(client, &get.repeat(20));
            shard.turn();
        }
        shard.clients.tend_budget(&shard.slots, &mut shard.around);
        assert!(counted(&shard) < 100_000, "{} bytes of what is stored", counted(&shard));
        let mut write_over = || {
            for _ in 0..3 {
                say(&mut shard, writer, &[b"SET", b"k", &value]);
                for client in [first, second] {
                    shard.received(client, &get);
                }
                shard.turn();
            }
            shard.clients.tend_budget(&shard.slots, &mut shard.around);
            [first, second].map(|client| shard.clients.connections.get(client).is_some())
        };
        assert_eq!(write_over(), [true; 2], "3 MiB between them");
        assert_eq!(write_over(), [false; 2], "6 MiB, and each had all of them");
    }

    #[test]
    fn what_multi_queues_is_refused_when_all_have_too_much_and_then_given_back() {
        let mut shard = shard();
        let clients = [(); 4].map(|()| connect(&mut shard));
        let value = vec![b'x'; 900_000];
        let mut said = Vec::new();
        for client in clients {
            say(&mut shard, client, &[b"MULTI"]);
            said.push(say(&mut shard, client, &[b"SET", b"k", &value]));
        }
        let oom = b"-OOM command not allowed when used memory > 'maxmemory'.\r\n";
        assert_eq!(said, [&b"+QUEUED\r\n"[..], b"+QUEUED\r\n", oom, oom]);
        let refused = say(&mut shard, clients[3], &[b"EXEC"]);
        assert!(refused.starts_with(b"-EXECABORT"), "{}", refused.escape_ascii());
        assert_eq!(say(&mut shard, clients[0], &[b"EXEC"]), b"*1\r\n+OK\r\n");
        shard.closed(clients[1]);
        assert!(counted(&shard) < 1000, "{} bytes", counted(&shard));
    }

    #[test]
    fn keys_are_watched_until_all_have_too_much() {
        let mut shard = shard();
        let [client, other] = [(); 2].map(|()| connect(&mut shard));
        let keys: Vec<_> = (0..40).map(|at| [&[at][..], &vec![b'x'; 60_000]].concat()).collect();
        let mut watch = |client, keys: &[Vec<u8>]| {
            let words: Vec<&[u8]> =
                [&b"WATCH"[..]].into_iter().chain(keys.iter().map(|key| &key[..])).collect();
            let told = say(&mut shard, client, &words);
            shard.sent(client, told.len());
            (told == b"+OK\r\n", told.starts_with(b"-OOM "), counted(&shard))
        };
        let (done, _, bytes) = watch(client, &keys[..20]);
        assert!(done && (1_200_000..1_300_000).contains(&bytes), "{bytes} bytes");
        assert_eq!(watch(client, &keys[..5]), (true, false, bytes), "they are watched already");
        assert_eq!(watch(client, &keys[20..]), (false, true, bytes));
        assert_eq!(watch(other, &[b"k".to_vec()]), (true, false, bytes), "it has few");
        assert_eq!(say(&mut shard, client, &[b"UNWATCH"]), b"+OK\r\n");
        assert_eq!(counted(&shard), 0);
    }

    #[test]
    fn the_system_hears_of_much_that_was_deleted_once() {
        let mut budget = Budget::new([Shared::default()].into(), 0);
        let at = |seconds| Moment(0) + Duration::from_secs(seconds);
        let full = 3 * FREED_BYTES_MIN;
        let mut told = |held, seconds| budget.is_to_give_back(held, at(seconds));
        assert!(!told(full, 20) && !told(full - FREED_BYTES_MIN / 2, 21), "little");
        assert!(told(FREED_BYTES_MIN, 22) && !told(FREED_BYTES_MIN, 40), "once");
        assert!(!told(full, 41) && told(0, 42) && !told(full, 43) && !told(0, 44), "not often");
        assert!(told(0, 52), "but in the end");
    }

    /// Ten thousand times a megabyte would be more than most machines have.
    #[test]
    fn a_reply_is_not_longer_than_it_may_be() {
        let mut shard = leader(Now::default());
        let client = connect(&mut shard);
        say(&mut shard, client, &[b"SET", b"k", &vec![b'x'; 200_000]]);
        let mut keys = vec![&b"k"[..]; 10_001];
        keys[0] = b"MGET";
        shard.sent(client, 5);
        let told = say(&mut shard, client, &keys);
        assert!(told.starts_with(b"-ERR the reply is longer than 536870912"), "{}", told.len());
        shard.sent(client, told.len());
        // On several slots the limit is what all clients may have.
        shard.clients.connections.budget.bytes_given = Some(4 << 20);
        let mut few = keys[..30].to_vec();
        few.push(b"other");
        let told = say(&mut shard, client, &few);
        assert!(told.starts_with(b"-ERR the reply is longer than 4194304"), "{}", told.len());
        shard.sent(client, told.len());
        assert!(
            say(&mut shard, client, &[&few[..10], &few[30..]].concat()).starts_with(b"*10\r\n")
        );
    }

    /// Each asks for 100 MB, of both shards, and the budget sees replies only once they are made.
    #[test]
    fn however_a_crowd_asks_a_turn_makes_few_long_replies() {
        let keys: Vec<String> = (0..1000).map(|number| format!("long:{}", number % 50)).collect();
        let gets = format!("GET {}\r\n", keys.join("\r\nGET "));
        for asked in
            [format!("MGET {}\r\n", keys.join(" ")), format!("MULTI\r\n{gets}EXEC\r\n"), gets]
        {
            let mut shards = pair(Now::default());
            shards[0].clients.connections.budget.bytes_given = Some(4 << 20);
            let [writer, crowd @ ..] = [(); 9].map(|()| connect(&mut shards[0]));
            for key in &keys[..50] {
                say(&mut shards[0], writer, &[b"SET", key.as_bytes(), &vec![b'x'; 100_000]]);
                exchange(&mut shards);
            }
            for client in crowd {
                shards[0].received(client, asked.as_bytes());
            }
            for _ in 0..20 {
                let before = shards.each_ref().map(lookups);
                exchange(&mut shards);
                let read = [0, 1].map(|shard| lookups(&shards[shard]) - before[shard]);
                assert!(read.iter().all(|values| *values < 400), "{read:?} of {}", &asked[..5]);
            }
            assert!(shards[0].around.context.counters.cut_off > 0);
        }
    }

    #[test]
    fn who_sends_faster_than_it_is_served_is_not_read_without_end() {
        let mut shard = shard();
        let client = connect(&mut shard);
        let pings = task::command(&[b"PING"]).repeat(4000);
        for _ in 0..60 {
            if shard.wants(client) > 0 {
                shard.received(client, &pings);
            }
            shard.turn();
        }
        let unread = shard.clients.connections.get(client).unwrap().inbox.len();
        assert!(unread < (1 << 20) + pings.len(), "{unread} bytes");
    }
}
