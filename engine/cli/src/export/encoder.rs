//! Writes keys in the format of the target, and reports those that it cannot hold.

use std::io::{self, Write};
use std::path::Path;

use piccolo_rdb::encode::{self, ExpiringHash};
use piccolo_rdb::module::{VALUE_TYPE, write_document, write_filter};
use piccolo_rdb::stream::{Idempotence, State};
use piccolo_rdb::{Format, Writer};
use piccolo_schema::time::UnixMillis;
use piccolo_store::collection::{CollectionType, Element, Kind};

use super::library_obstacles;
use super::module::{is_too_deep_for_redis, read_document, read_filter};
use super::report::{Droppable, Obstacle, Report};
use super::stream::StreamEncoder;
use crate::backup::replay::collection::Collection;
use crate::backup::replay::spool::Spool;
use crate::backup::replay::{Key, Value};

/// The server that will load the file, and what may be left out for it.
pub(super) struct Target {
    pub(super) format: Format,
    /// Whether every later release of that server must load the file too.
    pub(super) is_portable: bool,
    /// The server that the data has come from, which the file records.
    pub(super) origin: Option<Format>,
    pub(super) databases: u32,
    pub(super) drop: Vec<Droppable>,
}

/// The file is useless once the report has a refusal, but the other keys are still checked.
pub(super) struct Encoder<'a, W> {
    target: &'a Target,
    directory: &'a Path,
    /// What has expired by this time is left out.
    now: UnixMillis,
    out: Writer<W>,
    report: Report,
}

impl<'a, W: Write> Encoder<'a, W> {
    pub(super) fn new(
        target: &'a Target,
        directory: &'a Path,
        now: UnixMillis,
        mut libraries: &[Vec<u8>],
        sink: W,
    ) -> io::Result<Self> {
        let mut report = Report::default();
        if target.drop.contains(&Droppable::Functions) && !libraries.is_empty() {
            report.dropped.insert(Droppable::Functions, std::mem::take(&mut libraries).len());
        }
        report.library_count = libraries.len();
        for code in libraries {
            for (obstacle, line) in library_obstacles(code, target.format.is_valkey()) {
                report.refuse_library(code, line, obstacle);
            }
        }
        let out = Writer::with_origin(sink, target.format, target.origin, now.0 / 1000, libraries)?;
        Ok(Self { target, directory, now, out, report })
    }

    pub(super) fn add(&mut self, key: Key<'_>, value: Value<'_>) -> io::Result<()> {
        match value {
            _ if key.expires.is_some_and(|at| at <= self.now) => {
                self.report.expired_count += 1;
                Ok(())
            }
            Value::String { bytes, meta } => self.add_string(key, &bytes, !meta.is_empty()),
            Value::Collection(mut it) => match it.kind {
                CollectionType::Stream => self.add_stream(key, &mut it),
                CollectionType::Json => self.add_document(key, &mut it),
                CollectionType::Bloom => self.add_filter(key, &mut it),
                _ => self.add_collection(key, &mut it),
            },
        }
    }

    pub(super) fn has_refused(&self) -> bool {
        !self.report.refused.is_empty()
    }

    pub(super) fn finish(self) -> io::Result<Report> {
        self.out.finish().map(|()| self.report)
    }

    fn add_string(&mut self, key: Key<'_>, bytes: &[u8], has_metadata: bool) -> io::Result<()> {
        if has_metadata && !self.drops(Droppable::ContentTypes) {
            self.report.refuse(key, Obstacle::ContentType);
        }
        let mut length = Vec::new();
        encode::write_length(bytes.len() as u64, &mut length);
        self.start_key(key, self.target.format.type_code(None))?;
        self.out.write_all(&length)?;
        self.out.write_all(bytes)
    }

    fn add_document(&mut self, key: Key<'_>, document: &mut Collection<'_>) -> io::Result<()> {
        let elements = read_document(document)?;
        if elements.is_empty() {
            return Ok(());
        }
        if !piccolo_json::is_complete(&elements) {
            self.report.refuse(key, Obstacle::IncompleteJson);
            return Ok(());
        }
        let root = piccolo_json::Value::root(&elements);
        if self.drops(Droppable::JsonType) {
            return self.add_string(key, &root.text(), false);
        }
        if !self.target.format.is_valkey() && is_too_deep_for_redis(root) {
            self.report.refuse(key, Obstacle::DeepJson);
        }
        self.report.has_documents = true;
        self.start_key(key, VALUE_TYPE.code)?;
        write_document(&root.text(), &mut self.out)
    }

    fn add_filter(&mut self, key: Key<'_>, filter: &mut Collection<'_>) -> io::Result<()> {
        if self.drops(Droppable::BloomFilters) {
            return Ok(());
        }
        if self.target.format.is_valkey() {
            self.report.refuse(key, Obstacle::BloomFilter);
            return Ok(());
        }
        let mut bitmap = Spool::new(self.directory);
        let Some(header) = read_filter(filter, &mut bitmap)? else { return Ok(()) };
        self.report.has_filters = true;
        self.start_key(key, VALUE_TYPE.code)?;
        write_filter(&header, &mut self.out, |range, out| bitmap.copy_to(range, out))
    }

    /// Takes two passes, because the type and the count precede the elements.
    fn add_collection(&mut self, key: Key<'_>, collection: &mut Collection<'_>) -> io::Result<()> {
        let kind = collection.kind.kind().ok_or(io::ErrorKind::Unsupported)?;
        let (mut count, mut first, mut last) = (0, u64::MAX, None);
        collection.visit(self.now, |_, at| {
            (count, first, last) =
                (count + 1, at.map_or(first, |at| first.min(at.0)), last.max(at));
            Ok(())
        })?;
        if count == 0 {
            let mut has_expired_fields = false;
            collection.visit(UnixMillis(0), |_, _| {
                has_expired_fields = true;
                Ok(())
            })?;
            self.report.expired_count += usize::from(has_expired_fields);
            return Ok(());
        }
        let expiring = last.and_then(|last| self.expiring_hash(key, first, last.0));
        let mut buffer = Vec::new();
        let code = if let Some(hash) = expiring {
            hash.start(count, &mut buffer).code
        } else {
            encode::write_length(count as u64, &mut buffer);
            self.target.format.type_code(Some(kind))
        };
        self.start_key(key, code)?;
        collection.visit(self.now, |it, at| {
            match expiring {
                Some(hash) => hash.field([it.name, it.value], at.map(|at| at.0), &mut buffer),
                None => write_element(kind, it, &mut buffer),
            }
            self.out.write_all(buffer.drain(..).as_slice())
        })
    }

    /// `None` if the hash's expiry times, from `first` to `last`, are dropped or refused.
    fn expiring_hash(&mut self, key: Key<'_>, first: u64, last: u64) -> Option<ExpiringHash> {
        if self.drops(Droppable::FieldTtls) {
            return None;
        }
        let hash = ExpiringHash::new(self.target.format, first..=last);
        match (hash, self.target.format.has_field_ttls()) {
            (None, false) => self.report.refuse(key, Obstacle::FieldTtl),
            (None, true) => self.report.refuse(key, Obstacle::DistantFieldTtl),
            _ => {}
        }
        hash
    }

    fn add_stream(&mut self, key: Key<'_>, collection: &mut Collection<'_>) -> io::Result<()> {
        let mut stream = StreamEncoder::new(self.target.format, self.directory);
        collection.visit(self.now, |element, _| stream.add(element))?;
        // Ids that are dropped count as expired, so that they need no names.
        let drops_ids = self.target.drop.contains(&Droppable::IdempotentIds);
        let Ok(mut state) = stream.state(if drops_ids { UnixMillis(u64::MAX) } else { self.now })
        else {
            self.report.refuse(key, Obstacle::UnnamedIdempotentIds);
            return Ok(());
        };
        self.check_stream(key, &mut state);
        if !stream.is_portable && self.target.format.has_old_listpacks() {
            self.report.needs_old_server = true;
            if self.target.is_portable {
                self.report.refuse(key, Obstacle::UnportableString);
            }
        }
        self.start_key(key, self.target.format.type_code(Some(Kind::Stream)))?;
        stream.write(&state, &mut self.out)
    }

    fn check_stream(&mut self, key: Key<'_>, state: &mut State) {
        let format = self.target.format;
        if state.has_idempotence() && self.drops(Droppable::IdempotentIds) {
            (state.idempotence, state.producers) = (Idempotence::default(), Vec::new());
        }
        if !format.has_idempotence() && state.has_idempotence() {
            self.report.refuse(key, Obstacle::Idempotence);
        }
        if format != Format::Redis8 && state.has_released_entries() {
            self.report.refuse(key, Obstacle::Released);
        }
        self.report.resets_active_times |= format == Format::Redis7 && state.has_active_times();
    }

    fn start_key(&mut self, key: Key<'_>, code: u8) -> io::Result<()> {
        if u32::from(key.database) >= self.target.databases {
            self.report.refuse(key, Obstacle::Database);
        }
        self.report.key_count += 1;
        self.report.keys_with_ttl += usize::from(key.expires.is_some());
        self.out.start_key(key.database, key.name, key.expires.map(|at| at.0), code)
    }

    /// Whether `--drop` names this. If so, counts one more key that loses it.
    fn drops(&mut self, what: Droppable) -> bool {
        let is_named = self.target.drop.contains(&what);
        if is_named {
            *self.report.dropped.entry(what).or_default() += 1;
        }
        is_named
    }
}

fn write_element(kind: Kind, element: Element<'_>, to: &mut Vec<u8>) {
    encode::string(element.name, to);
    match kind {
        Kind::Hash => _ = encode::string(element.value, to),
        Kind::SortedSet => to.extend(element.score().to_le_bytes()),
        Kind::List | Kind::Set | Kind::Stream => {}
    }
}

#[cfg(test)]
mod tests {
    use piccolo_store::collection::Operation;

    use super::*;

    #[test]
    fn a_document_that_lacks_its_last_elements_is_refused() {
        let target = Target {
            format: Format::Redis7,
            is_portable: true,
            origin: None,
            databases: 16,
            drop: Vec::new(),
        };
        let (directory, mut operations) = (std::env::temp_dir(), Vec::new());
        let elements = piccolo_json::Text::string(&"x".repeat(5000)).to_list();
        (0..3).for_each(|at| Operation::Insert(at, &elements[at]).write(&mut operations));
        let mut document = Collection::new(CollectionType::Json, &directory);
        document.apply(&operations).unwrap();

        let mut encoder =
            Encoder::new(&target, &directory, UnixMillis(0), &[], io::sink()).unwrap();
        let key = Key { database: 0, name: b"k", expires: None };
        encoder.add_document(key, &mut document).unwrap();
        assert!(encoder.report.refusal(target.format).unwrap().contains("incomplete"));
    }
}
