//! Encodes a stream's entries as they arrive, so that they take no more memory than their payload.

use piccolo_rdb::encode::{self, NODE_ENTRIES_MAX};
use piccolo_rdb::stream::{Entry, State};
use piccolo_rdb::{Format, payload};

/// The formats encode nodes differently only if a string is not portable. Such a string goes only
/// to Piccolo, which gets this format.
const NODE_FORMAT: Format = Format::Redis8;

/// The entries of one payload.
#[derive(Default)]
pub(super) struct EncodedEntries {
    full_nodes: Vec<u8>,
    /// Empty only if there is no entry at all.
    last_node: Vec<Entry>,
    first_id: Option<u128>,
    count: usize,
}

impl EncodedEntries {
    pub(super) fn push(&mut self, entry: Entry) {
        if self.last_node.len() == NODE_ENTRIES_MAX {
            write_node(&self.last_node, &mut self.full_nodes);
            self.last_node.clear();
        }
        self.first_id.get_or_insert(entry.id);
        self.count += 1;
        self.last_node.push(entry);
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn last_id(&self) -> Option<u128> {
        self.last_node.last().map(|entry| entry.id)
    }

    /// A lower bound for the size of the payload.
    pub(super) fn encoded_bytes(&self) -> usize {
        self.full_nodes.len()
    }

    pub(super) fn payload(&self, format: Format, state: &State) -> Vec<u8> {
        payload::build(|to| {
            encode::write_length(self.count.div_ceil(NODE_ENTRIES_MAX) as u64, to);
            to.extend_from_slice(&self.full_nodes);
            if !self.last_node.is_empty() {
                write_node(&self.last_node, to);
            }
            encode::stream_end(format, self.count, self.first_id.unwrap_or(0), state, to)
        })
    }
}

fn write_node(entries: &[Entry], to: &mut Vec<u8>) {
    let entries = entries.iter().map(|entry| {
        (entry.id, entry.fields.iter().map(|field| field.each_ref().map(Vec::as_slice)))
    });
    encode::stream_node(NODE_FORMAT, &entries.collect::<Vec<_>>(), to);
}
