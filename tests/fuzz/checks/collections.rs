//! Fuzzes collection commands with arbitrary arguments, and records with arbitrary operations.
//! Nothing may panic, each command has one reply, and a replica must match its leader.

use piccolo_command::spec::Group;
use piccolo_command::{self as command, Executor};
use piccolo_resp::{Args, Limits, Parser, Reply};
use piccolo_schema::ids::{ClusterId, Version};
use piccolo_schema::time::UnixMillis;
use piccolo_sim::reply::{self, Value};
use piccolo_store::apply::apply;
use piccolo_store::collection::Kind;
use piccolo_store::keyspace::{Changes, Keyspace};
use piccolo_store::records::{Alter, Record};
use piccolo_store::{KeyHasher, Tables};

/// The keys of a small and a large collection of each kind, in the order of `Kind::PLAIN`.
const KEYS: [[&str; 2]; 4] = [["h", "H"], ["l", "L"], ["s", "S"], ["z", "Z"]];

const ODD_WORDS: &str = "h H l L s S z Z none  -0 1.5 (1 [1 ( - + * # *->1 inf -inf nan 1e308 200 \
    -200 9223372036854775807 -9223372036854775808 NX XX GT LT CH INCR LEFT RIGHT BEFORE AFTER MIN \
    MAX COUNT RANK MAXLEN MATCH LIMIT REV BYSCORE BYLEX WITHSCORES WITHVALUES WEIGHTS AGGREGATE \
    STORE BY GET ALPHA DESC REPLACE DB";

/// Each step of an input has one byte for the action, one for the key and a length, and then that
/// many bytes. Returns the names of the commands that were not refused.
pub(crate) fn check(mut bytes: &[u8]) -> Vec<&'static str> {
    let (mut slot, names, mut accepted) = (Slot::filled(), names(), Vec::new());
    while let [what, how, rest @ ..] = bytes {
        let (kind, form) = (usize::from(how % 4), usize::from(how / 4 % 2));
        let (keys, name) = (KEYS[kind], names.get(usize::from(what / 2)));
        let least = name
            .and_then(|name| command::find(name.as_bytes()))
            .map(|command| command.arity.unsigned_abs() as usize - 2);
        let length = match (least, usize::from(how / 8)) {
            (Some(least), 10..) => least,
            (_, length) => length,
        };
        let Some((more, rest)) = rest.split_at_checked(length) else { break };
        bytes = rest;
        let Some(name) = name else {
            slot.alter(keys[form], Kind::PLAIN[kind], more);
            continue;
        };
        // Some commands take the number of keys first.
        let mut words =
            if what % 2 == 0 { vec![*name, keys[form]] } else { vec![*name, "1", keys[form]] };
        words.extend(more.iter().map(|byte| word(usize::from(*byte), keys)));
        if let Some(pair) = position_of_fields(name).and_then(|at| words.get_mut(at..at + 2)) {
            pair.copy_from_slice(&["FIELDS", "1"]);
        }
        accepted.extend(slot.execute(&words.join(" ")).then_some(name));
    }
    assert_eq!(slot.leader.digest(&hasher()), slot.replica.digest(&hasher()), "after {accepted:?}");
    accepted
}

/// The names of the commands that are fuzzed.
pub(crate) fn names() -> Vec<&'static str> {
    let groups = [Group::Hash, Group::List, Group::Set, Group::SortedSet].map(Group::name);
    let own = command::all().iter().filter(|command| groups.contains(&command.group_name()));
    let of_any = ["rename", "copy", "move", "pexpire", "persist", "append", "set", "del", "sort"];
    own.map(|command| command.name).chain(of_any).collect()
}

/// Where a command needs `FIELDS` and a count, which random words would almost never give it.
fn position_of_fields(name: &str) -> Option<usize> {
    match name {
        "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" => Some(3),
        "httl" | "hpttl" | "hexpiretime" | "hpexpiretime" | "hpersist" | "hgetex" | "hsetex"
        | "hgetdel" => Some(2),
        _ => None,
    }
}

fn word(byte: usize, keys: [&str; 2]) -> &str {
    let usual = ["0", "1", "2", "-1", "-", "LEFT", keys[0], keys[1]];
    ODD_WORDS.split(' ').nth(byte / 2).unwrap_or(usual[byte % usual.len()])
}

fn hasher() -> KeyHasher {
    KeyHasher::new(ClusterId(7))
}

#[derive(Default)]
struct Slot {
    leader: Tables,
    replica: Tables,
    version: Version,
}

impl Slot {
    fn filled() -> Self {
        let (mut slot, long) = (Self::default(), "x".repeat(5000));
        for (verb, [small, large]) in ["HSET", "RPUSH", "SADD", "ZADD"].into_iter().zip(KEYS) {
            assert!(slot.execute(&format!("{verb} {small} 0 0 1 1 2 2")));
            assert!(slot.execute(&format!("{verb} {large} 0 0 1 1 3 {long} 2 2")));
        }
        slot
    }

    /// Executes a command, and returns whether it succeeded.
    fn execute(&mut self, line: &str) -> bool {
        let (bytes, mut spans) = (reply::line(line), Vec::new());
        Parser::new(Limits::default()).next(&bytes, 0, &mut spans).expect("a command");
        let args = Args::new(&bytes, &spans);
        let handler = match command::resolve(&args).map(|command| command.executor) {
            Ok(
                Executor::Slot(handler) | Executor::Across(handler) | Executor::Split(handler, _),
            ) => handler,
            Ok(place) => panic!("{place:?} is not of one slot"),
            Err(_) => return false,
        };
        self.version = self.version.next();
        let (mut changes, mut output, now) =
            (Changes::default(), Vec::new(), UnixMillis(self.version.seq));
        let mut keyspace =
            Keyspace::new(&mut self.leader, hasher(), now, self.version, Some(&mut changes));
        handler(&args, &mut keyspace, &mut Reply::new(&mut output, false));
        apply(&mut self.replica, hasher(), &changes.records.into(), &mut Vec::new()).expect(line);
        let (value, length) = reply::read(&output).expect(line);
        assert_eq!(length, output.len(), "{line}");
        !matches!(value, Value::Error(_))
    }

    /// Applies a record to leader and replica, which may reject it halfway. Later commands run on
    /// the resulting state.
    fn alter(&mut self, key: &str, kind: Kind, operations: &[u8]) {
        let (key, version, mut record) = (key.as_bytes(), self.version, Vec::new());
        Record::Alter(Alter { key, kind: kind.into(), operations, expires: None, version })
            .write(&mut record);
        let record = record.into();
        let [one, other] = [&mut self.leader, &mut self.replica]
            .map(|tables| apply(tables, hasher(), &record, &mut Vec::new()));
        assert_eq!(one, other);
    }
}
