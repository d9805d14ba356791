//! `piccolo import --verify`: compares two running servers key by key, one page of keys at a time.

mod documents;

use std::collections::BTreeSet;
use std::io::Write;
use std::thread;

use piccolo_resp::client::ServerError;
use piccolo_resp::value;
use piccolo_schema::collection::CollectionType;
use piccolo_schema::limits::KEY_BYTES_MAX;
use piccolo_text::plural::count_phrase;

use super::error::FollowError;
use super::sides::{Databases, Sides};
use super::source::server::SourceDeployment;
use super::source::slots::Slots;
use crate::transfer::digest::hash;
use crate::transfer::error::{ImportError, quote};
use crate::transfer::progress::{Progress, unix_millis};
use crate::transfer::remote::bulk;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::content::{Item, Read, property};
use crate::transfer::remote::info::Info;
use crate::transfer::remote::metadata;
use crate::transfer::remote::socket::is_unknown_command;

const LISTED_DIFFERENCES_MAX: usize = 20;
/// How often keys that differ are read again: they may have expired between the reads of the two
/// sides, or a scan may have returned an element twice.
const REREADS: usize = 2;
/// How far the clock of a server may be ahead.
pub(super) const CLOCK_SKEW_MILLIS_MAX: i64 = 1000;

/// Compares the keys and the function libraries, and lists the first differences on `out`.
pub(super) fn run(
    sides: &Sides,
    out: &mut dyn Write,
    is_stopped: &dyn Fn() -> bool,
) -> Result<(), FollowError> {
    let mut source = sides.open_source()?;
    let key_counts = source.key_counts()?;
    let databases: BTreeSet<(u64, u64)> = match sides.databases() {
        Databases::One { source, target } => [(source, target)].into(),
        Databases::All => {
            let own = SourceDeployment::open(sides.target.clone(), sides.timeout)?.key_counts()?;
            key_counts.keys().chain(own.keys()).map(|&number| (number, number)).collect()
        }
    };
    let total: usize = databases.iter().filter_map(|(number, _)| key_counts.get(number)).sum();
    let mut target = sides.connect_target();
    let mut comparison = Comparison {
        compares_metadata: have_metadata(&mut source.nodes[0].0, &mut target)?,
        progress: Progress::start("verifying", total as u64),
        is_stopped,
        key_count: 0,
        difference_count: 0,
        lines: Vec::new(),
    };
    for (source_database, target_database) in databases {
        target.select(target_database);
        // The source may not even have a database in which it has no keys.
        let mut masters = source.masters_with_slots();
        masters.retain(|_| key_counts.contains_key(&source_database));
        for (master, _) in &mut masters {
            master.select(source_database);
            bulk::scan(master, None, |master, keys| comparison.compare(master, &mut target, keys))?;
        }
        bulk::scan(&mut target, None, |target, keys| {
            comparison.find_surplus(&mut masters, target, keys)
        })?;
    }
    comparison.compare_libraries(&mut source, &mut target)?;
    comparison.finish(out)
}

/// Whether both sides store content types.
pub(super) fn have_metadata(
    source: &mut RetryingConnection,
    target: &mut RetryingConnection,
) -> Result<bool, ImportError> {
    let has_metadata = |server: &mut RetryingConnection| {
        Info::fetch(server).and_then(|info| metadata::is_available(server, &info))
    };
    Ok(has_metadata(source)? && has_metadata(target)?)
}

struct Comparison<'a> {
    compares_metadata: bool,
    progress: Progress,
    is_stopped: &'a dyn Fn() -> bool,
    key_count: usize,
    difference_count: usize,
    lines: Vec<String>,
}

/// What is compared of a key.
struct Fingerprint {
    type_name: Vec<u8>,
    expiry: i64,
    /// The sum of the hashes of the value's items; `None` if it has no unexpired ones.
    content: Option<u64>,
    metadata: Vec<u8>,
}

impl Fingerprint {
    /// A document has no `content`: see [`documents`].
    fn is_document(&self) -> bool {
        CollectionType::named(&self.type_name) == Some(CollectionType::Json)
    }
}

impl Comparison<'_> {
    fn compare(
        &mut self,
        source: &mut RetryingConnection,
        target: &mut RetryingConnection,
        keys: &[&[u8]],
    ) -> Result<(), FollowError> {
        self.check_stopped()?;
        self.key_count += keys.len();
        self.progress.advance(keys.len(), keys.len() as u64);
        let (mut keys, too_long): (Vec<_>, Vec<_>) =
            keys.iter().copied().partition(|key| key.len() <= KEY_BYTES_MAX);
        let (mut found, mut expired_until) = (Vec::new(), 0);
        for _ in 0..=REREADS {
            if keys.is_empty() {
                break;
            }
            let start = unix_millis();
            found = differences(source, target, &keys, expired_until, self.compares_metadata)?;
            keys = found.iter().map(|(key, _)| *key).collect();
            // The next round ignores what may expire before it ends.
            expired_until = unix_millis() + 2 * (unix_millis() - start) + CLOCK_SKEW_MILLIS_MAX;
        }
        found.extend(too_long.into_iter().map(|key| (key, "is too long for Piccolo")));
        for (key, what) in found {
            self.add_key(target.database(), key, what);
        }
        Ok(())
    }

    /// Finds those of the target's `keys` that the source lacks.
    fn find_surplus(
        &mut self,
        masters: &mut [(&mut RetryingConnection, Slots)],
        target: &mut RetryingConnection,
        keys: &[&[u8]],
    ) -> Result<(), FollowError> {
        self.check_stopped()?;
        let mut surplus = keys.to_vec();
        for (master, slots) in masters {
            let own: Vec<_> = surplus.extract_if(.., |key| slots.has_key(key)).collect();
            let counts = bulk::query(master, &[b"EXISTS"], &own, value::integer)?;
            surplus.extend(own.iter().zip(counts).filter(|it| it.1 == 0).map(|(key, _)| *key));
        }
        let found = fingerprints(target, &surplus, unix_millis() + CLOCK_SKEW_MILLIS_MAX, false)?;
        for (key, _) in surplus.iter().zip(found).filter(|(_, found)| found.is_some()) {
            self.add_key(target.database(), key, "is only in the target");
        }
        Ok(())
    }

    fn compare_libraries(
        &mut self,
        source: &mut SourceDeployment,
        target: &mut RetryingConnection,
    ) -> Result<(), ImportError> {
        let mut expected = BTreeSet::new();
        for (master, info) in &mut source.nodes {
            if info.library_count() != Some(0) {
                expected.extend(libraries(master)?);
            }
        }
        if !expected.is_empty() {
            for (name, _) in expected.difference(&libraries(target)?) {
                self.add(format!("function library {name} is missing in the target, or differs"));
            }
        }
        Ok(())
    }

    fn check_stopped(&self) -> Result<(), FollowError> {
        if (self.is_stopped)() { Err(FollowError::Interrupted) } else { Ok(()) }
    }

    fn add_key(&mut self, database: u64, key: &[u8], what: &str) {
        self.add(format!("key {} of database {database} {what}", quote(key)));
    }

    fn add(&mut self, line: String) {
        self.difference_count += 1;
        if self.lines.len() < LISTED_DIFFERENCES_MAX {
            self.lines.push(line);
        }
    }

    fn finish(mut self, out: &mut dyn Write) -> Result<(), FollowError> {
        drop(self.progress);
        let keys = count_phrase(self.key_count, "key", "keys");
        let differences = count_phrase(self.difference_count, "difference", "differences");
        self.lines.push(format!("compared {keys}: {differences}"));
        writeln!(out, "{}", self.lines.join("\n")).unwrap_or_default();
        if self.difference_count == 0 { Ok(()) } else { Err(FollowError::Different) }
    }
}

/// Reads both sides at once, and describes each key that differs.
pub(super) fn differences<'k>(
    source: &mut RetryingConnection,
    target: &mut RetryingConnection,
    keys: &[&'k [u8]],
    expired_until: i64,
    compares_metadata: bool,
) -> Result<Vec<(&'k [u8], &'static str)>, ImportError> {
    let read = |server: &mut RetryingConnection| {
        fingerprints(server, keys, expired_until, compares_metadata)
    };
    let (found, expected) = thread::scope(|scope| {
        let expected = scope.spawn(|| read(source));
        (read(target), expected.join().expect("it does not panic"))
    });
    let pairs: Vec<_> = keys.iter().copied().zip(expected?.into_iter().zip(found?)).collect();
    let with_documents = pairs.iter().filter_map(|(key, (one, other))| {
        (one.as_ref()?.is_document() && other.as_ref()?.is_document()).then_some(*key)
    });
    let differing = documents::differing(source, target, &with_documents.collect::<Vec<_>>())?;
    let describe = |key: &[u8], pair: (Option<Fingerprint>, Option<Fingerprint>)| match pair {
        (None, None) => None,
        (Some(_), None) => Some("is missing in the target"),
        (None, Some(_)) => Some("is only in the target"),
        (Some(one), Some(other)) if one.type_name != other.type_name => Some("differs in type"),
        (Some(one), Some(other)) if one.content != other.content => Some("differs in value"),
        _ if differing.contains(key) => Some("differs in value"),
        (Some(one), Some(other)) if one.expiry != other.expiry => Some("differs in expiry time"),
        (Some(one), Some(other)) if one.metadata != other.metadata => {
            Some("differs in content type")
        }
        (Some(one), Some(_)) if one.is_document() => None,
        (Some(one), Some(_)) => one.content.is_none().then_some("has a type that is not supported"),
    };
    Ok(pairs.into_iter().filter_map(|(key, pair)| Some((key, describe(key, pair)?))).collect())
}

/// `None` for a missing key. Keys and fields that expire by `expired_until` count as missing.
fn fingerprints(
    server: &mut RetryingConnection,
    keys: &[&[u8]],
    expired_until: i64,
    reads_metadata: bool,
) -> Result<Vec<Option<Fingerprint>>, ImportError> {
    let status = |reply: &[u8]| Some(reply.strip_prefix(b"+")?.trim_ascii_end().to_vec());
    let types = bulk::query(server, &[b"TYPE"], keys, status)?;
    let expiries = bulk::query(server, &[b"PEXPIRETIME"], keys, value::integer)?;
    let has_field_expiry = match types.iter().position(|name| name == b"hash") {
        Some(at) => {
            let reply = server.call(&[b"HPEXPIRETIME", keys[at], b"FIELDS", b"1", b"any"])?;
            !matches!(ServerError::of_reply(&reply), Some(ServerError::Generic(_)))
        }
        None => false,
    };
    let mut metadata = metadata::read(server, if reads_metadata { keys } else { &[] })?.into_iter();
    let mut sums = vec![None; keys.len()];
    let first = |at: usize, bytes| Read::first(&types[at], bytes, has_field_expiry);
    bulk::read(server, keys, first, |_, items| {
        for (at, item) in items {
            if !matches!(item, Item::Field { expiry: Some(time), .. } if *time <= expired_until) {
                sums[*at] = Some(hash(item).wrapping_add(sums[*at].unwrap_or(0)));
            }
        }
        Ok(())
    })?;
    let all = types.into_iter().zip(expiries).zip(sums).map(|((type_name, expiry), content)| {
        let has_expired = expiry != -1 && expiry <= expired_until;
        let is_empty = content.is_none() && matches!(&type_name[..], b"hash" | b"none");
        let metadata = metadata.next().unwrap_or_default();
        (!has_expired && !is_empty).then_some(Fingerprint { type_name, expiry, content, metadata })
    });
    Ok(all.collect())
}

/// The quoted name and the hash of each function library.
fn libraries(server: &mut RetryingConnection) -> Result<BTreeSet<(String, u64)>, ImportError> {
    let reply = server.call(&[b"FUNCTION", b"LIST", b"WITHCODE"])?;
    if is_unknown_command(&reply) {
        return Ok(BTreeSet::new());
    }
    let parse = |library| {
        let name = value::bulk(property(library, "library_name")?)?;
        Some((quote(name), hash(property(library, "library_code")?)))
    };
    value::array_items(&reply)
        .and_then(|libraries| libraries.map(parse).collect())
        .ok_or_else(|| server.unexpected_reply_error(&reply))
}
