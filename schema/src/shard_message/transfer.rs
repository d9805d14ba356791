//! Reads and writes of parts of values, for a command whose keys are in several slots.

use crate::peer_capnp::transfer as wire;

/// The body of a transaction's `Run` step, or the reply to it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Transfer {
    /// Reads parts of values.
    Read(Vec<ValueRead>),
    /// The reply to `Read`: one part for each read.
    Parts(Vec<ValuePart>),
    /// Changes a value, without keyspace events. The reply is the length of the change's records,
    /// or `+OK` from release 0.5.0.
    Write {
        /// The key of the value.
        key: Vec<u8>,
        /// Records without keys.
        records: Vec<u8>,
        /// Whether a full node refuses it.
        needs_memory: bool,
    },
}

/// A request for a part of a value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ValueRead {
    /// The key of the value.
    pub key: Vec<u8>,
    /// Which part.
    pub selection: Selection,
    /// The size of the part. A page may exceed it by one element.
    pub bytes_max: usize,
    /// Whether it counts as a hit or miss, and as a use for eviction.
    pub is_lookup: bool,
}

/// A part of a value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Selection {
    /// All of it, or nothing if that is too large.
    Whole,
    /// The elements with these packed names, or nothing if their values are too large.
    Named(Vec<u8>),
    /// The page at this cursor, which in a string is an offset. The first cursor is 0.
    Page(u64),
    /// The page at this cursor, of the members that this ZRANGESTORE (in RESP) selects.
    PageOfRange(u64, Vec<u8>),
}

/// What a [`ValueRead`] has found.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ValuePart {
    /// The part as one record without a key; empty if the key is absent.
    pub record: Vec<u8>,
    /// The number of elements of the whole collection, or of bytes of the whole string.
    pub len: usize,
    /// The size of the whole value, or of the values of the named elements.
    pub bytes: usize,
    /// The cursor of the next page, or 0 if the selection was too large. `None` if nothing is left.
    pub next: Option<u64>,
}

impl ValueRead {
    /// The request with these fields, which counts as no lookup.
    pub fn new(key: &[u8], selection: Selection, bytes_max: usize) -> Self {
        Self { key: key.to_vec(), selection, bytes_max, is_lookup: false }
    }

    /// Sets [`Self::is_lookup`].
    #[must_use]
    pub fn with_lookup(self, is_lookup: bool) -> Self {
        Self { is_lookup, ..self }
    }

    fn write(&self, mut to: wire::read::Builder<'_>) {
        to.set_key(&self.key);
        to.set_bytes_max(self.bytes_max as u64);
        to.set_is_lookup(self.is_lookup);
        match &self.selection {
            Selection::Whole => to.set_whole(()),
            Selection::Named(names) => to.set_named(names),
            Selection::Page(cursor) => {
                to.set_cursor(*cursor);
                to.set_page(());
            }
            Selection::PageOfRange(cursor, command) => {
                to.set_cursor(*cursor);
                to.set_page_of_range(command);
            }
        }
    }

    fn read(from: wire::read::Reader<'_>) -> Option<Self> {
        let cursor = from.get_cursor();
        let selection = match from.which().ok()? {
            wire::read::Whole(()) => Selection::Whole,
            wire::read::Named(names) => Selection::Named(names.ok()?.to_vec()),
            wire::read::Page(()) => Selection::Page(cursor),
            wire::read::PageOfRange(it) => Selection::PageOfRange(cursor, it.ok()?.to_vec()),
        };
        let read = Self::new(from.get_key().ok()?, selection, from.get_bytes_max() as usize);
        Some(read.with_lookup(from.get_is_lookup()))
    }
}

impl ValuePart {
    fn write(&self, mut to: wire::part::Builder<'_>) {
        to.set_record(&self.record);
        to.set_len(self.len as u64);
        to.set_bytes(self.bytes as u64);
        to.set_continues(self.next.is_some());
        to.set_next(self.next.unwrap_or(0));
    }

    fn read(from: wire::part::Reader<'_>) -> Option<Self> {
        Some(Self {
            record: from.get_record().ok()?.to_vec(),
            len: from.get_len() as usize,
            bytes: from.get_bytes() as usize,
            next: from.get_continues().then(|| from.get_next()),
        })
    }
}

impl Transfer {
    pub(super) fn write(&self, to: wire::Builder<'_>) {
        match self {
            Self::Read(reads) => {
                let mut list = to.init_reads(reads.len() as u32);
                (0..).zip(reads).for_each(|(at, read)| read.write(list.reborrow().get(at)));
            }
            Self::Parts(parts) => {
                let mut list = to.init_parts(parts.len() as u32);
                (0..).zip(parts).for_each(|(at, part)| part.write(list.reborrow().get(at)));
            }
            Self::Write { key, records, needs_memory } => {
                let mut to = to.init_write();
                to.set_key(key);
                to.set_records(records);
                to.set_needs_memory(*needs_memory);
            }
        }
    }

    pub(super) fn read(from: wire::Reader<'_>) -> Option<Self> {
        match from.which().ok()? {
            wire::Reads(it) => {
                it.ok()?.iter().map(ValueRead::read).collect::<Option<_>>().map(Self::Read)
            }
            wire::Parts(it) => {
                it.ok()?.iter().map(ValuePart::read).collect::<Option<_>>().map(Self::Parts)
            }
            wire::Write(it) => Some(Self::Write {
                key: it.get_key().ok()?.to_vec(),
                records: it.get_records().ok()?.to_vec(),
                needs_memory: it.get_needs_memory(),
            }),
        }
    }

    /// The keys in an encoded request, without copying anything. `None` if it is no transfer.
    pub fn keys_in(body: &[u8]) -> Option<Vec<&[u8]>> {
        let in_body = |key: &[u8]| super::borrow_from(body, key);
        let message = super::open(body)?;
        let root = message.get_root::<super::wire::Reader<'_>>().ok()?;
        let super::wire::Transfer(transfer) = root.which().ok()? else { return None };
        match transfer.ok()?.which().ok()? {
            wire::Reads(it) => it.ok()?.iter().map(|it| in_body(it.get_key().ok()?)).collect(),
            wire::Write(it) => Some(vec![in_body(it.get_key().ok()?)?]),
            wire::Parts(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard_message::ShardMessage;

    #[test]
    fn each_transfer_decodes_to_what_was_encoded_and_names_its_keys() {
        let reads = [
            ValueRead::new(b"", Selection::Whole, 1).with_lookup(true),
            ValueRead::new(b"a", Selection::Named(vec![2]), 3),
            ValueRead::new(b"b", Selection::Page(u64::MAX), 4),
            ValueRead::new(b"c", Selection::PageOfRange(5, vec![6]), usize::MAX),
        ];
        let part = ValuePart { record: vec![1], len: 2, bytes: 3, next: Some(0) };
        let write = Transfer::Write { key: b"k".into(), records: vec![7; 999], needs_memory: true };
        for (transfer, keys) in [
            (Transfer::Read(reads.into()), Some(",a,b,c")),
            (Transfer::Parts(vec![part, ValuePart::default()]), None),
            (write, Some("k")),
        ] {
            let message = ShardMessage::Transfer(transfer);
            let bytes = message.encode();
            assert_eq!(ShardMessage::decode(&bytes), Some(message));
            assert_eq!(Transfer::keys_in(&bytes).map(|it| it.join(&b',')), keys.map(Vec::from));
        }
    }
}
