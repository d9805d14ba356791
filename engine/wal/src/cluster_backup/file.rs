//! The layout of a backup file: a header, blocks of [pieces](super::piece), a manifest that lists
//! each slot's blocks, and a trailer that locates the manifest.

use std::collections::BTreeMap;

use piccolo_schema::ids::Slot;
use piccolo_schema::time::UnixMillis;

use crate::bytes::{FieldReader, checksum};

/// The first bytes of the file, which the format version follows, and also its last.
pub const MAGIC: &[u8] = b"PICOBACK";
/// The first format version. The command line adds compression and sections in format 2.
pub const FORMAT: u16 = 1;
/// The manifest's extent, and [`MAGIC`].
pub const TRAILER_BYTES: usize = 32;

/// A range of the file, with the checksum of its bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Extent {
    /// Its start.
    pub offset: u64,
    /// Its length.
    pub bytes: u64,
    checksum: u64,
}

impl Extent {
    /// The extent of `bytes` at `offset`.
    pub fn of(offset: u64, bytes: &[u8]) -> Self {
        Self { offset, bytes: bytes.len() as u64, checksum: checksum(bytes, 0) }
    }

    /// The trailer of a file whose manifest has this extent.
    pub fn to_trailer(self) -> Vec<u8> {
        [self.encode().as_flattened(), MAGIC].concat()
    }

    /// The manifest's extent; `None` if the bytes are no trailer.
    pub fn from_trailer(trailer: &[u8]) -> Option<Self> {
        Self::decode(&mut FieldReader(trailer.strip_suffix(MAGIC)?))
    }

    fn encode(self) -> [[u8; 8]; 3] {
        [self.offset, self.bytes, self.checksum].map(u64::to_le_bytes)
    }

    fn decode(fields: &mut FieldReader<'_>) -> Option<Self> {
        Some(Self { offset: fields.u64()?, bytes: fields.u64()?, checksum: fields.u64()? })
    }
}

/// What a backup holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Manifest {
    /// The time of the cut, by the nodes' clocks.
    pub time: UnixMillis,
    /// The number of keys, including expired ones that were not yet deleted.
    pub key_count: u64,
    /// The payload of `FUNCTION DUMP`.
    pub libraries: Vec<u8>,
    /// The blocks of each slot that has any, in order.
    pub blocks: BTreeMap<Slot, Vec<Extent>>,
}

impl Manifest {
    /// The total length of the blocks.
    pub fn block_bytes(&self) -> u64 {
        self.blocks.values().flatten().fold(0, |sum, extent| sum.saturating_add(extent.bytes))
    }

    /// The manifest as it is stored.
    pub fn encode(&self) -> Vec<u8> {
        let numbers = [self.time.0, self.key_count, self.libraries.len() as u64];
        let mut bytes = [numbers.map(u64::to_le_bytes).as_flattened(), &self.libraries].concat();
        for (slot, extents) in &self.blocks {
            for extent in extents {
                bytes.extend(slot.number().to_le_bytes());
                bytes.extend(extent.encode().as_flattened());
            }
        }
        bytes
    }

    /// `None` if the manifest is malformed.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(bytes);
        let (time, key_count, length) = (UnixMillis(fields.u64()?), fields.u64()?, fields.u64()?);
        let libraries = fields.0.split_off(..length as usize)?.to_vec();
        let mut blocks = BTreeMap::<_, Vec<_>>::new();
        while !fields.0.is_empty() {
            blocks.entry(Slot::new(fields.u16()?)?).or_default().push(Extent::decode(&mut fields)?);
        }
        Some(Self { time, key_count, libraries, blocks })
    }
}
