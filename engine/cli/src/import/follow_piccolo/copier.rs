//! Copies the current values of marked keys. A read may be torn, or already out of date: the change
//! that causes this marks the key again.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_text::plural::count_phrase;

use super::large_keys::{LargeKeys, Plan};
use super::marks::{Key, Part};
use super::{clocks, describe_key, elements, now, ranges};
use crate::deadline::Deadline;
use crate::import::error::FollowError;
use crate::import::keys::KeySink as _;
use crate::import::keys::summary::Summary;
use crate::import::source::scan::{self, OptionalReads};
use crate::import::target_cluster::Target;
use crate::transfer::error::ImportError;
use crate::transfer::progress::print_line;
use crate::transfer::remote::bulk;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::socket::encode_command;

/// Marks that take this much memory are copied before more are read.
const DIRTY_BYTES_MAX: usize = 32 << 20;
const MARK_OVERHEAD_BYTES: usize = 128;
pub(super) const PAGE_KEYS: usize = 1000;
/// A torn read can give a value that the target refuses, and a target that restarts loses parts.
const ATTEMPTS_PER_KEY: usize = 3;
const NAMED_KEYS_MAX: usize = 20;
/// A clock may step and return within one long round.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Is told how many keys were just copied, and may stop the command.
pub(super) type OnProgress<'a> = &'a mut dyn FnMut(usize) -> Result<(), FollowError>;

pub(super) struct Copier {
    pub(super) source: RetryingConnection,
    pub(super) target: Target,
    reads: OptionalReads,
    drops_content_types: bool,
    pub(super) has_dropped_content_types: bool,
    /// While this is set, no marked key can have an older value at the target.
    pub(super) is_first_copy: bool,
    /// The source's databases that were copied from.
    pub(super) databases: BTreeSet<u64>,
    pub(super) large_keys: LargeKeys,
    dirty_keys: BTreeSet<Key>,
    dirty_parts: BTreeSet<(Key, Part)>,
    dirty_bytes: usize,
    unfit_keys: BTreeSet<Key>,
    next_clock_check: Deadline,
}

impl Copier {
    pub(super) fn new(
        source: RetryingConnection,
        target: Target,
        reads: OptionalReads,
        drops_content_types: bool,
    ) -> Self {
        Self {
            source,
            target,
            reads,
            drops_content_types,
            has_dropped_content_types: false,
            is_first_copy: true,
            databases: BTreeSet::new(),
            large_keys: LargeKeys::default(),
            dirty_keys: BTreeSet::new(),
            dirty_parts: BTreeSet::new(),
            dirty_bytes: 0,
            unfit_keys: BTreeSet::new(),
            next_clock_check: Deadline::after(CLOCK_CHECK_INTERVAL),
        }
    }

    pub(super) fn mark(&mut self, key: Key, part: Part) {
        match self.large_keys.plan(&key, &part) {
            Plan::CopyWhole => self.mark_for_copy(key),
            Plan::CopyElements => {
                let bytes = key.1.len() + part.bytes() + MARK_OVERHEAD_BYTES;
                self.dirty_bytes += if self.dirty_parts.insert((key, part)) { bytes } else { 0 };
            }
            Plan::Postpone => {}
        }
    }

    /// Has the next [`Self::copy`] copy this key whole, however large it is.
    pub(super) fn mark_for_copy(&mut self, key: Key) {
        let bytes = key.1.len() + MARK_OVERHEAD_BYTES;
        self.large_keys.remove(&key);
        self.dirty_bytes += if self.dirty_keys.insert(key) { bytes } else { 0 };
    }

    pub(super) fn is_full(&self) -> bool {
        self.dirty_bytes >= DIRTY_BYTES_MAX
    }

    /// Copies all that is marked and not postponed.
    pub(super) fn copy(&mut self, on_progress: OnProgress<'_>) -> Result<(), FollowError> {
        let parts = Vec::from_iter(std::mem::take(&mut self.dirty_parts));
        for parts in parts.chunk_by(|(one, _), (other, _)| one.0 == other.0) {
            self.copy_parts(parts)?;
            on_progress(parts.len())?;
        }
        let keys = Vec::from_iter(std::mem::take(&mut self.dirty_keys));
        self.dirty_bytes = 0;
        for page in keys.chunk_by(|one, other| one.0 == other.0).flat_map(|it| it.chunks(PAGE_KEYS))
        {
            if self.try_copy(page)?.is_some() {
                page.iter().try_for_each(|key| self.copy_or_name(key))?;
            }
            if self.next_clock_check.remaining().is_none() {
                self.check_clocks()?;
            }
            on_progress(page.len())?;
        }
        Ok(())
    }

    pub(super) fn check_clocks(&mut self) -> Result<(), FollowError> {
        self.next_clock_check = Deadline::after(CLOCK_CHECK_INTERVAL);
        clocks::check(&mut self.source, &mut self.target.connection)
    }

    /// Fails if the target has refused any key.
    pub(super) fn check_all_fit(&self) -> Result<(), FollowError> {
        match self.unfit_keys.len() {
            0 => Ok(()),
            NAMED_KEYS_MAX => {
                Err(FollowError::CannotHold(format!("{NAMED_KEYS_MAX} or more keys")))
            }
            count => Err(FollowError::CannotHold(count_phrase(count, "key", "keys"))),
        }
    }

    /// Selects a database of the source on both sides. Returns whether the target has it.
    pub(super) fn select(&mut self, database: u64) -> Result<bool, ImportError> {
        self.source.select(database);
        self.target.select_source_database(database)
    }

    /// Copies parts of keys of one database.
    fn copy_parts(&mut self, parts: &[(Key, Part)]) -> Result<(), ImportError> {
        let database = parts[0].0.0;
        self.select(database)?;
        let mut changed = Vec::new();
        for parts in parts.chunk_by(|one, other| one.0 == other.0) {
            let (key, mut removed) = (&parts[0].0, Vec::new());
            let Some(kind) = self.large_keys.followed_kind(key) else { continue };
            for (_, part) in parts {
                match part {
                    Part::Element(name) => changed.push((&key.1[..], kind, &name[..])),
                    Part::Range(ends) => removed.push(ends),
                    Part::Whole => {}
                }
            }
            ranges::remove(&mut self.target.connection, &key.1, &removed)?;
        }
        for key in elements::copy(&mut self.source, &mut self.target, &changed)? {
            self.mark_for_copy((database, key.into()));
        }
        Ok(())
    }

    fn copy_or_name(&mut self, key: &Key) -> Result<(), FollowError> {
        let mut refusal = String::new();
        for _ in 0..ATTEMPTS_PER_KEY {
            let Some(why) = self.try_copy(std::slice::from_ref(key))? else { return Ok(()) };
            refusal = why;
        }
        if self.unfit_keys.insert(key.clone()) {
            print_line(&format!("cannot copy {}{refusal}", describe_key(key)));
        }
        if self.unfit_keys.len() < NAMED_KEYS_MAX { Ok(()) } else { self.check_all_fit() }
    }

    /// Replaces or deletes keys of one database. If the target cannot hold one of them, returns the
    /// reason, as the end of a sentence about that key.
    fn try_copy(&mut self, keys: &[Key]) -> Result<Option<String>, ImportError> {
        let (database, start) = (keys[0].0, now());
        let names: Vec<_> = keys.iter().map(|(_, name)| &name[..]).collect();
        if !self.select(database)? {
            let exists = bulk::call_each(&mut self.source, &[b"EXISTS"], &names)?;
            let why = ": the target lacks that database (see its setting `databases`)";
            return Ok(exists.iter().any(|it| it != b":0\r\n").then(|| why.into()));
        }
        self.databases.insert(database);
        if !self.is_first_copy {
            // In a pipeline of its own, since retries reorder writes.
            let sendable = names.iter().filter(|it| it.len() <= self.target.string_bytes_max);
            let unlinks: Vec<_> = sendable.map(|it| encode_command(&[b"UNLINK", it])).collect();
            bulk::write(&mut self.target.connection, &unlinks)?;
        }
        (self.target.summary, self.target.incomplete_key) = (Summary::default(), None);
        let copied = scan::copy_keys(&mut self.source, self.reads, &mut self.target, &names);
        let large_keys = match copied {
            Ok(large_keys) => self.target.flush().map(|()| large_keys),
            // The queued writes must not run after later ones.
            Err(error @ ImportError::Refused(..)) => self.target.flush().and(Err(error)),
            Err(error) => return Err(error),
        };
        let (large_keys, summary) = match large_keys {
            Ok(large_keys) => (large_keys, &self.target.summary),
            Err(error @ ImportError::Refused(..)) => return Ok(Some(format!(": {error}"))),
            Err(error) => return Err(error),
        };
        if let Some(reason) = summary.first_loss() {
            return Ok(Some(format!(", a key {reason}")));
        }
        if summary.dropped_content_type_count > 0 {
            self.has_dropped_content_types = true;
            if !self.drops_content_types {
                return Ok(Some(", a key with a content type: add --drop content-types".into()));
            }
        }
        let (time, bytes) = (now() - start, large_keys.iter().map(|it| it.bytes).sum::<usize>());
        for key in large_keys {
            let share: Duration = time.mul_f64(key.bytes as f64 / bytes as f64);
            self.large_keys.insert(database, key, share);
        }
        Ok(None)
    }
}
