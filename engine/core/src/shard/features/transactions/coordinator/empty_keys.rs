//! Lets LMPOP, ZMPOP, XREAD and XREADGROUP run without locking their empty keys.
//!
//! The shards report the empty keys, and the versions of their slots. The command runs on the other
//! keys, and asks again while it holds their locks. If the slots are unlocked and have the same
//! versions, the keys were empty when the command had all its locks.

use std::collections::BTreeSet;

use piccolo_command::blocking::{Blocking, encode_with_keys};
use piccolo_command::cross_slot::CrossSlotPlan;
use piccolo_schema::ids::Slot;
use piccolo_schema::locator::Locator;
use piccolo_schema::shard_message::Question;

use super::Program;
use super::attempt::AttemptError;
use crate::shard::features::transactions::queue::QueuedCommand;
use crate::shard::protocol::encode_command;
use crate::shard::runtime::shard_query::ShardQuery;
use crate::simulation::{Path, Threshold};

/// For fewer keys, the locks cost less than two further round trips.
const KEYS_MIN: Threshold = Threshold { normal: 8, low: 2 };
/// After conflicts in more slots, the next attempt locks all keys.
const CONTENDED_SLOTS_MAX: usize = 8;

/// The keys that one attempt leaves out.
pub(super) struct EmptyKeys<'a> {
    whole: &'a QueuedCommand,
    pub(super) reduced: QueuedCommand,
    /// The argument index and slot of each.
    keys: Vec<(usize, Slot)>,
    versions: Vec<Option<u64>>,
}

impl<'a> EmptyKeys<'a> {
    /// The program's command, if it is worth looking for its empty keys.
    pub(super) fn command_of(
        program: &Program<'a>,
        contended: &BTreeSet<Slot>,
    ) -> Option<&'a QueuedCommand> {
        use CrossSlotPlan::{FirstNonEmpty, ReadStreams};
        let queued = *program.commands.first().filter(|_| !program.has_several_parts())?;
        let is_worthwhile =
            matches!(queued.command.cross_slot(), Some(FirstNonEmpty | ReadStreams))
                && contended.len() <= CONTENDED_SLOTS_MAX
                && queued.with_args(|args| {
                    queued.command.keys(args).count() >= KEYS_MIN.get()
                        && (pops(queued) || Blocking::parse(queued.command, args).is_some())
                });
        is_worthwhile.then_some(queued)
    }

    /// `None` if no key can be left out. The attempt locks the `contended` slots in any case.
    pub(super) async fn find(
        locator: &Locator,
        whole: &'a QueuedCommand,
        contended: &BTreeSet<Slot>,
    ) -> Option<Self> {
        let QueuedCommand { command, database, .. } = *whole;
        let all: Vec<_> = whole.with_args(|args| {
            command.keys(args).map(|at| (at, locator.slot(database, args.get(at)))).collect()
        });
        let query = check(Question::CheckEmpty, whole, &all).await;
        // A pop locks no key after the first one with elements. One key stays to check the options.
        let filled = (0..all.len()).find(|at| query.count(*at) > Some(0));
        let end = filled.map_or(all.len() - 1, |at| if pops(whole) { at } else { all.len() });
        let needed = (0..all.len()).filter(|at| *at >= end || query.count(*at) != Some(0));
        let locked: BTreeSet<_> =
            needed.map(|at| all[at].1).chain(contended.iter().copied()).collect();
        let (kept, empty): (Vec<_>, Vec<_>) =
            (0..all.len()).partition(|at| locked.contains(&all[*at].1));
        let (range, kept) =
            (all[0].0..all[0].0 + all.len(), kept.iter().map(|at| all[*at].0).collect::<Vec<_>>());
        let encoded_resp = whole.with_args(|args| encode_with_keys(command, args, range, &kept));
        let reduced = QueuedCommand { encoded_resp, precomputed_reply: Vec::new(), ..*whole };
        let (keys, versions) = empty.iter().map(|at| (all[*at], query.version(*at))).unzip();
        (!empty.is_empty()).then_some(Self { whole, reduced, keys, versions })
    }

    /// Fails with the slots that may have changed.
    pub(super) async fn confirm(&self) -> Result<(), AttemptError> {
        Path::SkippedEmptyKeys.count();
        let query = check(Question::ConfirmEmpty, self.whole, &self.keys).await;
        let changed = (0..self.keys.len()).filter(|at| query.version(*at) != self.versions[*at]);
        let slots: Vec<_> = changed.map(|at| self.keys[at].1).collect();
        if slots.is_empty() { Ok(()) } else { Err(AttemptError::Conflict(slots)) }
    }
}

fn pops(queued: &QueuedCommand) -> bool {
    queued.command.cross_slot() == Some(CrossSlotPlan::FirstNonEmpty)
}

async fn check(question: Question, queued: &QueuedCommand, keys: &[(usize, Slot)]) -> ShardQuery {
    let slots: Vec<_> = keys.iter().map(|(_, slot)| *slot).collect();
    let query = queued.with_args(|args| {
        let blocking = Blocking::parse(queued.command, args);
        ShardQuery::send(question, queued.database, &slots, |positions| {
            let kept: Vec<_> = positions.iter().map(|at| keys[*at].0).collect();
            if let Some(blocking) = &blocking {
                return encode_with_keys(queued.command, args, blocking.keys.clone(), &kept);
            }
            // The blocking command that looks for the same type.
            let name: &[u8] = if queued.command.name == "zmpop" { b"BZPOPMIN" } else { b"BLPOP" };
            let names = kept.iter().map(|at| args.get(*at));
            encode_command(&[name].into_iter().chain(names).chain([&b"0"[..]]).collect::<Vec<_>>())
        })
    });
    query.complete().await
}
