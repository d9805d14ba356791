//! The messages with which two replicas of a slot compare their entries, for a diff or a scrub,
//! and [reserve memory](crate::admission) for a snapshot.
//!
//! Each is sent as a [`Body::Piece`] of snapshot 0, which no snapshot uses. So it stays in order
//! with the slot's other messages.

use std::ops::RangeInclusive;

use capnp::message::{Builder, HeapAllocator};

use crate::admission::{RoomAnswer, RoomRequest};
use crate::framing;
use crate::ids::{Era, Version};
use crate::peer_capnp::comparison as wire;
use crate::slot_message::Body;

/// The snapshot id that marks a [`Body::Piece`] as a comparison message.
pub const COMPARISON_SNAPSHOT: u64 = 0;

/// Set in the id of a snapshot whose sender waits for the receiver's [`Comparison::Base`].
pub const DIFF_OFFER_BIT: u64 = 1 << 63;

/// Enough for a message without a list.
const FIRST_SEGMENT_WORDS: u32 = 16;

/// Where in a slot a checksum starts. It means the same in all replicas with equal entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ChecksumCursor {
    /// The number of the database.
    pub database: u8,
    /// The hash of the first key.
    pub hash: u64,
    /// The place in that key's collection; 0 for its start.
    pub place: u64,
}

/// The content of a comparison message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Comparison {
    /// Leader to follower: requests [`Self::Base`] again.
    BaseQuery,
    /// The era and last version of the replica to which the follower will apply the snapshot as a
    /// diff; `None` if it needs all entries.
    Base(Option<(Era, Version)>),
    /// The follower is not receiving this snapshot, or its base has changed.
    Refused,
    /// The digests of the leader's entries in a range of key hashes.
    RangeQuery(RangeInclusive<u64>, Vec<u64>),
    /// The entries of the base that those digests do not match, in the store's encoding. The range
    /// may end before the queried range does.
    Range(RangeInclusive<u64>, Vec<u8>),
    /// The slot's first checksum once the diff is applied.
    Expected(u64),
    /// Requests a checksum from a follower that is at exactly this version.
    ChecksumQuery(Version, ChecksumCursor),
    /// The answer to [`Self::ChecksumQuery`].
    Checksum(u64),
    /// The receiver's checksum differs from that of the other replicas.
    Damaged,
    /// Follower to leader: its checksum was not as expected, so the slot should be scrubbed now.
    ScrubRequest,
    /// Leader to a future follower: requests memory for the replica.
    RoomRequest(RoomRequest),
    /// The answer to [`Self::RoomRequest`].
    RoomAnswer(RoomAnswer),
}

impl Comparison {
    /// Encodes the message for the snapshot or scrub query `id`.
    pub fn encode(&self, id: u64) -> Body {
        let mut message =
            Builder::new(HeapAllocator::new().first_segment_words(FIRST_SEGMENT_WORDS));
        let mut root = message.init_root::<wire::Builder<'_>>();
        root.set_id(id);
        self.write(root);
        let mut bytes = Vec::new();
        framing::append(&message, &mut bytes);
        Body::Piece { snapshot: COMPARISON_SNAPSHOT, records: bytes.into() }
    }

    /// Decodes a message and its id; `None` if it is malformed or of an unknown kind.
    pub fn decode(bytes: &[u8]) -> Option<(u64, Self)> {
        let message = framing::open(bytes).ok()?;
        let root = message.get_root::<wire::Reader<'_>>().ok()?;
        let comparison = match root.which().ok()? {
            wire::BaseQuery(()) => Self::BaseQuery,
            wire::Base(base) => {
                let last = Version::unpacked(base.get_last());
                Self::Base((last > Version::ZERO).then_some((Era(base.get_era()), last)))
            }
            wire::Refused(()) => Self::Refused,
            wire::RangeQuery(query) => Self::RangeQuery(
                query.get_first()..=query.get_last(),
                query.get_digests().ok()?.iter().collect(),
            ),
            wire::Range(range) => Self::Range(
                range.get_first()..=range.get_last(),
                range.get_differences().ok()?.to_vec(),
            ),
            wire::Expected(checksum) => Self::Expected(checksum),
            wire::ChecksumQuery(query) => {
                let query = query.ok()?;
                let cursor = ChecksumCursor {
                    database: query.get_database(),
                    hash: query.get_hash(),
                    place: query.get_place(),
                };
                Self::ChecksumQuery(Version::unpacked(query.get_last()), cursor)
            }
            wire::Checksum(checksum) => Self::Checksum(checksum),
            wire::Damaged(()) => Self::Damaged,
            wire::ScrubRequest(()) => Self::ScrubRequest,
            wire::RoomRequest(request) => Self::RoomRequest(RoomRequest::read(request.ok()?)),
            wire::RoomAnswer(answer) => Self::RoomAnswer(RoomAnswer::read(answer.ok()?)?),
        };
        Some((root.get_id(), comparison))
    }

    fn write(&self, mut to: wire::Builder<'_>) {
        match self {
            Self::BaseQuery => to.set_base_query(()),
            Self::Base(position) => {
                let (mut base, (era, last)) = (to.init_base(), position.unwrap_or_default());
                base.set_era(era.0);
                base.set_last(last.packed());
            }
            Self::Refused => to.set_refused(()),
            Self::RangeQuery(hashes, digests) => {
                let mut query = to.init_range_query();
                query.set_first(*hashes.start());
                query.set_last(*hashes.end());
                let mut list = query.init_digests(digests.len() as u32);
                (0..).zip(digests).for_each(|(index, digest)| list.set(index, *digest));
            }
            Self::Range(hashes, differences) => {
                let mut range = to.init_range();
                range.set_first(*hashes.start());
                range.set_last(*hashes.end());
                range.set_differences(differences);
            }
            Self::Expected(checksum) => to.set_expected(*checksum),
            Self::ChecksumQuery(last, cursor) => {
                let mut query = to.init_checksum_query();
                query.set_last(last.packed());
                query.set_database(cursor.database);
                query.set_hash(cursor.hash);
                query.set_place(cursor.place);
            }
            Self::Checksum(checksum) => to.set_checksum(*checksum),
            Self::Damaged => to.set_damaged(()),
            Self::ScrubRequest => to.set_scrub_request(()),
            Self::RoomRequest(request) => request.write(to.init_room_request()),
            Self::RoomAnswer(answer) => answer.write(to.init_room_answer()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::Purpose;
    use crate::ids::Term;

    #[test]
    fn every_message_is_decoded_as_it_was_encoded_and_a_truncated_one_is_not() {
        let version = Version { term: Term(3), seq: 4 };
        for comparison in [
            Comparison::BaseQuery,
            Comparison::Base(None),
            Comparison::Base(Some((Era(2), version))),
            Comparison::Refused,
            Comparison::RangeQuery(5..=6, (0..100).collect()),
            Comparison::Range(7..=u64::MAX, b"differences".to_vec()),
            Comparison::Expected(8),
            Comparison::ChecksumQuery(version, ChecksumCursor { database: 1, hash: 2, place: 3 }),
            Comparison::Checksum(9),
            Comparison::Damaged,
            Comparison::ScrubRequest,
            Comparison::RoomRequest(RoomRequest {
                purpose: Purpose::Placement,
                bytes: 11,
                unevictable_bytes: 10,
            }),
            Comparison::RoomRequest(RoomRequest {
                purpose: Purpose::SecondVoter,
                bytes: 1,
                unevictable_bytes: 0,
            }),
            Comparison::RoomRequest(RoomRequest {
                purpose: Purpose::Return,
                bytes: 1,
                unevictable_bytes: 1,
            }),
            Comparison::RoomAnswer(RoomAnswer::Granted(12)),
            Comparison::RoomAnswer(RoomAnswer::Refused),
            Comparison::RoomAnswer(RoomAnswer::Deferred),
        ] {
            let Body::Piece { records, .. } = comparison.encode(42) else { panic!("no piece") };
            assert_eq!(Comparison::decode(&records), Some((42, comparison)));
            assert_eq!(Comparison::decode(&records[..records.len() - 1]), None);
        }
    }
}
