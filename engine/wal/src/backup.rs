//! Backup of a data directory, whether or not its node is running.
//!
//! A block never changes, and an open segment stays readable after the node deletes it. So the
//! backup needs no help from the node. It has the WAL as of the moment its segments were opened,
//! and possibly the blocks that have since overwritten the preallocated zeros.

use piccolo_gossip::Secret;
use piccolo_schema::features::STORES_VOTES;
use piccolo_schema::ids::NodeId;

use super::directory::Directory;
use super::error::DiskError;
use super::node_file::{NodeFile, StoredVotes};
use super::reader::Reader;
use super::segment::{SEGMENT_HEADER_BYTES, segment_name};

/// Size of the copy buffer.
const COPY_BUFFER_BYTES: u64 = 1 << 20;

/// A verified WAL, held open to be copied.
#[derive(Debug)]
pub struct Backup {
    /// The source's `node` file.
    pub node: NodeFile,
    /// The reader that verified the source's segments, and knows their headers and last good block.
    reader: Reader,
    /// For each segment that will be copied: the offset at which its verified blocks end.
    verified_segment_end_offsets: Vec<u64>,
    /// The damage that stopped verification before the end of the WAL.
    pub damage: Option<DiskError>,
}

impl Backup {
    /// Opens a WAL and verifies the checksum of every block.
    ///
    /// # Errors
    ///
    /// The directory has no WAL, or cannot be read. Damage in a block is no error: see `damage`.
    pub fn verify(source: &mut impl Directory) -> Result<Self, DiskError> {
        let (node, mut reader) = loop {
            let node = NodeFile::read(source)?.ok_or(DiskError::Unused)?;
            let reader = Reader::open(source, &node)?;
            // Retry if a rewrite has just finished and deleted segments.
            let is_same = |it: NodeFile| it.live_segment_numbers == node.live_segment_numbers;
            if NodeFile::read(source)?.is_some_and(is_same) {
                break (node, reader);
            }
        };
        if node.live_segment_numbers.is_empty() {
            return Err(DiskError::Unused);
        }
        let has_any = !reader.segments.is_empty();
        let mut verified_segment_end_offsets = Vec::new();
        let damage = loop {
            let has_more = reader.read_next_block_items(source).map(|items| items.is_some());
            verified_segment_end_offsets
                .resize(reader.segment_index + 1, SEGMENT_HEADER_BYTES as u64);
            verified_segment_end_offsets[reader.segment_index] = reader.offset_in_segment;
            match has_more {
                Ok(true) => {}
                Ok(false) => break None,
                Err(error) if error.is_damage() && has_any => break Some(error),
                Err(error) => return Err(error),
            }
        };
        // Fails if a later release has started meanwhile, whose blocks may need a newer format.
        NodeFile::read(source)?;
        Ok(Self { node, reader, verified_segment_end_offsets, damage })
    }

    /// Copies all verified blocks and fsyncs them, then writes the target's `node` file, which
    /// completes the backup. Returns the number of segment bytes copied.
    ///
    /// # Errors
    ///
    /// An error that [is damage](DiskError::is_damage) comes from the source.
    pub fn copy(
        &mut self,
        source: &mut impl Directory,
        target: &mut impl Directory,
    ) -> Result<u64, DiskError> {
        let (mut buffer, mut copied) = (vec![0; COPY_BUFFER_BYTES as usize], 0);
        for (segment, &bytes) in self.reader.segments.iter().zip(&self.verified_segment_end_offsets)
        {
            let name = segment_name(segment.header.number);
            for at in (0..bytes).step_by(buffer.len()) {
                let part = &mut buffer[..COPY_BUFFER_BYTES.min(bytes - at) as usize];
                source
                    .read(&name, at, part)
                    .map_err(|error| DiskError::from_read_error(error, name.clone(), at))?;
                target.write(&name, at, part)?;
            }
            target.sync(&name)?;
            target.close(&name);
            source.close(&name);
            (copied, self.node.live_segment_numbers.end) =
                (copied + bytes, segment.header.number + 1);
        }
        // The `node` file is written last, so that no node starts on an incomplete backup.
        target.sync_names()?;
        self.node.last_durable_block = self.reader.next_block_number - 1;
        // The source may be used again before the backup is.
        self.node.last_instance = Some(NodeId::NONE);
        self.node.votes = StoredVotes::None;
        // The other members may be restored from copies too.
        self.node.roster.members.iter_mut().for_each(|member| member.features &= !STORES_VOTES);
        // With this key, a reader of the backup could join the running cluster.
        if let Some(secret @ Secret::Password(_)) = &mut self.node.roster.secret {
            *secret = Secret::Unstored;
        }
        self.node.write(target)?;
        Ok(copied)
    }
}
