//! Changes the target as the source's replication streams say.

use std::collections::BTreeSet;
use std::ops::Range;

use piccolo_resp::client::{Cause, ServerError};

use super::translate::Write;
use super::writer::{Writer, describe};
use crate::import::error::FollowError;
use crate::import::sides::Sides;
use crate::import::source::libraries;
use crate::import::source::slots::Slots;
use crate::import::target_cluster::lock::TargetLock;
use crate::transfer::error::ImportError;
use crate::transfer::remote::address::Address;
use crate::transfer::remote::bulk::{self, database_size};
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::info::Info;
use crate::transfer::remote::socket::encode_command;

/// The connections to the target, and what has been written to it.
pub(super) struct Applier {
    sides: Sides,
    /// For idempotent commands.
    pub(super) control: RetryingConnection,
    writer: Writer,
    lock: TargetLock,
    /// The target's `INFO` at the last check.
    baseline: Info,
    string_bytes_max: usize,
    /// The names of the copied libraries.
    libraries: BTreeSet<Vec<u8>>,
    pub(super) has_written: bool,
    pub(super) has_field_expiry: bool,
    pub(super) write_count: u64,
}

impl Applier {
    /// Refuses a target with keys, which a full resync would delete.
    pub(super) fn open(sides: &Sides) -> Result<Self, ImportError> {
        let string_bytes_max = sides.open_target()?.string_bytes_max;
        let mut control = sides.connect_target();
        let mut applier = Self {
            sides: sides.clone(),
            baseline: Info::fetch(&mut control)?,
            control,
            writer: Writer::default(),
            lock: sides.lock_target()?,
            string_bytes_max,
            libraries: BTreeSet::new(),
            has_written: false,
            has_field_expiry: false,
            write_count: 0,
        };
        if !applier.baseline.is_piccolo() {
            let why = "is not Piccolo: check that the source and --to are not swapped";
            return Err(sides.target.unusable_error(why));
        }
        sides.check_target_is_empty(&mut applier.control, &applier.baseline)?;
        Ok(applier)
    }

    pub(super) fn apply(&mut self, writes: &[Write]) -> Result<(), FollowError> {
        let is_too_long = |it: &&Write| it.words.iter().any(|it| it.len() > self.string_bytes_max);
        if let Some(write) = writes.iter().find(is_too_long) {
            let what = format!("{}: an argument is too long for the target", describe(write));
            return Err(FollowError::Unsupported(what));
        }
        let databases = self.sides.databases().existing_targets(&self.baseline);
        if let Some(Write { database, .. }) =
            writes.iter().find(|write| !databases.contains(&write.database))
        {
            let last = self.baseline.database_count().saturating_sub(1);
            let what = format!("database {database}: the target has only databases 0 to {last}");
            return Err(FollowError::Unsupported(what));
        }
        let sets_field_ttl =
            |it: &Write| matches!(&it.words[0][..], b"HPEXPIREAT" | b"HSETEX" | b"HGETEX");
        self.has_field_expiry |= writes.iter().any(sets_field_ttl);
        self.write_count += writes.len() as u64;
        self.writer.write(&self.sides, writes)
    }

    /// Deletes the keys of one master.
    pub(super) fn flush(
        &mut self,
        databases: Range<u64>,
        slots: &Slots,
    ) -> Result<(), ImportError> {
        let existing = self.sides.databases().existing_targets(&self.baseline);
        for database in databases.filter(|it| existing.contains(it)) {
            self.control.select(database);
            if slots.is_all() {
                bulk::write(&mut self.control, &[encode_command(&[b"FLUSHDB"])])?;
            } else if database_size(&mut self.control)? > 0 {
                bulk::scan(&mut self.control, None, |target, keys| {
                    let own = keys.iter().filter(|key| slots.has_key(key));
                    let requests: Vec<_> = own.map(|key| encode_command(&[b"DEL", key])).collect();
                    bulk::write(target, &requests)
                })?;
            }
        }
        Ok(())
    }

    /// Replaces the copied libraries with those that the masters have now. Replaying the commands
    /// would not do: each master has its own libraries, and the target may have others.
    pub(super) fn copy_libraries(&mut self, masters: &[Address]) -> Result<(), FollowError> {
        let mut sources = Vec::new();
        for master in masters {
            let mut source =
                RetryingConnection::to_known_server(master.clone(), self.sides.timeout);
            sources.push((Info::fetch(&mut source)?, source));
        }
        for name in &self.libraries {
            let reply = self.control.call(&[b"FUNCTION", b"DELETE", name])?;
            if ServerError::of_reply(&reply)
                .is_some_and(|it| it != ServerError::Generic(Cause::NoSuchLibrary))
            {
                return Err(self.control.unexpected_reply_error(&reply).into());
            }
        }
        let mut target = self.sides.open_target()?;
        for (info, source) in &mut sources {
            libraries::copy_from(source, info, &mut target)?;
        }
        self.libraries = std::mem::take(&mut target.summary.imported_libraries);
        let note = target.summary.notes.pop_first();
        note.map_or(Ok(()), |note| Err(FollowError::Unsupported(format!("the source: {note}"))))
    }

    /// Fails if the node of `--to` may have lost keys. Otherwise renews the lock.
    pub(super) fn check(&mut self) -> Result<(), FollowError> {
        let info = Info::fetch(&mut self.control)?;
        if info.run_id() != self.baseline.run_id() {
            return Err(FollowError::Diverged("the target was restarted".into()));
        }
        if info.has_evicted_since(&self.baseline) {
            return Err(FollowError::Evicted);
        }
        self.baseline = info;
        self.lock.renew(&mut self.control)
    }

    /// Waits until the target answers, and forgets its earlier restarts.
    pub(super) fn reset(&mut self) -> Result<(), ImportError> {
        self.writer = Writer::default();
        self.baseline = Info::fetch(&mut self.control)?;
        Ok(())
    }

    pub(super) fn key_count(&mut self) -> Result<usize, ImportError> {
        self.sides.count_target_keys(&mut self.control, &self.baseline)
    }
}
