//! Opens a data directory at startup: its WAL is read for replay, then handed to the writer.

use piccolo_gossip::Roster;
use piccolo_schema::features::CACHE;
use piccolo_schema::ids::NodeId;
use piccolo_schema::locator::Locator;

use super::directory::Directory;
use super::error::DiskError;
use super::message::ReplayBatch;
use super::node_file::{NodeFile, StoredVotes};
use super::policy::SyncPolicy;
use super::reader::Reader;
use super::replay::Splitter;
use super::segment::SEGMENT_HEADER_BYTES;
use super::space::segment_bytes_for_disk;
use super::writer::{SegmentChain, Writer};

/// A data directory whose WAL is being read. Nothing in it has been modified yet.
#[derive(Debug)]
pub struct WalLoader<D> {
    directory: D,
    /// The directory's `node` file.
    pub node_file: NodeFile,
    /// Reads the blocks that are not replayed yet.
    pub reader: Reader,
    /// The target size of new segments, which is also the node's limit on unsynced bytes.
    pub segment_bytes: u64,
}

impl<D: Directory> WalLoader<D> {
    /// Opens the directory. If no node has used it, it will belong to the node called `name`.
    ///
    /// # Errors
    ///
    /// Its files are missing or damaged, or belong to another node or a newer release.
    pub fn new(mut directory: D, name: &str) -> Result<Self, DiskError> {
        let node_file = NodeFile::read(&mut directory)?.unwrap_or_else(|| NodeFile::blank(name));
        let reader = Reader::open(&mut directory, &node_file)?.require_all_segments()?;
        let segment_bytes = segment_bytes_for_disk(directory.free_bytes()? + reader.bytes());
        Ok(Self { directory, node_file, reader, segment_bytes })
    }

    /// The persisted cluster id and members; empty if the directory is new.
    pub fn roster(&self) -> &Roster {
        &self.node_file.roster
    }

    /// The locator of the persisted cluster; `None` if the directory is new.
    pub fn locator(&self) -> Option<&Locator> {
        self.roster().cluster.is_some().then_some(&self.node_file.locator)
    }

    /// The id for a process that opens this directory: `random`, with a reference to the last
    /// process that started on it.
    pub fn next_instance_id(&self, random: NodeId) -> NodeId {
        self.last_instance().map_or(random, |last| random.following(last))
    }

    /// As [`Self::next_instance_id`], for a process that resumes the [`Self::stored_votes`], if
    /// there are any. It inherits the directory id.
    ///
    /// In a cache, all processes of a directory refer to one predecessor, so that a member
    /// recognizes the directory even if it has missed a start. A directory id would also pass on
    /// votes, which a cache does not store.
    pub fn resuming_instance_id(&self, random: NodeId) -> NodeId {
        let is_cache = self.roster().members.iter().any(|it| it.features & CACHE != 0);
        match self.last_instance() {
            Some(last) if is_cache => random.with_predecessor_of(last),
            Some(last) if self.stored_votes() != StoredVotes::None => random.resuming(last),
            _ => self.next_instance_id(random),
        }
    }

    /// Whether the directory belongs to a durable voter, and how its last instance ended.
    pub fn stored_votes(&self) -> StoredVotes {
        self.last_instance().map_or(StoredVotes::None, |_| self.node_file.votes)
    }

    fn last_instance(&self) -> Option<NodeId> {
        let last_writer = self.reader.segments.last().map(|last| last.header.instance);
        self.node_file.last_instance.or(last_writer).filter(|last| last.is_some())
    }

    /// Whether any WAL segment holds more than its header. No key need have survived.
    pub fn has_entries(&self) -> bool {
        self.reader.segments.iter().any(|segment| segment.file_bytes > SEGMENT_HEADER_BYTES as u64)
    }

    /// The next batch of WAL items, for all shards; `None` at the end of the WAL.
    ///
    /// # Errors
    ///
    /// The WAL is damaged, or the disk fails.
    pub fn next_batch(&mut self) -> Result<Option<ReplayBatch>, DiskError> {
        self.reader.next_batch(&mut self.directory)
    }

    /// The next batch of one shard's WAL items, and that shard; `None` at the end of the WAL.
    ///
    /// # Errors
    ///
    /// The WAL is damaged, or the disk fails.
    pub fn next_shard_batch(
        &mut self,
        splitter: &mut Splitter,
    ) -> Result<Option<(usize, ReplayBatch)>, DiskError> {
        while splitter.batches.is_empty() && !splitter.is_finished {
            let of_rewrite = self.reader.is_next_block_of_rewrite();
            match self.reader.read_next_block_items(&mut self.directory)? {
                Some(items) => splitter.push_block(items, of_rewrite),
                None => splitter.finish(),
            }
        }
        Ok(splitter.batches.pop_front())
    }

    /// Returns to the start of the WAL, for another pass of replay.
    ///
    /// # Errors
    ///
    /// The WAL is damaged, or the disk fails.
    pub fn rewind(&mut self) -> Result<(), DiskError> {
        self.reader = Reader::open(&mut self.directory, &self.node_file)?.require_all_segments()?;
        Ok(())
    }

    /// Records this start in the `node` file if the node has a cluster, fsyncs the segments that
    /// were read, and creates the writer that appends to them. `shards` is 0 if keys are not
    /// persisted. This upgrades the directory's format, so call it after every check of the start.
    ///
    /// # Errors
    ///
    /// The files that were read cannot be fsynced, or this start cannot be recorded.
    pub fn into_writer(
        mut self,
        instance: NodeId,
        policy: SyncPolicy,
        shards: u16,
    ) -> Result<Writer<D>, DiskError> {
        if self.last_instance().map(NodeId::directory) != Some(instance.directory()) {
            self.node_file.votes = StoredVotes::None;
        } else if self.node_file.votes == StoredVotes::Complete {
            self.node_file.votes = policy.votes_after_crash();
        }
        let chain = SegmentChain::resume(self.directory, self.node_file, &self.reader, instance)?;
        Ok(Writer::new(chain, policy, self.segment_bytes, shards))
    }
}
