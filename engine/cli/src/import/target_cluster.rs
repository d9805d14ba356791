//! The target of an import: writes keys in batches to the client port of one node.

pub(crate) mod collection;
mod key_write;
pub(crate) mod libraries;
pub(crate) mod lock;
pub(crate) mod module;
mod own_value;
mod sender;
pub(crate) mod stream;

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_rdb::module::DocumentOrFilter;
use piccolo_resp::value;
use piccolo_schema::collection::Kind;
use piccolo_schema::limits::VALUE_BYTES_MAX;

use self::collection::{CollectionWriter, ELEMENT_BYTES_MAX};
use self::key_write::KeyWrite;
use self::lock::TargetLock;
use self::sender::Outcome;
use self::stream::{StreamSupport, StreamWriter};
use super::keys::summary::{SkipReason, Summary};
use super::keys::{BATCH_BYTES_TARGET, CollectionSink, KeySink, StreamSink};
use crate::transfer::error::{ImportError, quote};
use crate::transfer::progress::{print_line, unix_millis};
use crate::transfer::remote::address::Address;
use crate::transfer::remote::config::{parse_config_number, query_argument_bytes_max};
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::info::Info;
use crate::transfer::remote::metadata;
use crate::transfer::remote::socket::{Request, encode_command, is_error};

/// The number of commands at which a batch is sent. It is sent whole before any reply is read, so
/// this is half of a node's pipeline limit.
const BATCH_COMMANDS_TARGET: usize = 2048;
/// The default of Redis' `proto-max-bulk-len`.
const REDIS_BULK_BYTES_MAX: usize = 512 << 20;
const PICCOLO_CLUSTER_PORT: &str =
    "is a cluster port: give --to the client port, which accepts all keys";
const REDIS_CLUSTER: &str = "is a node of a Redis or Valkey Cluster, which is unsupported as a \
    target: load that cluster from the file of `piccolo export` (see \
    docs/operations/moving-out.md#loading-a-redis-cluster)";

/// What happens to a key or a function library that the target already has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExistingKeys {
    Keep,
    Replace,
}

/// What a key adds to the summary if it is written.
#[derive(Clone, Copy, Default)]
struct KeyCounts {
    bytes: usize,
    expires: bool,
    has_field_ttl: bool,
    drops_content_type: bool,
}

impl KeyCounts {
    fn new(bytes: usize, expiry: Option<i64>) -> Self {
        Self { bytes, expires: expiry.is_some(), ..Self::default() }
    }

    fn add_to(self, summary: &mut Summary) {
        summary.keys_imported += 1;
        summary.bytes += self.bytes as u64;
        summary.keys_with_ttl += usize::from(self.expires);
        summary.hashes_with_field_ttl += usize::from(self.has_field_ttl);
        summary.dropped_content_type_count += usize::from(self.drops_content_type);
    }
}

/// The node that an import writes to, and the batch of commands that is not sent yet.
pub(crate) struct Target {
    pub(crate) summary: Summary,
    existing: ExistingKeys,
    /// The longest argument that the target accepts. Queried in advance, since sending a longer one
    /// would just close the connection.
    argument_bytes_max: usize,
    /// The same, but at most the longest value of Piccolo, which bounds what an import reads.
    pub(crate) string_bytes_max: usize,
    /// Nothing is written while this is set.
    pub(crate) is_dry_run: bool,
    /// `None` until the first stream.
    pub(crate) stream_support: Option<StreamSupport>,
    /// Whether the target can store each module type that has occurred.
    stores_type: BTreeMap<&'static str, bool>,
    /// `None` until the first string with metadata.
    stores_metadata: Option<bool>,
    /// The key of which only the first parts are written.
    pub(crate) incomplete_key: Option<Vec<u8>>,
    /// The number of databases; a Redis has 16 unless configured otherwise.
    databases: usize,
    pub(crate) connection: RetryingConnection,
    /// The target's `INFO` before the import, to detect a restart or evictions afterwards.
    pub(crate) info_at_start: Info,
    /// The only source database to import. If `None`, each database keeps its number.
    only_source_database: Option<u64>,
    batch: Vec<KeyWrite>,
    /// One for each write of `batch`.
    batch_counts: Vec<KeyCounts>,
    batch_command_count: usize,
    batch_bytes: usize,
}

impl Target {
    /// Connects, and queries the target's maximum string length and number of databases. Refuses a
    /// cluster port. If `address` names a database, only one source database is imported, 0 by
    /// default.
    pub(crate) fn open(
        address: Address,
        only_source_database: Option<u64>,
        existing: ExistingKeys,
        timeout: Duration,
    ) -> Result<Self, ImportError> {
        let only_source_database = only_source_database.or(address.database.map(|_| 0));
        let mut connection = RetryingConnection::new(address, timeout);
        let info_at_start = Info::fetch(&mut connection)?;
        if info_at_start.is_cluster() {
            let why = if info_at_start.is_piccolo() { PICCOLO_CLUSTER_PORT } else { REDIS_CLUSTER };
            return Err(connection.address.unusable_error(why));
        }
        let default =
            if info_at_start.is_piccolo() { VALUE_BYTES_MAX } else { REDIS_BULK_BYTES_MAX };
        let argument_bytes_max = query_argument_bytes_max(&mut connection)?.unwrap_or(default);
        let mut databases = info_at_start.database_count();
        if !info_at_start.is_piccolo() {
            let reply = connection.call(&[b"CONFIG", b"GET", b"databases"])?;
            databases = parse_config_number(&reply).unwrap_or(databases);
        }
        let (summary, batch, batch_counts, batch_command_count, batch_bytes) = Default::default();
        Ok(Self {
            summary,
            existing,
            argument_bytes_max,
            string_bytes_max: argument_bytes_max.min(VALUE_BYTES_MAX),
            is_dry_run: false,
            stream_support: None,
            stores_type: BTreeMap::new(),
            stores_metadata: None,
            incomplete_key: None,
            databases,
            connection,
            info_at_start,
            only_source_database,
            batch,
            batch_counts,
            batch_command_count,
            batch_bytes,
        })
    }

    /// Runs `copy`, then flushes and verifies. An error includes the number of keys imported.
    pub(crate) fn run_import(
        mut self,
        copy: impl FnOnce(&mut Self) -> Result<(), ImportError>,
    ) -> Result<Summary, ImportError> {
        let start = unix_millis();
        let outcome = self
            .check_not_locked()
            .and_then(|()| copy(&mut self))
            .and_then(|()| self.flush())
            .and_then(|()| self.check_restart_and_eviction());
        if let Some(key) = &self.incomplete_key {
            print_line(&format!("the target has only a part of the key {}", quote(key)));
        }
        outcome
            .map_err(|cause| ImportError::Stopped(Box::new(cause), self.summary.keys_imported))?;
        self.summary.duration_seconds =
            ((unix_millis() - start).max(1) as u64).div_ceil(1000) as u32;
        Ok(self.summary)
    }

    /// A running `--follow` would apply its writes to values that already have them.
    fn check_not_locked(&mut self) -> Result<(), ImportError> {
        if !self.info_at_start.is_piccolo() {
            return Ok(());
        }
        let only = self.only_source_database.and_then(|it| self.target_database(it));
        let databases = only.map_or(0..self.databases as u64, |it| it..it + 1);
        TargetLock::check_free(&mut self.connection, databases)
    }

    /// Counts the keys in all databases that may have been written to.
    fn key_count(&mut self) -> Result<i64, ImportError> {
        let databases: Vec<u64> = match self.only_source_database {
            Some(_) => vec![self.connection.database()],
            None => (0..self.databases as u64).collect(),
        };
        databases.into_iter().try_fold(0, |key_count, database| {
            self.connection.select(database);
            Ok(key_count + value::integer(&self.connection.call(&[b"DBSIZE"])?).unwrap_or(0))
        })
    }

    /// Adds the write of a whole key to the batch. Flushes the batch once it is full. Does nothing
    /// in a dry run.
    fn queue_key_write(&mut self, write: KeyWrite, counts: KeyCounts) -> Result<(), ImportError> {
        if self.is_dry_run {
            return Ok(());
        }
        // Watched keys share one transaction, whose size is limited.
        if write.watched_key().is_some() && counts.bytes >= BATCH_BYTES_TARGET {
            self.flush()?;
        }
        self.batch_command_count += write.request.count;
        self.batch_bytes += counts.bytes;
        self.batch.push(write);
        self.batch_counts.push(counts);
        let is_full = self.batch_command_count >= BATCH_COMMANDS_TARGET
            || self.batch_bytes >= BATCH_BYTES_TARGET;
        if is_full { self.flush() } else { Ok(()) }
    }

    /// Flushes the batch, and writes the first part of a key. Returns false if the key exists and
    /// stays, so that no further part may be written.
    fn write_first_part(&mut self, key: &[u8], write: KeyWrite) -> Result<bool, ImportError> {
        if self.is_dry_run {
            return Ok(true);
        }
        self.flush()?;
        let mut is_written = false;
        sender::send(&mut self.connection, &[write], |_, it| is_written = it == Outcome::Written)?;
        self.incomplete_key = is_written.then(|| key.into());
        Ok(is_written)
    }

    /// Flushes the batch, executes `request`, and returns its reply. An error reply is an `Err`. A
    /// dry run sends nothing and returns an empty reply.
    pub(crate) fn write_now(&mut self, request: Request) -> Result<Vec<u8>, ImportError> {
        if self.is_dry_run {
            return Ok(Vec::new());
        }
        self.flush()?;
        let reply = self.connection.call_all(&[request])?.concat();
        if is_error(&reply) {
            Err(self.connection.unexpected_reply_error(&reply))
        } else {
            Ok(reply)
        }
    }

    /// Counts a key that was not batched. If it is skipped, deletes the parts that were written.
    fn finish_key(
        &mut self,
        skip: Option<SkipReason>,
        counts: KeyCounts,
    ) -> Result<(), ImportError> {
        let written = self.incomplete_key.take();
        let Some(reason) = skip else {
            counts.add_to(&mut self.summary);
            return Ok(());
        };
        if let Some(key) = written {
            self.write_now(encode_command(&[b"DEL", &key]))?;
        }
        self.skip(reason);
        Ok(())
    }

    /// Fails if the target was restarted and now has fewer keys than it acknowledged. Any other
    /// restart, or eviction, only adds a note to the summary.
    fn check_restart_and_eviction(&mut self) -> Result<(), ImportError> {
        let now = Info::fetch(&mut self.connection)?;
        if now.run_id() != self.info_at_start.run_id() {
            if self.key_count()? < self.summary.keys_imported as i64 {
                let target = self.connection.address.to_string();
                return Err(ImportError::Changed(target, "was restarted"));
            }
            self.summary.notes.insert("the target was restarted during the import".into());
        } else if now.has_evicted_since(&self.info_at_start) {
            self.summary
                .notes
                .insert("the target is full, and has evicted keys to make room".into());
        }
        Ok(())
    }
}

impl KeySink for Target {
    fn string_bytes_max(&self) -> usize {
        self.string_bytes_max
    }

    fn target_database(&self, database: u64) -> Option<u64> {
        match self.only_source_database {
            Some(only_source_database) => {
                (only_source_database == database).then(|| self.connection.database())
            }
            None => (database < self.databases as u64).then_some(database),
        }
    }

    fn select_source_database(&mut self, database: u64) -> Result<bool, ImportError> {
        let Some(target_database) = self.target_database(database) else { return Ok(false) };
        if target_database != self.connection.database() {
            self.flush()?;
            self.connection.select(target_database);
        }
        Ok(true)
    }

    fn string(&mut self, key: &[u8], value: &[u8], expiry: Option<i64>) -> Result<(), ImportError> {
        let write = KeyWrite::set(self.existing, key, value, expiry);
        self.queue_key_write(write, KeyCounts::new(key.len() + value.len(), expiry))
    }

    fn string_with_metadata(
        &mut self,
        key: &[u8],
        value: &[u8],
        metadata: &[u8],
        expiry: Option<i64>,
    ) -> Result<(), ImportError> {
        let stores_metadata = match self.stores_metadata {
            Some(known) => known,
            None => metadata::is_available(&mut self.connection, &self.info_at_start)?,
        };
        self.stores_metadata = Some(stores_metadata);
        let counts = KeyCounts::new(key.len() + value.len(), expiry);
        if !stores_metadata {
            let write = KeyWrite::set(self.existing, key, value, expiry);
            return self.queue_key_write(write, KeyCounts { drops_content_type: true, ..counts });
        }
        let time = expiry.map(|at| at.to_string());
        let mut words = vec![&b"PICCOLO.SETWITHMETA"[..], key, value, metadata];
        words.extend(time.iter().flat_map(|at| [b"PXAT", at.as_bytes()]));
        let request = encode_command(&words);
        if self.existing == ExistingKeys::Replace || counts.bytes <= ELEMENT_BYTES_MAX {
            return self
                .queue_key_write(KeyWrite::of_commands(self.existing, key, request), counts);
        }
        // It is too long for a transaction, so its start claims the key.
        let start = KeyWrite::set(self.existing, key, &value[..BATCH_BYTES_TARGET], expiry);
        if !self.write_first_part(key, start)? {
            return self.finish_key(Some(SkipReason::Exists), counts);
        }
        self.write_now(request)?;
        self.finish_key(None, counts)
    }

    fn collection(&mut self, key: &[u8], kind: Kind, expiry: Option<i64>) -> impl CollectionSink {
        CollectionWriter::new(self, key, kind, expiry)
    }

    fn stream(&mut self, key: &[u8], expiry: Option<i64>) -> Result<impl StreamSink, ImportError> {
        StreamWriter::new(self, key, expiry)
    }

    fn module(
        &mut self,
        key: &[u8],
        value: &DocumentOrFilter,
        expiry: Option<i64>,
    ) -> Result<(), ImportError> {
        module::write(self, key, value, expiry)
    }

    fn library(&mut self, code: Option<&[u8]>) -> Result<(), ImportError> {
        libraries::load(code, self)
    }

    fn flush(&mut self) -> Result<(), ImportError> {
        let outcome =
            sender::send(&mut self.connection, &self.batch, |at, outcome| match outcome {
                Outcome::Written => self.batch_counts[at].add_to(&mut self.summary),
                Outcome::Exists => self.summary.count_skipped_keys(SkipReason::Exists, 1),
            });
        self.batch.clear();
        self.batch_counts.clear();
        (self.batch_command_count, self.batch_bytes) = (0, 0);
        outcome
    }

    fn dry_run<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, ImportError>,
    ) -> Result<T, ImportError> {
        self.flush()?;
        let summary = std::mem::take(&mut self.summary);
        self.is_dry_run = true;
        let outcome = read(self);
        (self.summary, self.is_dry_run, self.incomplete_key) = (summary, false, None);
        outcome
    }

    fn summary(&mut self) -> &mut Summary {
        &mut self.summary
    }

    fn skip(&mut self, reason: SkipReason) {
        let is_limit_of_redis =
            |bytes| !self.info_at_start.is_piccolo() && bytes == self.argument_bytes_max;
        let reason = match reason {
            SkipReason::TooLong(bytes) if is_limit_of_redis(bytes) => {
                SkipReason::AboveBulkLength(bytes)
            }
            other => other,
        };
        self.summary.count_skipped_keys(reason, 1);
    }
}
