//! What an export has written, and what its target cannot hold.

use std::collections::BTreeMap;
use std::fmt;

use clap::ValueEnum;
use piccolo_rdb::Format;
use piccolo_text::plural::count_phrase;

use crate::backup::replay::Key;
use crate::transfer::error::quote;

const QUOTED_KEY_BYTES_MAX: usize = 60;

/// What `--drop` can leave out of a file.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Droppable {
    /// The content types of strings that were written over REST
    ContentTypes,
    /// The TTLs of hash fields; the fields stay
    FieldTtls,
    /// The idempotent ids of streams, with their settings and counters
    IdempotentIds,
    /// All function libraries
    Functions,
    /// The type of JSON documents; each becomes a string with its text
    JsonType,
    /// All Bloom filters
    BloomFilters,
}

/// A property of a key or library that keeps it from being written as it is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Obstacle {
    Database,
    ContentType,
    FieldTtl,
    DistantFieldTtl,
    Idempotence,
    UnnamedIdempotentIds,
    Released,
    BloomFilter,
    DeepJson,
    IncompleteJson,
    UnportableString,
    LuauSyntax,
    ServerGlobal,
}

impl Obstacle {
    /// What the keys have, and what the user can do.
    pub(crate) fn text(self) -> [&'static str; 2] {
        match self {
            Self::Database => {
                ["in a database that it lacks", "give it `databases 32`, and add --databases 32"]
            }
            Self::ContentType => ["with a content type", "add --drop content-types"],
            Self::FieldTtl => ["with field TTLs", "use a newer --format, or --drop field-ttls"],
            Self::DistantFieldTtl => {
                ["with a field TTL beyond the year 10000", "shorten it, or add --drop field-ttls"]
            }
            Self::Idempotence => [
                "with idempotent ids or their settings",
                "use --format redis-8.6 or redis-8.8, or --drop idempotent-ids",
            ],
            Self::UnnamedIdempotentIds => [
                "with idempotent ids from an earlier Piccolo",
                "let them expire, or add --drop idempotent-ids",
            ],
            Self::Released => {
                ["with entries released by XNACK", "use --format redis-8.8, or claim them"]
            }
            Self::DeepJson => {
                ["with JSON of 128 levels", "use --format valkey-9.1, or --drop json-type"]
            }
            Self::IncompleteJson => {
                ["with JSON that a restore has left incomplete", "restore again, or delete them"]
            }
            Self::BloomFilter => {
                ["with a Bloom filter", "use a --format of Redis, or --drop bloom-filters"]
            }
            Self::UnportableString => {
                ["in a form that is also safe for newer servers", "name the server with --format"]
            }
            Self::LuauSyntax => ["with Luau's syntax", "write Lua 5.1, or add --drop functions"],
            Self::ServerGlobal => {
                ["with the global `server`", "write `redis`, or add --drop functions"]
            }
        }
    }
}

/// Displays the lines that follow the first one of the summary.
#[derive(Default)]
pub(super) struct Report {
    pub(super) key_count: usize,
    pub(super) keys_with_ttl: usize,
    pub(super) expired_count: usize,
    pub(super) library_count: usize,
    /// The number of keys or libraries that `--drop` has affected.
    pub(super) dropped: BTreeMap<Droppable, usize>,
    pub(super) resets_active_times: bool,
    pub(super) needs_old_server: bool,
    pub(super) has_documents: bool,
    pub(super) has_filters: bool,
    /// The number of keys or libraries with each obstacle, and the first of them.
    pub(super) refused: BTreeMap<Obstacle, (usize, String)>,
}

impl Report {
    pub(super) fn keys(&self) -> String {
        count_phrase(self.key_count, "key", "keys")
    }

    pub(super) fn refuse(&mut self, key: Key<'_>, obstacle: Obstacle) {
        let name = key.name[..key.name.len().min(QUOTED_KEY_BYTES_MAX)].escape_ascii();
        let first = || (0, format!("\"{name}\" in database {}", key.database));
        self.refused.entry(obstacle).or_insert_with(first).0 += 1;
    }

    pub(super) fn refuse_library(&mut self, code: &[u8], line: usize, obstacle: Obstacle) {
        let header = code.split(|it| *it == b'\n').next().unwrap_or_default();
        let first = || (0, format!("{} in line {line}", quote(header)));
        self.refused.entry(obstacle).or_insert_with(first).0 += 1;
    }

    /// All obstacles in one line, so that a second run can succeed; `None` if there are none.
    pub(super) fn refusal(&self, format: Format) -> Option<String> {
        let phrases = self.refused.iter().map(|(obstacle, (count, first))| {
            let what = match obstacle {
                Obstacle::LuauSyntax | Obstacle::ServerGlobal => libraries(*count),
                _ => count_phrase(*count, "key", "keys"),
            };
            let [property, advice] = obstacle.text();
            format!("{what} {property}, such as {first} ({advice})")
        });
        let all = phrases.collect::<Vec<_>>().join(", nor ");
        (!all.is_empty()).then(|| format!("{format} cannot hold {all}"))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.library_count > 0 {
            writeln!(out, "exported {}", libraries(self.library_count))?;
        }
        for (what, &count) in &self.dropped {
            let keys = count_phrase(count, "key", "keys");
            match what {
                Droppable::ContentTypes => writeln!(out, "dropped the content type of {keys}"),
                Droppable::FieldTtls => writeln!(out, "dropped the field TTLs of {keys}"),
                Droppable::IdempotentIds => writeln!(out, "dropped the idempotent ids of {keys}"),
                Droppable::Functions => writeln!(out, "dropped {}", libraries(count)),
                Droppable::JsonType => writeln!(out, "wrote the JSON of {keys} as strings"),
                Droppable::BloomFilters => writeln!(out, "dropped {keys} with a Bloom filter"),
            }?;
        }
        if self.has_documents {
            writeln!(out, "note: the server needs a JSON module, unless you add --drop json-type")?;
        }
        if self.has_filters {
            writeln!(
                out,
                "note: the server needs RedisBloom, unless you add --drop bloom-filters"
            )?;
        }
        if self.library_count > 0 {
            writeln!(
                out,
                "note: to load the file, Redis or Valkey needs each library to be valid Lua 5.1"
            )?;
        }
        if self.needs_old_server {
            writeln!(out, "note: newer servers can crash on a stream in this file: use --format")?;
        }
        if self.resets_active_times {
            writeln!(out, "note: Redis 7.0 has no `inactive` time for the consumers of streams")?;
        }
        Ok(())
    }
}

fn libraries(count: usize) -> String {
    count_phrase(count, "function library", "function libraries")
}
