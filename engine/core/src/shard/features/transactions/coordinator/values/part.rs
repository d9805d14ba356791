//! A value, or a part of it, as a coordinator has read it.

use piccolo_schema::ids::Version;
use piccolo_schema::shard_message::ValuePart;
use piccolo_schema::time::UnixMillis;
use piccolo_store::Entry;
use piccolo_store::collection::{CollectionType, Element, Kind, Operation, PackedElements};
use piccolo_store::records::{self, Alter, Record};

/// A key, and what has been read of its value.
#[derive(Clone, Debug)]
pub(crate) struct Value {
    pub(crate) key: Vec<u8>,
    pub(crate) part: ValuePart,
}

impl Value {
    pub(crate) fn exists(&self) -> bool {
        !self.part.record.is_empty()
    }

    /// Whether all that was asked for has been read.
    pub(crate) fn is_complete(&self) -> bool {
        self.part.next.is_none()
    }

    /// The entry with the bytes that were read; `None` unless the key holds a string.
    pub(crate) fn string(&self) -> Option<Entry<'_>> {
        let (Record::Put(entry), _) = records::read(&self.part.record).ok()?? else { return None };
        Some(entry)
    }

    /// The bytes that were read of a string.
    pub(crate) fn bytes(&self) -> &[u8] {
        self.string().map_or(b"", |entry| entry.value)
    }

    /// `None` unless the key holds a collection.
    pub(crate) fn collection(&self) -> Option<Alter<'_>> {
        let (Record::Alter(alter), _) = records::read(&self.part.record).ok()?? else {
            return None;
        };
        Some(alter)
    }

    pub(crate) fn collection_type(&self) -> Option<CollectionType> {
        self.collection().map(|collection| collection.kind)
    }

    pub(crate) fn holds(&self, kind: Kind) -> bool {
        self.collection_type() == Some(kind.into())
    }

    /// The elements that were read of a collection.
    pub(crate) fn elements(&self) -> impl Iterator<Item = Element<'_>> {
        let (kind, operations) = self.collection().map_or((Kind::Set, &[][..]), |collection| {
            (collection.kind.layout(), collection.operations)
        });
        let mut rest = PackedElements(operations);
        std::iter::from_fn(move || match Operation::read(kind, &mut rest)? {
            Operation::Set(element) | Operation::SetExpiring(element, _) => Some(element),
            Operation::Replace(_, name) => Some(Element { name, value: b"" }),
            _ => None,
        })
    }

    /// The dump of a tiny value for which a command across slots reports the same type errors.
    pub(crate) fn placeholder(&self) -> Vec<u8> {
        let (mut operations, element) = (Vec::new(), Element { name: b"0", value: b"" });
        let (kind, operation) = match self.collection_type().map(CollectionType::kind) {
            None if self.exists() => {
                return encode(&Record::Put(Entry::new(b"", b"", Version::ZERO)));
            }
            None => return Vec::new(),
            Some(Some(Kind::List)) => (Kind::List, Operation::Insert(0, element.name)),
            Some(None | Some(Kind::Stream)) => (Kind::Hash, Operation::Set(element)),
            Some(Some(kind)) => (kind, Operation::Set(element)),
        };
        operation.write(&mut operations);
        encode_operations(kind.into(), &operations, None)
    }
}

/// The record that applies `operations` to a collection, and sets its expiry.
pub(super) fn encode_operations(
    kind: CollectionType,
    operations: &[u8],
    expires: Option<UnixMillis>,
) -> Vec<u8> {
    encode(&Record::Alter(Alter { key: b"", kind, operations, expires, version: Version::ZERO }))
}

pub(super) fn encode(record: &Record<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    record.write(&mut bytes);
    bytes
}
