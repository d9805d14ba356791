//! What each directive of Redis 7 to 8.8 and of Valkey 9.1 means for `piccolo redis-server`, in
//! the file and in CONFIG.

mod change;
mod table;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use piccolo_command::acl::{Passwords, User};

pub use change::Change;
pub use table::TABLE;

/// A row of the table.
#[derive(Debug, Clone, Copy)]
pub struct Definition {
    /// Separated by spaces; the usual one first.
    names: &'static str,
    /// The value that Redis has without the directive.
    pub default: &'static str,
    /// How CONFIG SET can change it.
    pub change: Change,
    /// What Piccolo does with it.
    pub effect: Effect,
    /// Whether every release of Redis and Valkey from 7.0 on has it, with nearly all its values.
    pub is_portable: bool,
}

/// What Piccolo does with a directive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It is the value of this row in the table of settings.
    Setting(&'static str),
    /// The translation converts it, or combines it with others. In `piccolo serve`, this flag is
    /// the nearest, if there is one.
    Combined(Option<&'static str>),
    /// It tunes something that Piccolo lacks, or does in its own way.
    Irrelevant,
    /// A value other than the default gets a warning, since Piccolo's behavior loses no data and
    /// admits no more clients.
    Differs {
        /// What Piccolo does instead.
        how: &'static str,
    },
    /// Piccolo cannot do what a value other than the default asks.
    Refused {
        /// What the user can do instead.
        advice: &'static str,
    },
}

/// What CONFIG REWRITE saves.
#[derive(Debug)]
pub struct RunningConfig {
    /// The settings that were set since the start, by their names in CONFIG.
    pub changed: BTreeMap<String, Vec<u8>>,
    /// The users, which become `user` lines.
    pub users: Vec<Arc<User>>,
    /// The passwords that become `requirepass`.
    pub node_passwords: Passwords,
}

impl Definition {
    /// Its usual name.
    pub fn name(&self) -> &'static str {
        self.names().next().unwrap_or_default()
    }

    /// Its usual name, and then its aliases.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.names.split(' ')
    }

    /// The value of a line in the file, as CONFIG GET reports it.
    pub fn reported(&self, value: &str) -> String {
        match self.change.parse(value) {
            Ok(value) => value,
            Err(_) if self.name() == "replicaof" && value.eq_ignore_ascii_case("no one") => {
                String::new()
            }
            Err(_) if matches!(self.default, "yes" | "no") => value.to_ascii_lowercase(),
            Err(_) => value.to_owned(),
        }
    }
}

/// The directive with this lower-case name, if Redis or Valkey has one.
pub fn find(name: &str) -> Option<&'static Definition> {
    static BY_NAME: LazyLock<BTreeMap<&str, &Definition>> = LazyLock::new(|| {
        TABLE.iter().flat_map(|row| row.names().map(move |name| (name, row))).collect()
    });
    BY_NAME.get(name).copied()
}

/// The usual name of a directive that may have several.
pub fn canonical(name: &str) -> &str {
    find(name).map_or(name, |it| it.name())
}

/// Whether every release of Redis and Valkey from 7.0 on starts with this line.
pub fn is_portable(name: &str, values: &[String]) -> bool {
    let Some(definition) = find(name) else { return false };
    let is_known = |word: &str| match definition.name() {
        "loglevel" => !word.eq_ignore_ascii_case("nothing"),
        "notify-keyspace-events" => word.chars().all(|it| "AKEg$lshzxetmdn".contains(it)),
        "shutdown-on-sigint" | "shutdown-on-sigterm" => {
            !["safe", "failover"].iter().any(|it| it.eq_ignore_ascii_case(word))
        }
        name => substitute(name, word.as_bytes()).is_none(),
    };
    definition.is_portable && values.iter().flat_map(|it| it.split(' ')).all(is_known)
}

/// The nearest value of `piccolo serve`, if that lacks this one.
pub fn substitute(name: &str, value: &[u8]) -> Option<&'static str> {
    match (name, &value.to_ascii_lowercase()[..]) {
        ("maxmemory-policy", b"allkeys-lrm") => Some("allkeys-lru"),
        ("maxmemory-policy", b"volatile-lrm") => Some("volatile-lru"),
        _ => None,
    }
}
