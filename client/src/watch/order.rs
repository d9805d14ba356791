//! Steps from all replicas, put into the one order of each slot.
//!
//! A step is taken only if it leads on from where its slot stands. So none is taken twice or out
//! of turn, and one that is missing shows by those behind it. Time decides only when to give up.

use std::collections::{BTreeMap, VecDeque};

use piccolo_schema::database::Database;
use piccolo_schema::ids::{Era, Slot, Version};
use piccolo_schema::watch::{EditKind, Step};

use super::notice::{Cause, Change, Notice};

/// Ticks of a round in which every node has said all that it has. Any other round has one.
const ROUND_TICKS: u64 = 10;
/// Ticks for which a missing step, or the end of a break, is waited for.
const PATIENCE_TICKS: u64 = 300 * ROUND_TICKS;
/// Ticks without a leap that end a break: what befalls thousands of slots makes one reset.
const CALM_TICKS: u64 = 10 * ROUND_TICKS;
/// Bytes of steps that wait for those before them at most.
const EARLY_BYTES_MAX: usize = 32 << 20;

/// Of a slot that nobody has told of.
const UNKNOWN: (Era, Version) = (Era(0), Version::ZERO);

/// Where each slot stands for one watcher.
#[derive(Debug)]
pub(super) struct Order {
    database: Database,
    stands: Vec<(Era, Version)>,
    /// Steps that wait, by slot, beginning and end, with the tick at which they came.
    early: BTreeMap<(Slot, Version, Version), (Step, u64)>,
    early_bytes: usize,
    ticks: u64,
    pause: Option<Break>,
    pub(super) notices: VecDeque<Notice>,
}

/// A time in which nothing is told, and slots leap to the latest that is heard of them.
#[derive(Debug)]
struct Break {
    /// None at the start.
    cause: Option<Cause>,
    began: u64,
    leapt: u64,
}

impl Order {
    pub(super) fn new(database: Database) -> Self {
        Self {
            database,
            stands: vec![UNKNOWN; usize::from(Slot::COUNT)],
            early: BTreeMap::new(),
            early_bytes: 0,
            ticks: 0,
            pause: Some(Break { cause: None, began: 0, leapt: 0 }),
            notices: VecDeque::new(),
        }
    }

    /// Whether [`Notice::Ready`] is still to come.
    pub(super) fn is_starting(&self) -> bool {
        self.pause.as_ref().is_some_and(|pause| pause.cause.is_none())
    }

    /// What comes from now on may be of another cluster, whose versions are its own.
    pub(super) fn forget(&mut self) {
        self.leap(Cause::Gap);
        self.stands.fill(UNKNOWN);
    }

    pub(super) fn take(&mut self, step: Step) {
        let (slot, (era, version)) = (step.slot, self.stands[step.slot.index()]);
        if step.era == era && step.from > version && self.pause.is_none() {
            return self.hold(step);
        }
        self.follow(step);
        while let Some(step) = self.take_due(slot) {
            self.follow(step);
        }
    }

    fn follow(&mut self, step: Step) {
        let stand = &mut self.stands[step.slot.index()];
        if (step.era, step.to) <= *stand {
            return;
        }
        let (era, version) = std::mem::replace(stand, (step.era, step.to));
        if step.era != era || step.from > version {
            self.leap(Cause::Gap);
        }
        for edit in step.edits {
            let stored = match edit.kind {
                EditKind::Put(stored) => Some(stored),
                EditKind::Delete => None,
                EditKind::Clear => return self.leap(Cause::Flushed),
                EditKind::Untold => return self.leap(Cause::Gap),
            };
            if self.pause.is_none() {
                let change = Change { key: edit.key, version: step.to.packed(), stored };
                self.notices.push_back(Notice::Change(change));
            }
        }
    }

    fn hold(&mut self, step: Step) {
        self.early.entry((step.slot, step.from, step.to)).or_insert_with(|| {
            self.early_bytes += step.bytes();
            (step, self.ticks)
        });
        if self.early_bytes > EARLY_BYTES_MAX {
            self.leap(Cause::Gap);
        }
    }

    fn take_due(&mut self, slot: Slot) -> Option<Step> {
        let (&key, (first, _)) = self.early.range((slot, Version::ZERO, Version::ZERO)..).next()?;
        if first.slot != slot || first.from > self.stands[slot.index()].1 {
            return None;
        }
        let (step, _) = self.early.remove(&key)?;
        self.early_bytes -= step.bytes();
        Some(step)
    }

    /// Something cannot be told: a break begins, or goes on.
    fn leap(&mut self, cause: Cause) {
        let now = self.ticks;
        self.pause.get_or_insert(Break { cause: Some(cause), began: now, leapt: now }).leapt = now;
        self.early_bytes = 0;
        for (step, _) in std::mem::take(&mut self.early).into_values() {
            let stand = &mut self.stands[step.slot.index()];
            *stand = (step.era, step.to).max(*stand);
        }
    }

    fn knows_all_slots(&self) -> bool {
        match self.database.slot() {
            Some(only) => self.stands[only.index()] != UNKNOWN,
            None => !self.stands.contains(&UNKNOWN),
        }
    }

    /// A round is over. `is_behind`: some node has more to say than it has said.
    pub(super) fn end_round(&mut self, is_behind: bool) {
        self.ticks += if is_behind { 1 } else { ROUND_TICKS };
        let is_late = |since: u64| self.ticks - since >= PATIENCE_TICKS;
        if let Some(Break { cause, began, leapt }) = self.pause {
            let is_calm = self.ticks - leapt >= CALM_TICKS && self.knows_all_slots();
            if is_calm || is_late(began) {
                self.pause = None;
                self.notices.push_back(cause.map_or(Notice::Ready, Notice::Reset));
            }
        } else if self.early.values().any(|(_, came)| is_late(*came)) {
            self.leap(Cause::Gap);
        }
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::watch::Edit;
    use proptest::prelude::*;

    use super::*;

    fn step(slot: Slot, to: u64) -> Step {
        let key = vec![slot.number() as u8];
        let edits = vec![Edit { database: Database::FIRST, key, kind: EditKind::Delete }];
        let [from, to] = [to - 1, to].map(Version::unpacked);
        Step { slot, era: Era::FIRST, from, to, edits }
    }

    fn told_in_the_end(order: &mut Order) -> Vec<Notice> {
        (0..2 * PATIENCE_TICKS / ROUND_TICKS).for_each(|_| order.end_round(false));
        order.notices.drain(..).collect()
    }

    /// Every slot stands at 1.
    fn ready() -> Order {
        let mut order = Order::new(Database::FIRST);
        Slot::all().for_each(|slot| order.take(step(slot, 1)));
        assert_eq!(told_in_the_end(&mut order), [Notice::Ready]);
        order
    }

    proptest! {
        #[test]
        fn steps_that_are_mixed_repeated_or_lost_come_once_and_in_order_or_as_a_reset(
            heard in prop::collection::vec((0..2_u8, 2..8_u64), 0..60),
        ) {
            let mut order = ready();
            for (slot, to) in &heard {
                order.take(step(Slot::of_hash((*slot).into()), *to));
            }
            let (told, mut has_gap) = (told_in_the_end(&mut order), false);
            for slot in 0..2 {
                let missing = (2..9).find(|to| !heard.contains(&(slot, *to))).unwrap();
                has_gap |= heard.iter().any(|(of, to)| *of == slot && *to > missing);
                let versions = told.iter().filter_map(|notice| match notice {
                    Notice::Change(change) if change.key == [slot] => Some(change.version),
                    _ => None,
                });
                prop_assert!(versions.eq(2..missing));
            }
            prop_assert_eq!(told.last() == Some(&Notice::Reset(Cause::Gap)), has_gap);
        }
    }

    #[test]
    fn a_whole_database_is_ready_once_its_one_slot_is_heard_of() {
        let database = Database::new(16).unwrap();
        let mut order = Order::new(database);
        order.take(step(database.home(b""), 1));
        (0..CALM_TICKS / ROUND_TICKS).for_each(|_| order.end_round(false));
        assert_eq!(order.notices, [Notice::Ready]);
    }

    #[test]
    fn a_new_era_in_all_slots_is_one_reset_and_the_old_one_is_heard_no_more() {
        let (mut order, era) = (ready(), Era::FIRST.0 + 1);
        Slot::all().for_each(|slot| order.take(Step { era: Era(era), ..step(slot, 2) }));
        assert_eq!(told_in_the_end(&mut order), [Notice::Reset(Cause::Gap)]);
        order.take(step(Slot::default(), 3));
        assert_eq!(told_in_the_end(&mut order), []);
    }
}
