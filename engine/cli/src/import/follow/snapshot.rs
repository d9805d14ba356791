//! Loads the snapshot of a master. Unlike the import of a file, it keeps expired keys and fields
//! and may skip nothing, since the writes that follow depend on them.

use std::fs::File;
use std::io::{BufReader, Seek};

use piccolo_rdb::{Content, Element, Entry, RdbError, Reader, Record};
use piccolo_schema::collection::Kind;

use super::now;
use crate::import::error::FollowError;
use crate::import::keys::expiry::defer;
use crate::import::keys::summary::SkipReason;
use crate::import::keys::{CollectionSink, KeySink as _, StreamSink};
use crate::import::sides::Databases;
use crate::import::signals::Signals;
use crate::import::source::slots::Slots;
use crate::import::target_cluster::collection::CollectionWriter;
use crate::import::target_cluster::{Target, module};
use crate::transfer::error::{ImportError, quote};
use crate::transfer::progress::{Progress, print_line};
use crate::transfer::remote::address::Address;

const BUFFER_BYTES: usize = 256 << 10;

type FileReader<'a> = Reader<BufReader<&'a File>>;

/// A received RDB file.
pub(super) struct Snapshot<'a> {
    pub(super) file: File,
    pub(super) source: &'a Address,
    pub(super) databases: Databases,
    pub(super) signals: &'a Signals,
}

impl Snapshot<'_> {
    /// Finds damage and unsupported keys before the target is changed.
    pub(super) fn check(&self, target: &mut Target, slots: &Slots) -> Result<(), FollowError> {
        let bytes_max = target.string_bytes_max;
        let unsupported =
            |reason: SkipReason| Err(FollowError::Unsupported(format!("a key {reason}")));
        self.read("checking", bytes_max, |entry, reader| {
            entry.expiry.map(defer).transpose()?;
            let key = match (entry.content, reader.take_module()) {
                _ if target.target_database(entry.database).is_none() => {
                    return unsupported(SkipReason::Database(entry.database));
                }
                (_, Some((key, Ok(value)))) => {
                    module::refusal(target, &key, value.collection_type())?
                        .map_or(Ok(()), unsupported)?;
                    key
                }
                (_, Some((_, Err(why)))) => {
                    return unsupported(SkipReason::of_module(why, bytes_max));
                }
                (Content::TooLong, _) => return unsupported(SkipReason::TooLong(bytes_max)),
                (Content::Other(name), _) => return unsupported(SkipReason::Type(name.into())),
                (Content::String(key, _) | Content::Collection(key, _), _) => key,
            };
            if slots.has_key(&key) {
                return Ok(());
            }
            let why = format!("{} has the key {} of another master", self.source, quote(&key));
            Err(FollowError::Diverged(why))
        })
    }

    /// Writes the keys, with deferred expiry times. Sets `has_field_expiry` if a field has one.
    pub(super) fn load(
        &self,
        target: &mut Target,
        has_field_expiry: &mut bool,
    ) -> Result<(), FollowError> {
        let start = now();
        self.read("importing", target.string_bytes_max, |entry, reader| {
            target.select_source_database(entry.database)?;
            let expiry = entry.expiry.map(defer).transpose()?;
            match entry.content {
                Content::String(key, value) => Ok(target.string(&key, &value, expiry)?),
                Content::Collection(key, Kind::Stream) => {
                    let mut writer = target.stream(&key, expiry)?;
                    while let Some(part) = reader.stream_part().map_err(|it| self.error(it))? {
                        writer.add(part)?;
                    }
                    Ok(writer.finish()?)
                }
                Content::Collection(key, kind) => {
                    let writer = CollectionWriter::new(target, &key, kind, expiry).with_restore();
                    self.load_collection(reader, writer, has_field_expiry)
                }
                Content::Other(_) if let Some((key, Ok(value))) = reader.take_module() => {
                    Ok(target.module(&key, &value, expiry)?)
                }
                Content::TooLong | Content::Other(_) => unreachable!("the file has been checked"),
            }
        })?;
        target.flush()?;
        target.summary.duration_seconds = (now() - start).as_secs() as u32 + 1;
        print_line(target.summary.to_string().trim_end());
        match target.summary.missed(true) {
            0 => Ok(()),
            _ => Err(FollowError::Unsupported("a source of which keys were skipped".into())),
        }
    }

    fn load_collection(
        &self,
        reader: &mut FileReader<'_>,
        mut writer: impl CollectionSink,
        has_field_expiry: &mut bool,
    ) -> Result<(), FollowError> {
        while let Some(element) = reader.element().map_err(|error| self.error(error))? {
            match element {
                Element::TooLong => writer.skip_as_too_long(),
                Element::Whole { name, value: None, .. } => writer.add(&[name], None)?,
                Element::Whole { name, value: Some(value), expiry } => {
                    *has_field_expiry |= expiry.is_some();
                    writer.add(&[name, value], expiry.map(defer).transpose()?)?;
                }
            }
        }
        Ok(writer.finish()?)
    }

    /// Passes each key of the selected databases to `visit`.
    fn read(
        &self,
        verb: &'static str,
        string_bytes_max: usize,
        mut visit: impl FnMut(Entry, &mut FileReader<'_>) -> Result<(), FollowError>,
    ) -> Result<(), FollowError> {
        let metadata = (&self.file).rewind().and_then(|()| self.file.metadata());
        let mut progress =
            Progress::start(verb, metadata.map_err(FollowError::TemporaryFile)?.len());
        let input = BufReader::with_capacity(BUFFER_BYTES, &self.file);
        let mut reader = Reader::new(input, string_bytes_max)
            .map_err(|error| self.error(error))?
            .with_streams()
            .with_modules();
        while !self.signals.is_stopped() {
            let (before, mut key_count) = (reader.position(), 0);
            match reader.record().map_err(|error| self.error(error))? {
                Record::End { .. } => return Ok(()),
                Record::Entry(entry) if self.databases.target_of(entry.database).is_some() => {
                    visit(entry, &mut reader)?;
                    key_count = 1;
                }
                _ => {}
            }
            progress.advance(key_count, reader.position() - before);
        }
        Err(FollowError::Interrupted)
    }

    fn error(&self, error: RdbError) -> ImportError {
        ImportError::File(format!("the snapshot of {}", self.source), error)
    }
}
