//! Generates random commands on strings and keys, most of them valid.

use crate::{Words, redis};

/// SplitMix64 (Steele, Lea, Flood 2014).
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % end as u64) as usize
    }

    pub(crate) fn pick<'a>(&mut self, from: &[&'a str]) -> &'a str {
        from[self.below(from.len())]
    }
}

const NAMES: [&str; 46] = [
    "get",
    "SET",
    "Set",
    "set",
    "setnx",
    "setex",
    "psetex",
    "getset",
    "getdel",
    "getex",
    "strlen",
    "append",
    "getrange",
    "substr",
    "setrange",
    "mget",
    "mset",
    "msetnx",
    "rename",
    "renamenx",
    "copy",
    "object",
    "del",
    "unlink",
    "exists",
    "touch",
    "incr",
    "decr",
    "incrby",
    "decrby",
    "incrbyfloat",
    "incrbyfloat",
    "expire",
    "pexpire",
    "expireat",
    "pexpireat",
    "expireat",
    "pexpireat",
    "ttl",
    "pttl",
    "expiretime",
    "pexpiretime",
    "persist",
    "type",
    "keys",
    "foo",
];

pub(crate) const KEYS: [&str; 5] = ["a", "b", "c", "h[llo", "x*y\\z"];

pub(crate) const VALUES: [&str; 30] = [
    "",
    "0",
    "-0",
    "7",
    "10",
    "-5",
    "01",
    " 1",
    "1 ",
    "+1",
    "3.0",
    "1e2",
    "0.1",
    "-1.5",
    "abc",
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775808",
    "3.14159265358979323846",
    "1e-30",
    "-1e-30",
    "1e300",
    "1e4932",
    "1e4933",
    "inf",
    "-inf",
    "nan",
    "18446744073709551615.5",
    "0.000000000000000005",
    "some longer text",
];

/// These relative times are invalid or expire the key at once. With others, replies would depend on
/// the elapsed time.
const RELATIVE: [&str; 5] = ["0", "-1", "abc", "9223372036854775807", "-9223372036854775808"];

const ABSOLUTE: [&str; 10] = [
    "33177117420",
    "33177117421",
    "33177117420000",
    "33177117420499",
    "33177117420500",
    "1",
    "0",
    "-1",
    "9223372036854775807",
    "abc",
];

const INDICES: [&str; 10] =
    ["0", "1", "2", "5", "-1", "-3", "100", "-100", "x", "9223372036854775807"];

/// Generates one command, usually valid.
pub(crate) fn random_command(random: &mut Random) -> Words {
    let mut words = vec![random.pick(&NAMES)];
    let name = words[0].to_ascii_lowercase();
    if name == "keys" {
        let pattern: String = (0..random.below(8))
            .map(|_| {
                random.pick(&["*", "?", "[", "]", "^", "-", "a", "b", "h", "l", "o", "\\", "x"])
            })
            .collect();
        return vec![b"KEYS".to_vec(), pattern.into_bytes()];
    }
    if name == "object" {
        let sub = ["refcount", "REFCOUNT", "encoding", "foo", "ENCODING"];
        let among = [4, 5, 5, 5][random.below(4)];
        words.push(random.pick(&sub[..among]));
    }
    words.push(random.pick(&KEYS));
    match name.as_str() {
        "set" => {
            words.push(random.pick(&VALUES));
            random_options(random, &mut words);
        }
        "getex" => random_options(random, &mut words),
        "setnx" | "getset" | "append" | "incrby" | "decrby" | "incrbyfloat" => {
            words.push(random.pick(&VALUES));
        }
        "setex" | "psetex" => words.extend([random.pick(&RELATIVE), random.pick(&VALUES)]),
        "getrange" | "substr" => words.extend([random.pick(&INDICES), random.pick(&INDICES)]),
        "setrange" => words.extend([random.pick(&INDICES), random.pick(&VALUES)]),
        "rename" | "renamenx" => words.push(random.pick(&KEYS)),
        "copy" => {
            words.push(random.pick(&KEYS));
            for _ in 0..[0, 0, 1, 2][random.below(4)] {
                words.push(random.pick(&["replace", "REPLACE", "db", "0", "x"]));
            }
        }
        "mset" | "msetnx" => {
            words.extend([random.pick(&VALUES), random.pick(&KEYS), random.pick(&VALUES)]);
        }
        "mget" | "del" | "unlink" | "exists" | "touch" => {
            (0..random.below(3)).for_each(|_| words.push(random.pick(&KEYS)));
        }
        "expire" | "pexpire" => random_expiry(random, &RELATIVE, &mut words),
        "expireat" | "pexpireat" => random_expiry(random, &ABSOLUTE, &mut words),
        _ => {}
    }
    match random.below(40) {
        0 => drop(words.pop()),
        1 if name != "set" && name != "getex" => words.push("more"),
        2 => drop(words.splice(0..0, ["COMMAND", "GETKEYS"])),
        _ => {}
    }
    redis::words(words)
}

fn random_options(random: &mut Random, words: &mut Vec<&str>) {
    for _ in 0..[0, 0, 1, 1, 2, 3][random.below(6)] {
        match random.below(10) {
            0..=2 => words.extend([random.pick(&["EX", "px"]), random.pick(&RELATIVE)]),
            3..=5 => words.extend([random.pick(&["exat", "PXAT"]), random.pick(&ABSOLUTE)]),
            _ => words.push(random.pick(&["NX", "xx", "GET", "get", "KEEPTTL", "PERSIST", "foo"])),
        }
    }
}

fn random_expiry(random: &mut Random, times: &[&'static str], words: &mut Vec<&str>) {
    words.push(random.pick(times));
    for _ in 0..[0, 0, 1, 1, 2][random.below(5)] {
        words.push(random.pick(&["NX", "xx", "GT", "lt", "foo"]));
    }
}
