//! Produces the chunks of a snapshot whose receiver may have a base for a
//! [diff](crate::shard::replicas::diffs): from the backlog if that reaches back to the base, and
//! otherwise by comparing the entries, one range of hashes at a time.

use std::time::Duration;

use piccolo_ring::group::{Cursor, Group};
use piccolo_schema::comparison::Comparison;
use piccolo_schema::ids::Version;
use piccolo_schema::limits::{DIFF_PART_BYTES_TARGET, LISTING_BYTES_TARGET};
use piccolo_schema::time::Moment;
use piccolo_store::{KeyHasher, Listing, Tables};

use crate::shard::context::Context;
use crate::shard::maintenance::retransmits::RETRANSMIT_INTERVAL;

/// The target size of one snapshot chunk.
const CHUNK_BYTES_TARGET: usize = 64 << 10;

/// The longest time until an unanswered query is repeated.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3);

/// What the sender of a snapshot does next.
#[derive(Debug)]
pub(super) enum Action {
    /// Sends these records and moves the cursor; `None` completes the snapshot.
    Chunk(Vec<u8>, Option<Cursor>),
    Query(Comparison),
    /// Waits for an answer.
    Wait,
    /// Aborts the snapshot, so that a new one is opened.
    Restart,
}

/// The state of a snapshot that was opened with the offer of a diff.
#[derive(Debug)]
pub(super) struct OutgoingDiff {
    pub(super) snapshot: u64,
    phase: Phase,
    /// When the unanswered query was first sent, and when it is repeated.
    asked_at: Moment,
    retry_at: Moment,
}

#[derive(Debug)]
enum Phase {
    AwaitingBase,
    /// The receiver has no base.
    AllEntries,
    /// The changes up to this version are sent. The cursor stays at the start, so that later
    /// changes are not sent twice.
    Backlog(Version),
    /// The digests of this listing are sent. The slot was at this version.
    AwaitingRange(Listing, Version),
    /// The base's listing of the latest range, if any. At the given version the slot was equal to
    /// the base in that range.
    Comparing(Option<Listing>, Option<Version>),
    Failed,
}

impl Action {
    /// The next chunk of a snapshot with all entries.
    pub(super) fn entries(tables: &Tables, hasher: &KeyHasher, cursor: Cursor) -> Self {
        // The last entry exceeds the target, and a buffer that grows is copied.
        let mut records =
            Vec::with_capacity(tables.uncompressed_bytes().min(2 * CHUNK_BYTES_TARGET));
        let next = tables.write_chunk(hasher, cursor, CHUNK_BYTES_TARGET, &mut records);
        Self::Chunk(records, next)
    }
}

impl OutgoingDiff {
    pub(super) fn new(snapshot: u64, now: Moment) -> Self {
        let retry_at = now + RETRANSMIT_INTERVAL;
        Self { snapshot, phase: Phase::AwaitingBase, asked_at: now, retry_at }
    }

    /// Whether the receiver applies the chunks to a base.
    pub(super) fn has_base(&self) -> bool {
        !matches!(self.phase, Phase::AwaitingBase | Phase::AllEntries)
    }

    /// Whether the receiver has answered that it has no base.
    pub(super) fn needs_all_entries(&self) -> bool {
        matches!(self.phase, Phase::AllEntries)
    }

    /// Handles an answer of the receiver. Ignores a repeated one.
    pub(super) fn on_answer(&mut self, context: &Context, group: &Group, answer: Comparison) {
        let gauges = &context.own_shared_counters().comparisons;
        self.phase = match (std::mem::replace(&mut self.phase, Phase::Failed), answer) {
            (_, Comparison::Refused) => Phase::Failed,
            (Phase::AwaitingBase, Comparison::Base(None)) => Phase::AllEntries,
            (Phase::AwaitingBase, Comparison::Base(Some((era, last)))) => {
                if group.backlog_reaches(era, last) {
                    gauges.backlog_diffs.add(1);
                    Phase::Backlog(last)
                } else {
                    gauges.compared_diffs.add(1);
                    Phase::Comparing(None, None)
                }
            }
            (Phase::AwaitingRange(own, version), Comparison::Range(hashes, differences))
                if own.hashes().start() == hashes.start() =>
            {
                let equal_at = differences.is_empty().then_some(version);
                own.with_differences(&context.hasher, *hashes.end(), &differences)
                    .map_or(Phase::Failed, |base| Phase::Comparing(Some(base), equal_at))
            }
            (phase, _) => phase,
        };
    }

    /// The next action at `cursor`, which the caller must carry out.
    pub(super) fn next_action(
        &mut self,
        context: &Context,
        (group, tables): (&Group, &Tables),
        cursor: Cursor,
    ) -> Action {
        let (hasher, now, mut records) = (&context.hasher, context.now.moment, Vec::new());
        match &mut self.phase {
            Phase::Failed => Action::Restart,
            Phase::AwaitingBase | Phase::AwaitingRange(..) if now < self.retry_at => Action::Wait,
            Phase::AwaitingBase | Phase::AwaitingRange(..) => self.query(now),
            Phase::AllEntries => Action::entries(tables, hasher, cursor),
            Phase::Backlog(sent) => {
                let bytes_target = CHUNK_BYTES_TARGET.min(DIFF_PART_BYTES_TARGET);
                let Some(reached) = group.write_backlog(*sent, bytes_target, &mut records) else {
                    return Action::Restart;
                };
                *sent = reached;
                Action::Chunk(records, (reached != group.last()).then_some(Cursor::START))
            }
            Phase::Comparing(..) if cursor.place > 0 => Action::entries(tables, hasher, cursor),
            Phase::Comparing(Some(base), equal_at) if base.hashes().contains(&cursor.below) => {
                let next = if *equal_at == Some(group.last()) {
                    base.hashes().end().checked_add(1).map(Cursor::from)
                } else {
                    let from = cursor.below;
                    tables.write_diff_chunk(hasher, base, from, LISTING_BYTES_TARGET, &mut records)
                };
                Action::Chunk(records, next)
            }
            Phase::Comparing(..) => {
                let own = tables.list(hasher, cursor.below..=u64::MAX, LISTING_BYTES_TARGET);
                (self.phase, self.asked_at) = (Phase::AwaitingRange(own, group.last()), now);
                self.query(now)
            }
        }
    }

    /// The query whose answer is awaited. Each repetition doubles the delay until the next.
    fn query(&mut self, now: Moment) -> Action {
        self.retry_at = now + (now.since(self.asked_at) + RETRANSMIT_INTERVAL).min(RETRY_DELAY_MAX);
        Action::Query(match &self.phase {
            Phase::AwaitingRange(own, _) => Comparison::RangeQuery(own.hashes(), own.digests()),
            _ => Comparison::BaseQuery,
        })
    }
}
