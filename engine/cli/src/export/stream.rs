//! Encodes a stream from its stored elements. Entries and pending entries go to spools, since a
//! file has their counts first, and has them in another order than the store.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;

use piccolo_command::{StreamElement, stream_state};
use piccolo_rdb::Format;
use piccolo_rdb::encode::{self, NODE_ENTRIES_MAX};
use piccolo_rdb::payload::PayloadError;
use piccolo_rdb::stream::State;
use piccolo_schema::ids::ClusterId;
use piccolo_schema::time::UnixMillis;
use piccolo_store::KeyHasher;
use piccolo_store::collection::{Editor, Element, Kind, OwnedCollection, PackedElements};

use crate::backup::replay::spool::Spool;

/// The default of Redis' `stream-node-max-bytes`.
const NODE_BYTES_TARGET: usize = 4096;
/// The store does not hash the names in a stream.
const ANY_HASHER: KeyHasher = KeyHasher::new(ClusterId(0));

/// A group, and one of its consumers or `None` for the group's own pending list.
type Owner = (Vec<u8>, Option<Vec<u8>>);

pub(super) struct StreamEncoder<'a> {
    format: Format,
    /// Whether later servers read all entries so far in the encoding of Redis 7.0.
    pub(super) is_portable: bool,
    /// The ids and packed fields of the entries that are in no node yet.
    open_node: Vec<(u128, Vec<u8>)>,
    nodes: Spool<'a>,
    node_count: u64,
    entry_count: usize,
    first_id: Option<u128>,
    pending: Spool<'a>,
    /// The length of each list, and its bytes in `pending`.
    pending_lists: BTreeMap<Owner, (u64, Range<u64>)>,
    other_elements: OwnedCollection,
}

impl<'a> StreamEncoder<'a> {
    pub(super) fn new(format: Format, directory: &'a Path) -> Self {
        Self {
            format,
            is_portable: true,
            open_node: Vec::new(),
            nodes: Spool::new(directory),
            node_count: 0,
            entry_count: 0,
            first_id: None,
            pending: Spool::new(directory),
            pending_lists: BTreeMap::new(),
            other_elements: OwnedCollection::new(Kind::Stream),
        }
    }

    /// Elements must come in the order of their names.
    pub(super) fn add(&mut self, element: Element<'_>) -> io::Result<()> {
        match StreamElement::of(element) {
            StreamElement::Entry(id) => return self.add_entry(id, element.value),
            StreamElement::Owned { group, consumer, id } => {
                return self.add_pending((group.into(), Some(consumer.into())), &id.to_be_bytes());
            }
            StreamElement::Pending { group, entry, is_released } => {
                let mut encoded = Vec::new();
                entry.write(&mut encoded);
                self.add_pending((group.into(), None), &encoded)?;
                if !is_released {
                    return Ok(());
                }
            }
            StreamElement::Other => {}
        }
        Editor::new(&mut self.other_elements, &ANY_HASHER, None).set(element.name, element.value);
        Ok(())
    }

    /// The stream's state at `now`, without the pending entries that have a consumer.
    pub(super) fn state(&self, now: UnixMillis) -> Result<State, PayloadError> {
        stream_state(self.other_elements.read(), now)
    }

    pub(super) fn write(mut self, state: &State, out: &mut impl Write) -> io::Result<()> {
        self.close_node()?;
        let mut buffer = Vec::new();
        let mut copy = |spool: &Spool<'_>, (count, range), buffer: &mut Vec<u8>| {
            encode::write_length(count, buffer);
            out.write_all(buffer.drain(..).as_slice())?;
            spool.copy_to(range, out)
        };
        copy(&self.nodes, (self.node_count, 0..self.nodes.len()), &mut buffer)?;
        let first_id = self.first_id.unwrap_or(0);
        state.write(
            self.format,
            self.entry_count,
            first_id,
            &mut buffer,
            |group, consumer, to| {
                let owner = (group.name.clone(), consumer.map(|it| it.name.clone()));
                copy(&self.pending, self.pending_lists.remove(&owner).unwrap_or_default(), to)
            },
        )?;
        out.write_all(&buffer)
    }

    fn add_entry(&mut self, id: u128, fields: &[u8]) -> io::Result<()> {
        self.first_id.get_or_insert(id);
        self.entry_count += 1;
        let mut strings = PackedElements(fields).flat_map(|it| [it.name, it.value]);
        self.is_portable &= strings.all(encode::is_portable_in_stream);
        self.open_node.push((id, fields.to_vec()));
        let bytes: usize = self.open_node.iter().map(|(_, fields)| fields.len()).sum();
        let is_full = self.open_node.len() == NODE_ENTRIES_MAX || bytes >= NODE_BYTES_TARGET;
        if is_full { self.close_node() } else { Ok(()) }
    }

    fn close_node(&mut self) -> io::Result<()> {
        let (entries, mut node) = (std::mem::take(&mut self.open_node), Vec::new());
        if !entries.is_empty() {
            let fields = |packed| PackedElements(packed).map(|it| [it.name, it.value]);
            let entries: Vec<_> = entries.iter().map(|(id, it)| (*id, fields(it))).collect();
            encode::stream_node(self.format, &entries, &mut node);
            self.node_count += 1;
        }
        self.nodes.append(&node)
    }

    fn add_pending(&mut self, owner: Owner, encoded: &[u8]) -> io::Result<()> {
        let at = self.pending.len();
        let (count, range) = self.pending_lists.entry(owner).or_insert((0, at..at));
        *count += 1;
        range.end += encoded.len() as u64;
        self.pending.append(encoded)
    }
}
