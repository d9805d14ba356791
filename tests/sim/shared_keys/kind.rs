//! Maps the calls of a history to commands and replies, for a string or an element of a collection.

use crate::linearizable::{Action, Answer};
use crate::reply::Value;
use crate::timeline::Timeline;

/// This many consecutive histories keep their elements in the same collections, which makes those
/// large.
const HISTORIES_PER_GROUP: usize = 60;

/// Renames a key, renames it back, then calls a command. That changes no history, but it moves the
/// key both ways across a snapshot or checkpoint cursor that is between the two names.
const AFTER_RENAMES: &str = "EVAL redis.pcall('rename',KEYS[1],KEYS[2])\
    redis.pcall('rename',KEYS[2],KEYS[1])return(redis.call(unpack(ARGV))) 2";

/// The object of a history. Linearizability is local, so an element can be checked like a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum HistoryKind {
    #[default]
    String,
    /// A field of a hash.
    Field,
    /// The score of a member of a sorted set.
    Score,
    /// A member of a set. Its value is 1.
    Member,
    /// A whole list: `Set` pushes, `Delete` pops at the other end, `Get` reads all.
    Queue,
}

impl HistoryKind {
    pub(super) const ALL: [Self; 5] =
        [Self::Queue, Self::Field, Self::Score, Self::Member, Self::String];

    /// The key of history `number`.
    pub(super) fn key(self, number: usize) -> String {
        match self {
            Self::String | Self::Queue => format!("shared-{number}"),
            _ => format!("{self:?}s-{}", number / HISTORIES_PER_GROUP),
        }
    }

    /// A history is replaced after this many calls.
    pub(super) fn calls_max(self) -> usize {
        if self == Self::String { 1000 } else { 200 }
    }

    /// Picks a random action, given a unique new value and a recently read one.
    pub(super) fn random_action(
        self,
        time: &mut Timeline,
        value: i64,
        recent_value: i64,
    ) -> Action {
        let ttl = time.random_micros(1..=3000).as_micros() as u64;
        match (self, time.random_below(20)) {
            (_, 0..7) => Action::Get,
            (Self::Member, 7..16) => Action::Create(1),
            (Self::Queue, 7..14) | (_, 7..11) => Action::Set(value, None),
            (Self::Member | Self::Queue, _) | (_, 15) => Action::Delete,
            (Self::String, 11) => Action::Set(value, Some(ttl)),
            (Self::String, 13 | 14) => Action::Swap(recent_value, value),
            (Self::String, 18) => Action::Expire(ttl),
            (Self::String, 19) => Action::TimeLeft,
            (_, 11..15) => Action::Create(value),
            _ => Action::Increment,
        }
    }

    /// Encodes an action of history `number` as a command.
    pub(super) fn encode(self, number: usize, action: Action) -> String {
        let key = self.key(number);
        let command = match (self, action) {
            (Self::String, Action::Get) => format!("GET {key}"),
            (Self::String, Action::Set(value, None)) => format!("SET {key} {value}"),
            (Self::String, Action::Set(value, Some(ttl))) => {
                format!("SET {key} {value} PX {ttl}")
            }
            (Self::String, Action::Create(value)) => format!("SET {key} {value} NX"),
            (Self::String, Action::Swap(old, new)) => format!("SET {key} {new} IFEQ {old}"),
            (Self::String, Action::Delete) => format!("DEL {key}"),
            (Self::String, Action::Increment) => format!("INCR {key}"),
            (Self::String, Action::Expire(ttl)) => format!("PEXPIRE {key} {ttl}"),
            (Self::String, Action::TimeLeft) => format!("PTTL {key}"),
            (Self::Field, Action::Get) => format!("HGET {key} {number}"),
            (Self::Field, Action::Set(value, None)) => format!("HSET {key} {number} {value}"),
            (Self::Field, Action::Create(value)) => format!("HSETNX {key} {number} {value}"),
            (Self::Field, Action::Delete) => format!("HDEL {key} {number}"),
            (Self::Field, Action::Increment) => format!("HINCRBY {key} {number} 1"),
            (Self::Score, Action::Get) => format!("ZSCORE {key} {number}"),
            (Self::Score, Action::Set(value, None)) => format!("ZADD {key} {value} {number}"),
            (Self::Score, Action::Create(value)) => format!("ZADD {key} NX {value} {number}"),
            (Self::Score, Action::Delete) => format!("ZREM {key} {number}"),
            (Self::Score, Action::Increment) => format!("ZINCRBY {key} 1 {number}"),
            (Self::Member, Action::Get) => format!("SISMEMBER {key} {number}"),
            (Self::Member, Action::Create(1)) => format!("SADD {key} {number}"),
            (Self::Member, Action::Delete) => format!("SREM {key} {number}"),
            (Self::Queue, Action::Get) => format!("LRANGE {key} 0 -1"),
            (Self::Queue, Action::Set(value, None)) => format!("RPUSH {key} {value}"),
            (Self::Queue, Action::Delete) => format!("LPOP {key}"),
            _ => unreachable!("{action:?} is not drawn for a {self:?}"),
        };
        if self != Self::String && action == Action::Delete {
            return format!("{AFTER_RENAMES} {key} {{{key}}}renamed {command}");
        }
        command
    }

    /// Converts a reply to the answer that the same call on a string would give. Returns `None` if
    /// the reply is invalid.
    pub(super) fn decode(self, action: Action, reply: &Value) -> Option<Answer> {
        Some(match (self, action, reply) {
            (Self::String, _, Value::Status(text)) if text == "OK" => Answer::Done,
            (Self::String, Action::Set(..) | Action::Create(_), Value::Integer(_)) => return None,
            (_, _, Value::Bulk(None))
            | (_, Action::Create(_), Value::Integer(0))
            | (Self::Member, Action::Get, Value::Integer(0)) => Answer::Nothing,
            (_, Action::Set(..) | Action::Create(_), Value::Integer(_))
            | (Self::Queue, Action::Get, Value::Array(Some(_))) => Answer::Done,
            _ => Answer::Number(reply.number()?),
        })
    }
}
