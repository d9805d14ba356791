//! The items in a WAL block: changes of slots, and *checkpoints*, which hold a whole slot.

use piccolo_schema::ids::{Era, NodeId, Slot, Term, Version};
use piccolo_schema::slot_message::Config;

use super::bytes::{FieldReader, write_length_prefixed};
use super::position::SlotPosition;

const CHANGE_TAG: u8 = 1;
const CHECKPOINT_BEGIN_TAG: u8 = 2;
const CHECKPOINT_CHUNK_TAG: u8 = 3;
const CHECKPOINT_END_TAG: u8 = 4;
/// The tag of the item that records a slot's new era or term, with unchanged entries.
const SLOT_POSITION_TAG: u8 = 5;
const SLOT_DROPPED_TAG: u8 = 6;
const DIFF_PART_TAG: u8 = 7;
const DIFF_END_TAG: u8 = 8;
const TERM_TAG: u8 = 9;
const CONFIG_TAG: u8 = 10;
/// The database byte of an item is always 0: records name their own database.
const UNUSED_DATABASE_BYTE: u8 = 0;

/// One WAL item, which concerns one slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WalItem<'a> {
    /// A change of the slot: its encoded records, and the version that they bring the slot to.
    Change { version: Version, records: &'a [u8] },
    /// Starts a checkpoint. If `replaces_state` is false, it only repeats the slot's state, so that
    /// old segments can be deleted.
    CheckpointBegin { replaces_state: bool },
    /// The next entries of a checkpoint. From here on, changes to keys whose hash is below `cursor`
    /// apply to the checkpoint.
    Chunk { cursor: u64, records: &'a [u8] },
    /// Completes a checkpoint, which reflects this position.
    CheckpointEnd(SlotPosition),
    /// The slot has entered a later era or term, with unchanged entries.
    Position(SlotPosition),
    /// The node no longer holds the slot.
    Dropped,
    /// The next records of a diff. The first part discards those of an unfinished diff.
    DiffPart { is_first: bool, records: &'a [u8] },
    /// Completes a diff, which brings the slot to this position.
    DiffEnd(SlotPosition),
    /// The node may have voted up to this era and term. It outlasts the slot's entries.
    Term(Era, Term),
    /// The [encoded](encode_config) config at the slot's position; empty if the replica is
    /// inactive.
    Config(&'a [u8]),
}

impl<'a> WalItem<'a> {
    /// Appends the encoded item to `to`, starting with its tag and the number of its slot.
    #[inline]
    pub(super) fn write(&self, slot: Slot, to: &mut Vec<u8>) {
        let [low, high] = slot.number().to_le_bytes();
        let mut begin = |kind| to.extend([kind, low, high, UNUSED_DATABASE_BYTE]);
        match *self {
            Self::Change { version, records } => {
                begin(CHANGE_TAG);
                to.extend(version.packed().to_le_bytes());
                write_length_prefixed(records, to);
            }
            Self::CheckpointBegin { replaces_state } => {
                begin(CHECKPOINT_BEGIN_TAG);
                to.push(replaces_state.into());
            }
            Self::Chunk { cursor, records } => {
                begin(CHECKPOINT_CHUNK_TAG);
                // The upper 8 bytes are unused: replay needs no position within a collection.
                to.extend(u128::from(cursor).to_le_bytes());
                write_length_prefixed(records, to);
            }
            Self::Dropped => begin(SLOT_DROPPED_TAG),
            Self::Term(era, term) => {
                begin(TERM_TAG);
                to.extend(era.0.to_le_bytes());
                to.extend(term.0.to_le_bytes());
            }
            Self::Config(config) => {
                begin(CONFIG_TAG);
                write_length_prefixed(config, to);
            }
            Self::DiffPart { is_first, records } => {
                begin(DIFF_PART_TAG);
                to.push(is_first.into());
                write_length_prefixed(records, to);
            }
            Self::CheckpointEnd(SlotPosition { era, last })
            | Self::DiffEnd(SlotPosition { era, last })
            | Self::Position(SlotPosition { era, last }) => {
                begin(match self {
                    Self::Position(_) => SLOT_POSITION_TAG,
                    Self::DiffEnd(_) => DIFF_END_TAG,
                    _ => CHECKPOINT_END_TAG,
                });
                to.extend(era.0.to_le_bytes());
                to.extend(last.packed().to_le_bytes());
            }
        }
    }

    /// Decodes the next item; `None` if the bytes are not a valid item.
    #[expect(clippy::inline_always, reason = "copying the result takes longer than decoding it")]
    #[inline(always)]
    pub(super) fn read(from: &mut FieldReader<'a>) -> Option<(Slot, Self)> {
        let (kind, slot) = (from.u8()?, Slot::new(from.u16()?)?);
        from.u8().filter(|database| *database == UNUSED_DATABASE_BYTE)?;
        let item = match kind {
            CHANGE_TAG => Self::Change {
                version: Version::unpacked(from.u64()?),
                records: from.length_prefixed()?,
            },
            CHECKPOINT_BEGIN_TAG => Self::CheckpointBegin { replaces_state: from.u8()? != 0 },
            CHECKPOINT_CHUNK_TAG => Self::Chunk {
                cursor: from.u128()?.try_into().ok()?,
                records: from.length_prefixed()?,
            },
            CHECKPOINT_END_TAG => Self::CheckpointEnd(read_position(from)?),
            SLOT_POSITION_TAG => Self::Position(read_position(from)?),
            SLOT_DROPPED_TAG => Self::Dropped,
            DIFF_PART_TAG => {
                Self::DiffPart { is_first: from.u8()? != 0, records: from.length_prefixed()? }
            }
            DIFF_END_TAG => Self::DiffEnd(read_position(from)?),
            TERM_TAG => Self::Term(Era(from.u64()?), Term(from.u32()?)),
            CONFIG_TAG => Self::Config(from.length_prefixed()?),
            _ => return None,
        };
        Some((slot, item))
    }
}

/// Encodes a config: its version, the number of voters, the voters and the learners.
pub(super) fn encode_config(config: &Config) -> Box<[u8]> {
    let members = config.voters.iter().chain(&config.learners);
    let head = config.version.to_le_bytes().into_iter().chain([config.voters.len() as u8]);
    head.chain(members.flat_map(|node| node.0.to_le_bytes())).collect()
}

/// The inverse of [`encode_config`]; `None` if the bytes are malformed.
pub(super) fn decode_config(bytes: &[u8]) -> Option<Config> {
    let mut fields = FieldReader(bytes);
    let (version, voter_count) = (fields.u32()?, fields.u8()?);
    let voters = (0..voter_count).map(|_| fields.u128().map(NodeId)).collect::<Option<_>>()?;
    let learners = std::iter::from_fn(|| fields.u128().map(NodeId)).collect();
    fields.0.is_empty().then_some(Config { version, voters, learners })
}

fn read_position(from: &mut FieldReader<'_>) -> Option<SlotPosition> {
    Some(SlotPosition { era: Era(from.u64()?), last: Version::unpacked(from.u64()?) })
}
