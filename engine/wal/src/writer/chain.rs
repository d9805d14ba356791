//! The chain of WAL segments: creating, appending to and deleting them. Every step is crash-safe:
//! it leaves readable files whenever the power fails.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

use piccolo_gossip::Roster;
use piccolo_schema::ids::NodeId;
use piccolo_schema::locator::Locator;

use crate::directory::{Directory, is_out_of_space};
use crate::message::Block;
use crate::node_file::{FILE_NAMES, NodeFile, StoredVotes};
use crate::reader::Reader;
use crate::segment::{
    BlockHeader, SEGMENT_HEADER_BYTES, SegmentHeader, parse_segment_number, segment_name,
};

/// The temporary name of a new segment until its header is durable.
const TEMP_SEGMENT_NAME: &str = "next.tmp";

/// Only a copy-on-write file system needs free space to overwrite the `node` file.
const START_NOT_RECORDED_MESSAGE: &str =
    "the node must record its start before it votes; free 1 MiB on this disk, and start it again";

/// The segments of a WAL that is being written.
#[derive(Debug)]
pub(crate) struct SegmentChain<D> {
    pub(super) directory: D,
    node_file: NodeFile,
    /// The node id of this process, which goes into the header of each new segment.
    instance: NodeId,
    /// The size of each closed, non-empty segment, by number.
    closed_segment_sizes: BTreeMap<u64, u64>,
    open_segment: Option<OpenSegment>,
    /// The number of the last durable block.
    last_durable_block: u64,
}

/// The segment that blocks are appended to.
#[derive(Debug)]
struct OpenSegment {
    number: u64,
    name: String,
    checksum_seed: u64,
    next_block_number: u64,
    /// The bytes written to the file so far, including its header and blocks not yet fsynced.
    bytes: u64,
    synced_bytes: u64,
    /// The offset up to which the file was last [preallocated](SegmentChain::preallocate).
    preallocated_until: u64,
}

impl<D: Directory> SegmentChain<D> {
    /// Resumes after the last block of `reader`, which must have read the whole WAL. Records
    /// `instance` in the `node` file if the node has a cluster, and fsyncs all segments.
    pub(crate) fn resume(
        mut directory: D,
        mut node_file: NodeFile,
        reader: &Reader,
        instance: NodeId,
    ) -> io::Result<Self> {
        // The id must be durable before this process can vote: see `WalLoader::next_instance_id`.
        node_file.last_instance = Some(instance);
        // A process that was killed may have left its last writes in the page cache only.
        if node_file.roster.cluster.is_some() {
            let is_alone = node_file.roster.expected().next().is_none();
            node_file.sync_after_read(&mut directory)?;
            match node_file.write(&mut directory) {
                // A node without other members has no vote that a later process could use again.
                Err(error) if is_out_of_space(&error) && is_alone => {}
                Err(error) if is_out_of_space(&error) => {
                    return Err(io::Error::new(
                        error.kind(),
                        format!("{error}: {START_NOT_RECORDED_MESSAGE}"),
                    ));
                }
                written => written?,
            }
        }
        let mut closed_segment_sizes = BTreeMap::new();
        for segment in &reader.segments {
            let (number, name) = (segment.header.number, segment_name(segment.header.number));
            directory.sync(&name)?;
            directory.close(&name);
            if segment.header.first_block < reader.next_block_number {
                closed_segment_sizes.insert(number, segment.file_bytes);
            }
        }
        Ok(Self {
            directory,
            node_file,
            instance,
            closed_segment_sizes,
            open_segment: None,
            last_durable_block: reader.next_block_number - 1,
        })
    }

    /// Whether the node has a cluster id, which every segment header needs.
    pub(super) fn has_cluster(&self) -> bool {
        self.node_file.roster.cluster.is_some()
    }

    /// Writes the roster to the `node` file.
    pub(super) fn write_roster(&mut self, roster: &Roster) -> io::Result<()> {
        self.node_file.roster.clone_from(roster);
        self.node_file.write(&mut self.directory)
    }

    pub(super) fn set_locator(&mut self, locator: Locator) {
        self.node_file.locator = locator;
    }

    pub(super) fn stores_votes(&self) -> bool {
        self.node_file.votes != StoredVotes::None
    }

    /// Records in the `node` file that the next instance resumes this one's replicas.
    pub(super) fn record_stored_votes(&mut self, votes: StoredVotes) -> io::Result<()> {
        self.node_file.votes = votes;
        self.node_file.write(&mut self.directory)
    }

    /// The total size of all segments.
    pub(super) fn bytes(&self) -> u64 {
        self.closed_segment_sizes.values().sum::<u64>() + self.open_segment_bytes().unwrap_or(0)
    }

    /// The number of closed segments, plus one for the open segment even if there is none.
    pub(super) fn segment_count(&self) -> u64 {
        self.closed_segment_sizes.len() as u64 + 1
    }

    /// The size of the open segment, if there is one.
    pub(super) fn open_segment_bytes(&self) -> Option<u64> {
        self.open_segment.as_ref().map(|open| open.bytes)
    }

    pub(super) fn unsynced_bytes(&self) -> u64 {
        self.open_segment.as_ref().map_or(0, |open| open.bytes - open.synced_bytes)
    }

    /// Starts a segment after the last durable block and returns its number. It replaces an empty
    /// last segment, so that repeated disk failures do not accumulate files. Also closes the open
    /// segment, writes the `node` file, and deletes segments that are not live. So no block is
    /// written before the directory has the current format.
    pub(super) fn begin_segment(&mut self) -> io::Result<u64> {
        self.replace_open_segment(false)
    }

    fn replace_open_segment(&mut self, begins_rewrite: bool) -> io::Result<u64> {
        self.close_segment();
        let number = self
            .closed_segment_sizes
            .last_key_value()
            .map_or(self.node_file.live_segment_numbers.start, |(last, _)| last + 1);
        let (cluster, first_block) = (self.node_file.roster.cluster, self.last_durable_block + 1);
        let header = SegmentHeader { cluster, instance: self.instance, number, first_block };
        let name = segment_name(number);
        self.directory.write(TEMP_SEGMENT_NAME, 0, &header.encode())?;
        self.directory.sync(TEMP_SEGMENT_NAME)?;
        self.directory.rename(TEMP_SEGMENT_NAME, &name)?;
        self.directory.sync_names()?;
        self.node_file.live_segment_numbers.end = number + 1;
        if begins_rewrite {
            self.node_file.rewrite_first_segment = number;
        }
        self.delete_segments_before(self.node_file.live_segment_numbers.start)?;
        let bytes = SEGMENT_HEADER_BYTES as u64;
        self.open_segment = Some(OpenSegment {
            number,
            name,
            checksum_seed: header.block_checksum_seed(),
            next_block_number: first_block,
            bytes,
            synced_bytes: bytes,
            preallocated_until: 0,
        });
        Ok(number)
    }

    /// Starts the first segment of a rewrite, and records it for the next instance. Returns its
    /// number.
    pub(super) fn begin_rewrite(&mut self) -> io::Result<u64> {
        self.replace_open_segment(true)
    }

    /// The first segment of a rewrite that the previous instance started, and the bytes since.
    pub(super) fn unfinished_rewrite(&self) -> Option<(u64, u64)> {
        let first = self.node_file.unfinished_rewrite_segment()?;
        Some((first, self.closed_segment_sizes.range(first..).map(|(_, bytes)| bytes).sum()))
    }

    /// Closes the open segment, if any, and records its durable size unless it has no durable
    /// block.
    fn close_segment(&mut self) {
        let Some(open) = self.open_segment.take() else { return };
        self.directory.close(&open.name);
        if open.synced_bytes > SEGMENT_HEADER_BYTES as u64 {
            self.closed_segment_sizes.insert(open.number, open.synced_bytes);
        }
    }

    /// Closes the open segment and truncates it to its durable length: the page cache might show
    /// the rest to the next instance and yet never write it.
    pub(super) fn abandon_segment(&mut self) {
        if let Some(open) = &self.open_segment {
            // If this fails too, the next segment's header marks the extra blocks as invalid.
            drop(self.directory.truncate(&open.name, open.synced_bytes));
        }
        self.close_segment();
    }

    /// Numbers and checksums blocks, and writes them to the open segment in one call, without an
    /// fsync. After an error, the same blocks must be appended again, or the segment must be
    /// abandoned.
    pub(super) fn append<'a>(
        &mut self,
        blocks: impl Iterator<Item = &'a mut Block>,
    ) -> io::Result<()> {
        let open = self.open_segment.as_mut().ok_or(io::ErrorKind::NotFound)?;
        let mut bytes = Cow::<[u8]>::default();
        let mut number = open.next_block_number;
        for block in blocks {
            let Block { item_bytes, shard, wall_time, .. } = *block;
            let header = BlockHeader {
                item_bytes,
                shard,
                number,
                last_durable_block: self.last_durable_block,
                wall_time,
            };
            header.pad_and_write_header(&mut block.bytes, open.checksum_seed);
            number += 1;
            if bytes.is_empty() {
                bytes = Cow::Borrowed(&block.bytes);
            } else {
                bytes.to_mut().extend_from_slice(&block.bytes);
            }
        }
        self.directory.write(&open.name, open.bytes, &bytes)?;
        open.bytes += bytes.len() as u64;
        open.next_block_number = number;
        Ok(())
    }

    /// Writes this many zeros after the last block, unless earlier zeros are left. An fsync of
    /// blocks that overwrite them stores no new size or extent, and so takes about half the time.
    /// `fallocate` would leave the extents to be converted by each fsync.
    pub(super) fn preallocate(&mut self, bytes: u64) -> io::Result<()> {
        let open = self.open_segment.as_mut().ok_or(io::ErrorKind::NotFound)?;
        if open.preallocated_until <= open.bytes {
            self.directory.write(&open.name, open.bytes, &vec![0; bytes as usize])?;
            open.preallocated_until = open.bytes + bytes;
        }
        Ok(())
    }

    /// Fsyncs the open segment and waits for the result. Fails if none is open.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.directory.sync(&self.open_segment.as_ref().ok_or(io::ErrorKind::NotFound)?.name)
    }

    /// Starts a background fsync of the open segment. Fails if none is open.
    pub(super) fn begin_sync(&mut self) -> io::Result<()> {
        self.directory.begin_sync(&self.open_segment.as_ref().ok_or(io::ErrorKind::NotFound)?.name)
    }

    /// Records that the next block is durable.
    pub(super) fn on_block_synced(&mut self, block: &Block) {
        self.last_durable_block += 1;
        if let Some(open) = &mut self.open_segment {
            open.synced_bytes += block.bytes.len() as u64;
        }
    }

    /// Whether all closed segments still exist. Fails if a file that is being written was deleted.
    pub(super) fn has_all_segments(&mut self) -> io::Result<bool> {
        let names = BTreeSet::from_iter(self.directory.names()?);
        let mut written = self.open_segment.iter().map(|open| open.name.as_str()).chain(FILE_NAMES);
        if let Some(name) = written.find(|name| !names.contains(*name)) {
            return Err(io::Error::other(format!("{name} has been deleted")));
        }
        Ok(self.closed_segment_sizes.keys().all(|number| names.contains(&segment_name(*number))))
    }

    /// Records the end of the WAL in the `node` file, so that a truncated copy is detected. Also
    /// records whether the replicas `are_complete`.
    pub(super) fn record_wal_end(&mut self, are_complete: bool) -> io::Result<()> {
        if are_complete && self.stores_votes() {
            self.node_file.votes = StoredVotes::Complete;
        }
        self.node_file.last_durable_block = self.last_durable_block;
        self.node_file.write(&mut self.directory)
    }

    /// Records this segment as the first live one in the `node` file, then deletes older segments.
    pub(super) fn delete_segments_before(&mut self, number: u64) -> io::Result<()> {
        self.node_file.live_segment_numbers.start = number;
        self.node_file.write(&mut self.directory)?;
        self.closed_segment_sizes = self.closed_segment_sizes.split_off(&number);
        for name in self.directory.names()? {
            if parse_segment_number(&name).is_some_and(|old| old < number) {
                self.directory.remove(&name)?;
            }
        }
        Ok(())
    }
}
