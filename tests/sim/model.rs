//! A reference model of a collection with a single writer. Each mutating method returns the
//! equivalent Redis command, with its arguments separated by spaces.

use std::collections::{BTreeMap, VecDeque};

use piccolo_store::collection::Kind;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

/// The year 3000, in Unix milliseconds.
const FAR_FUTURE_MILLIS: i64 = 32_503_680_000_000;

/// The expected contents of a collection. Elements are numbers, and no number is reused.
#[derive(Clone, Debug)]
pub struct Model {
    /// The key. It has a hash tag, so that the collection can be renamed within its slot.
    pub key: String,
    /// The expiry time, as PEXPIRETIME returns it.
    pub expires_at: i64,
    kind: Kind,
    /// The length of each element's name.
    digits: usize,
    list: VecDeque<usize>,
    /// The elements of a hash, set or sorted set, each with its value or score.
    named: BTreeMap<usize, usize>,
    used: usize,
    random: Xoshiro256PlusPlus,
}

impl Model {
    /// The number of elements per command of [`Self::fill`].
    pub const FILL_BATCH: usize = 500;

    /// Creates an empty collection of any kind but a stream.
    pub fn new(kind: Kind, tag: &str, digits: usize, seed: u64) -> Self {
        let (key, random) =
            (format!("{{{}:{tag}}}", kind.name()), SeedableRng::seed_from_u64(seed));
        Self {
            key,
            expires_at: -1,
            kind,
            digits,
            list: VecDeque::new(),
            named: BTreeMap::new(),
            used: 0,
            random,
        }
    }

    /// Adds `count` elements, which do not depend on the seed.
    pub fn fill(&mut self, count: usize) -> Vec<String> {
        (0..count)
            .step_by(Self::FILL_BATCH)
            .map(|done| self.add(Self::FILL_BATCH.min(count - done)))
            .collect()
    }

    /// Adds, changes or removes some elements, or changes the expiry. Never empties the collection.
    pub fn change(&mut self) -> String {
        let is_short = self.list.len() + self.named.len() < 8;
        match self.random.random_range(0..12) {
            choice if is_short || choice < 2 => self.add(4),
            2 if self.expires_at > 0 && self.random.random() => {
                self.expires_at = -1;
                format!("PERSIST {}", self.key)
            }
            2 => self.set_far_expiry(),
            _ if self.kind == Kind::List => self.change_list(),
            _ => self.change_named(),
        }
    }

    /// Sets an expiry time in the far future.
    pub fn set_far_expiry(&mut self) -> String {
        self.expires_at = FAR_FUTURE_MILLIS + self.used as i64;
        format!("PEXPIREAT {} {}", self.key, self.expires_at)
    }

    /// Renames the collection within its slot.
    pub fn rename(&mut self) -> String {
        let command = format!("RENAME {0} {0}+", self.key);
        self.key.push('+');
        command
    }

    /// Deletes the collection.
    pub fn delete(&mut self) -> String {
        (self.list, self.named, self.expires_at) = (VecDeque::new(), BTreeMap::new(), -1);
        format!("DEL {}", self.key)
    }

    /// The command that reads all elements.
    pub fn read_command(&self) -> String {
        let key = &self.key;
        match self.kind {
            Kind::Hash => format!("HGETALL {key}"),
            Kind::List => format!("LRANGE {key} 0 -1"),
            Kind::Set => format!("SMEMBERS {key}"),
            Kind::SortedSet => format!("ZRANGE {key} 0 -1 WITHSCORES"),
            Kind::Stream => unreachable!("a stream is not plain"),
        }
    }

    /// Panics unless these strings are the correct reply to [`Self::read_command`].
    #[track_caller]
    pub fn assert_matches(&self, reply: &[String]) {
        let width = if matches!(self.kind, Kind::List | Kind::Set) { 1 } else { 2 };
        let mut found: Vec<&[String]> = reply.chunks(width).collect();
        let listed = self.list.iter().map(|name| (name, &0));
        let mut expected: Vec<_> = listed.chain(&self.named).collect();
        match self.kind {
            Kind::Hash | Kind::Set => found.sort_unstable(),
            Kind::SortedSet => expected.sort_by_key(|(_, score)| *score),
            Kind::List | Kind::Stream => {}
        }
        assert_eq!(found.len(), expected.len(), "elements of {}", self.key);
        for (index, (name, value)) in expected.into_iter().enumerate() {
            let expected = [self.name(*name), value.to_string()];
            assert_eq!(found[index], &expected[..width], "element {index} of {}", self.key);
        }
    }

    fn name(&self, number: usize) -> String {
        format!("{number:0digits$}", digits = self.digits)
    }

    fn next_number(&mut self) -> usize {
        self.used += 1;
        self.used
    }

    fn add(&mut self, count: usize) -> String {
        let verb = match self.kind {
            Kind::Hash => "HSET",
            Kind::List => "RPUSH",
            Kind::Set => "SADD",
            Kind::SortedSet => "ZADD",
            Kind::Stream => unreachable!("a stream is not plain"),
        };
        let mut args = vec![verb.to_owned(), self.key.clone()];
        for _ in 0..count {
            let number = self.next_number();
            let (name, value) = (self.name(number), number * 7919 % 1000);
            match self.kind {
                Kind::List => self.list.push_back(number),
                _ => _ = self.named.insert(number, value),
            }
            match self.kind {
                Kind::Hash => args.extend([name, value.to_string()]),
                Kind::SortedSet => args.extend([value.to_string(), name]),
                Kind::List | Kind::Set | Kind::Stream => args.push(name),
            }
        }
        args.join(" ")
    }

    fn change_list(&mut self) -> String {
        let (number, len) = (self.next_number(), self.list.len());
        let index = self.random.random_range(0..len);
        let (key, old, new) = (&self.key, self.name(self.list[index]), self.name(number));
        let (removed, inserted, command) = match self.random.random_range(0..8) {
            0 => (0..0, Some(number), format!("LPUSH {key} {new}")),
            1 => (index..index, Some(number), format!("LINSERT {key} BEFORE {old} {new}")),
            2 => (index..index + 1, Some(number), format!("LSET {key} {index} {new}")),
            3 => (index..index + 1, None, format!("LREM {key} 1 {old}")),
            4 => (0..3, None, format!("LPOP {key} 3")),
            5 => (len - 2..len, None, format!("RPOP {key} 2")),
            6 => (0..0, self.list.pop_back(), format!("RPOPLPUSH {key} {key}")),
            _ => {
                self.list.pop_back();
                (0..2, None, format!("LTRIM {key} 2 -2"))
            }
        };
        self.list.drain(removed.clone());
        if let Some(number) = inserted {
            self.list.insert(removed.start, number);
        }
        command
    }

    fn change_named(&mut self) -> String {
        let from = self.random.random_range(0..=self.used);
        let any = self.named.range(from..).chain(&self.named).next();
        let (&(mut number), value) = any.expect("some are left");
        let (key, name, more) = (&self.key, self.name(number), value + 300);
        let (new_value, command) = match (self.kind, self.random.random_range(0..5)) {
            (Kind::Hash, 0) => (Some(7), format!("HSET {key} {name} 7")),
            (Kind::Hash, 1) => (Some(more), format!("HINCRBY {key} {name} 300")),
            (Kind::Hash, _) => (None, format!("HDEL {key} {name}")),
            (Kind::SortedSet, 0) => (Some(7), format!("ZADD {key} 7 {name}")),
            (Kind::SortedSet, 1) => (Some(more), format!("ZINCRBY {key} 300 {name}")),
            (Kind::SortedSet, 2) => {
                let lowest = self.named.iter().min_by_key(|(_, score)| *score);
                number = *lowest.expect("some are left").0;
                (None, format!("ZPOPMIN {key}"))
            }
            (Kind::SortedSet, _) => (None, format!("ZREM {key} {name}")),
            _ => (None, format!("SREM {key} {name}")),
        };
        self.named.remove(&number);
        self.named.extend(new_value.map(|value| (number, value)));
        command
    }
}
