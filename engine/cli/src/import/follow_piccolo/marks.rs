//! Marks: the names of the keys and elements that the source has changed, without their values.

use std::io::{self, BufRead, Write};

use piccolo_schema::collection::CollectionType;
use piccolo_store::collection::{Operation, PackedElements, RangeRemoval};
use piccolo_store::records::{self, Alter, Record};
use piccolo_wal::cluster_backup::piece::{Piece, PieceKind};

use crate::backup::take::PieceSink;

const WHOLE_TAG: u8 = 0;
const ELEMENT_TAG: u8 = 1;
const RANGE_TAG: u8 = 2;

/// A database of the source, and a key in it.
pub(super) type Key = (u64, Vec<u8>);

/// What has changed in a key.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Part {
    Whole,
    /// The field or member with this name.
    Element(Vec<u8>),
    /// A sorted set's members between two [positions](RangeRemoval::position_of) were removed.
    Range([Vec<u8>; 2]),
}

impl Part {
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Whole => 0,
            Self::Element(name) => name.len(),
            Self::Range([first, last]) => first.len() + last.len(),
        }
    }
}

/// Encodes the marks of a backup's pieces.
pub(super) struct MarkWriter<W> {
    pub(super) out: W,
    pub(super) count: u64,
    /// One bit for each database that was flushed. A flush names no keys.
    pub(super) flushed_databases: u64,
    /// Whether a slot was scanned again. A scan does not name the keys that have been deleted.
    pub(super) has_rescan: bool,
}

impl<W: Write> MarkWriter<W> {
    pub(super) fn new(out: W) -> Self {
        Self { out, count: 0, flushed_databases: 0, has_rescan: false }
    }

    fn add(&mut self, tag: u8, database: u8, strings: &[&[u8]]) -> io::Result<()> {
        self.count += 1;
        self.out.write_all(&[tag, database])?;
        strings.iter().try_for_each(|bytes| {
            self.out.write_all(&(bytes.len() as u32).to_le_bytes())?;
            self.out.write_all(bytes)
        })
    }

    /// Marks single elements while the operations only set and remove them.
    fn add_edit(&mut self, database: u8, edit: &Alter<'_>) -> io::Result<()> {
        use CollectionType::{Hash, Set, SortedSet};
        let (key, kind, mut rest) = (edit.key, edit.kind.layout(), PackedElements(edit.operations));
        if !matches!(edit.kind, Hash | Set | SortedSet)
            || edit.expires.is_some()
            || rest.0.is_empty()
        {
            return self.add(WHOLE_TAG, database, &[key]);
        }
        while !rest.0.is_empty() {
            if let Some(range) = RangeRemoval::read(kind, &mut rest) {
                self.add(RANGE_TAG, database, &[key, range.first, range.last])?;
                continue;
            }
            match Operation::read(kind, &mut rest) {
                Some(Operation::Set(it)) => self.add(ELEMENT_TAG, database, &[key, it.name])?,
                Some(Operation::Remove(name)) => self.add(ELEMENT_TAG, database, &[key, name])?,
                _ => return self.add(WHOLE_TAG, database, &[key]),
            }
        }
        Ok(())
    }
}

impl<W: Write> PieceSink for MarkWriter<W> {
    fn add_piece(&mut self, _: u64, piece: &Piece<'_>) -> io::Result<()> {
        if piece.kind == PieceKind::Start {
            self.has_rescan = true;
            return Ok(());
        }
        let mut rest = piece.records;
        while let Some((database, record)) =
            records::take_next(&mut rest).or(Err(io::ErrorKind::InvalidData))?
        {
            let database = database.number();
            match (record, record.key()) {
                (_, None) => self.flushed_databases |= 1 << database,
                (Record::Alter(edit), _) if piece.kind == PieceKind::Change => {
                    self.add_edit(database, &edit)?;
                }
                (_, Some(key)) => self.add(WHOLE_TAG, database, &[key])?,
            }
            if let Record::Rename(rename) = record {
                self.add(WHOLE_TAG, rename.database.number(), &[rename.target])?;
            }
        }
        Ok(())
    }
}

/// Decodes the next mark.
pub(super) fn read(from: &mut impl BufRead) -> io::Result<(Key, Part)> {
    let mut head = [0; 2];
    from.read_exact(&mut head)?;
    let mut read_string = || {
        let mut length = [0; 4];
        from.read_exact(&mut length)?;
        let mut bytes = vec![0; u32::from_le_bytes(length) as usize];
        from.read_exact(&mut bytes).map(|()| bytes)
    };
    let key = read_string()?;
    let part = match head[0] {
        WHOLE_TAG => Part::Whole,
        ELEMENT_TAG => Part::Element(read_string()?),
        RANGE_TAG => Part::Range([read_string()?, read_string()?]),
        _ => return Err(io::ErrorKind::InvalidData.into()),
    };
    Ok(((head[1].into(), key), part))
}

#[cfg(test)]
mod tests {
    use piccolo_schema::database::Database;
    use piccolo_schema::ids::{Slot, Version};
    use piccolo_schema::time::UnixMillis;
    use piccolo_store::collection::{Element, Kind};
    use piccolo_store::records::Rename;

    use super::*;

    fn marks(kind: PieceKind, record: Record<'_>) -> Vec<(Key, Part)> {
        let (mut records, mut writer) = (Vec::new(), MarkWriter::new(Vec::new()));
        record.write(&mut records);
        writer.add_piece(0, &Piece { kind, slot: Slot::default(), records: &records }).unwrap();
        let mut bytes = &writer.out[..];
        (0..writer.count).map(|_| read(&mut bytes).unwrap()).collect()
    }

    fn parts(piece: PieceKind, kind: Kind, operations: &[u8], ttl: Option<u64>) -> Vec<Part> {
        let (kind, expires) = (kind.into(), ttl.map(UnixMillis));
        let edit = Alter { key: b"k", kind, operations, expires, version: Version::ZERO };
        marks(piece, Record::Alter(edit)).into_iter().map(|(_, part)| part).collect()
    }

    #[test]
    fn a_rename_marks_both_names() {
        let (database, version) = (Database::new(3).unwrap(), Version::ZERO);
        let rename = Rename { key: b"old", database, target: b"new", expires: None, version };
        let expected = [((0, b"old".to_vec()), Part::Whole), ((3, b"new".to_vec()), Part::Whole)];
        assert_eq!(marks(PieceKind::Change, Record::Rename(rename)), expected);
    }

    #[test]
    fn only_plain_changes_of_a_collection_without_a_ttl_mark_elements() {
        let mut operations = Vec::new();
        Operation::Remove(b"f").write(&mut operations);
        let element = || Part::Element(b"f".into());
        assert_eq!(parts(PieceKind::Change, Kind::Hash, &operations, None), [element()]);
        assert_eq!(parts(PieceKind::Change, Kind::Hash, &operations, Some(9)), [Part::Whole]);
        assert_eq!(parts(PieceKind::Change, Kind::Stream, &operations, None), [Part::Whole]);
        assert_eq!(parts(PieceKind::Chunk, Kind::Hash, &operations, None), [Part::Whole]);
        assert_eq!(parts(PieceKind::Change, Kind::Hash, &[], None), [Part::Whole]);
        Operation::SetExpiry(b"g", None).write(&mut operations);
        assert_eq!(
            parts(PieceKind::Change, Kind::Hash, &operations, None),
            [element(), Part::Whole]
        );
    }

    #[test]
    fn a_removed_range_of_a_sorted_set_is_marked_by_its_ends() {
        for scores in [[f64::NEG_INFINITY, -2.5], [-1e-300, 0.0], [7.0, f64::INFINITY]] {
            let [first, last] = scores.map(|it| {
                RangeRemoval::position_of(Element { name: b"m", value: &it.to_be_bytes() })
            });
            let mut operations = Vec::new();
            RangeRemoval::new(&first, &last).write(&mut operations);
            let found = parts(PieceKind::Change, Kind::SortedSet, &operations, None);
            let ends = [&first, &last].map(|it| RangeRemoval::score_and_name(it));
            assert_eq!(ends, scores.map(|it| Some((it, &b"m"[..]))));
            assert_eq!(found, [Part::Range([first, last])]);
        }
    }
}
