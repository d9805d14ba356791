//! One slot in its shard: entries, replica, and what waits for it.

use std::collections::VecDeque;

use piccolo_ring::group::Group;
use piccolo_schema::ids::Version;
use piccolo_schema::limits::ORDINARY_BYTES_MAX;
use piccolo_schema::time::{Moment, Now, UnixMillis};

use super::acknowledgement::Gated;
use crate::disk::stand::Stand;
use crate::shard::context::members::Members;
use crate::shard::mesh::work::{Asker, DEADLINE, Head, Source, Work};
use crate::store::tally::CountedTable;
use crate::store::{Tables, prefetch};

/// Bytes of work that a slot holds at most, but for one command of any length; more is refused to
/// the asker.
const HELD_BYTES_MAX: usize = 64 << 20;

/// One slot in its shard. Small, since there are thousands, and what is looked at for every
/// command comes first.
#[derive(Debug, Default)]
#[repr(C)]
pub(crate) struct Seat {
    pub(crate) table: CountedTable,
    pub(crate) group: Option<Box<Group>>,
    /// Replies that wait for a commit.
    pub(crate) gated: Gated,
    /// What only slots on the move have.
    pub(crate) moving: Option<Box<Moving>>,
}

/// What waits for a slot on the move.
#[derive(Debug, Default)]
pub(crate) struct Moving {
    /// A snapshot being built.
    pub(crate) aside: Tables,
    /// Work that waits until it is known who serves, or for the next turn.
    held: VecDeque<Held>,
    held_bytes: usize,
    /// Per asker, the round of bounces below which its requests are bounced still.
    fences: Vec<Fence>,
    /// Writes wait for [a second voter](super::second_copy).
    pub(super) lacks_copy: bool,
}

impl Moving {
    fn is_idle(&self) -> bool {
        self.held.is_empty() && self.fences.is_empty() && self.aside.is_empty()
    }
}

/// Requests of one asker below a round of bounces are bounced still.
#[derive(Debug)]
struct Fence {
    source: Source,
    round: u32,
    raised: Moment,
    /// By [`link_of`]: whether the link may still deliver requests sent behind a bounced one.
    links: [bool; 2],
}

/// Which of a peer's two links carries this work: 0 for the ordinary link, 1 for the bulk link.
fn link_of(work: &Work<'_>) -> usize {
    usize::from(work.body.len() > ORDINARY_BYTES_MAX)
}

/// Work that waits.
#[derive(Debug)]
pub(crate) struct Held {
    head: Head,
    body: Vec<u8>,
    pub(crate) asker: Asker,
}

impl Held {
    /// Whether its asker has given it up.
    pub(super) fn is_late(&self, now: Moment) -> bool {
        self.head.until <= now
    }

    pub(crate) fn work(&self) -> Work<'_> {
        Work { head: self.head, body: &self.body }
    }
}

impl Seat {
    /// Where its replica stands, if it has one that holds anything.
    #[inline]
    pub(crate) fn stand(&self) -> Option<Stand> {
        let group = self.group.as_ref().filter(|group| group.last() > Version::ZERO)?;
        Some(Stand { era: group.era(), last: group.last() })
    }

    /// The size of the slot decides how many changes its replica keeps in a backlog.
    #[inline]
    pub(super) fn tell_group_its_size(&mut self) {
        if let Some(group) = &mut self.group {
            group.set_slot_bytes(self.table.bytes());
        }
    }

    /// Whether this is the place to bring work to: it is executed here, or waits here.
    #[inline]
    pub(crate) fn takes(&self) -> bool {
        self.group.as_ref().is_some_and(|group| group.serves() || group.holds())
    }

    /// Whether the slot is led here and needs no more care than executing a command: it is led
    /// alone, or the command only reads what is settled.
    #[expect(clippy::inline_always, reason = "a call costs every command 10 instructions")]
    #[inline(always)]
    pub(super) fn is_plain(&mut self, writes: bool, now: Now, members: &Members) -> bool {
        self.moving.is_none() && self.group.as_ref().is_some_and(|group| group.is_alone())
            || !writes && self.is_settled(now.wall) && self.may_serve(now.moment, members)
    }

    /// Asks the processor for the seat itself, which lies in two lines of its cache.
    #[inline]
    pub(crate) fn prefetch_itself(&self) {
        prefetch(&self.table);
        prefetch(&self.moving);
    }

    /// Asks the processor for what [`Self::is_plain`] looks at, and for the bucket of a hash.
    #[inline]
    pub(crate) fn prefetch(&self, hash: u64) {
        self.table.open.prefetch_bucket(hash);
        if let Some(group) = &self.group {
            prefetch(&**group);
        }
    }

    /// Whether nothing waits here, and all that there is is committed and has not ended: then a
    /// leader that may serve answers what only reads at once.
    #[inline]
    pub(crate) fn is_settled(&self, wall: UnixMillis) -> bool {
        self.group.as_ref().is_some_and(|group| group.committed() == group.last())
            && self.table.open.first_expiry().is_none_or(|at| at > wall)
            && self.gated.is_empty()
            && self.moving.as_ref().is_none_or(|moving| moving.is_idle())
    }

    /// Whether the slot is led here, and nobody else can lead it now.
    #[inline]
    pub(super) fn may_serve(&mut self, now: Moment, members: &Members) -> bool {
        let Some(group) = &mut self.group else { return false };
        let until = |voter, epoch| members.bonds.counts_until(voter, epoch);
        group.is_alone() || group.serves() && group.is_leased(now, until)
    }

    pub(super) fn moving(&mut self) -> &mut Moving {
        self.moving.get_or_insert_default()
    }

    /// Whether a request has been overtaken by a bounce of its asker's: then it is bounced too.
    /// One that has seen the bounce lifts the fence for its own link only, since it may have
    /// overtaken older requests on the other link.
    pub(super) fn fenced(&mut self, work: &Work<'_>) -> bool {
        let Some(moving) = &mut self.moving else { return false };
        let source = work.head.source;
        let Some(at) = moving.fences.iter().position(|fence| fence.source == source) else {
            return false;
        };
        let fence = &mut moving.fences[at];
        if work.head.fence < fence.round {
            return true;
        }
        fence.links[link_of(work)] = false;
        if fence.links == [false; 2] {
            moving.fences.swap_remove(at);
        }
        false
    }

    /// Remembers that a request of this asker was bounced.
    pub(super) fn raise_fence(&mut self, work: &Work<'_>, now: Moment) {
        let fences = &mut self.moving().fences;
        let (source, round) = (work.head.source, work.head.fence.wrapping_add(1));
        let at = fences.iter().position(|known| known.source == source).unwrap_or(fences.len());
        if at == fences.len() {
            fences.push(Fence { source, round, raised: now, links: [false; 2] });
        }
        let fence = &mut fences[at];
        (fence.round, fence.raised) = (fence.round.max(round), now);
        fence.links[link_of(work)] = true;
    }

    /// Whether work waits here already: what comes later must wait behind it.
    pub(super) fn has_held(&self) -> bool {
        self.moving.as_ref().is_some_and(|moving| !moving.held.is_empty())
    }

    /// Keeps work until it is known who serves. Returns false if too much waits already.
    pub(crate) fn hold(&mut self, work: &Work<'_>, asker: Asker) -> bool {
        let moving = self.moving();
        if !moving.held.is_empty() && moving.held_bytes + work.body.len() > HELD_BYTES_MAX {
            return false;
        }
        moving.held_bytes += work.body.len();
        moving.held.push_back(Held { head: work.head, body: work.body.to_vec(), asker });
        true
    }

    /// Bytes of held work whose asker has given it up.
    pub(crate) fn held_in_vain(&self, now: Moment) -> usize {
        let held = self.moving.iter().flat_map(|moving| &moving.held);
        held.filter(|held| held.is_late(now)).map(|held| held.body.len()).sum()
    }

    /// Takes out work whose asker has given it up. It lies at the front: all have the same time,
    /// but for the largest.
    pub(super) fn take_late(&mut self, now: Moment) -> Option<Held> {
        self.moving.as_ref()?.held.front().filter(|held| held.is_late(now))?;
        self.take_held()
    }

    /// The work that has waited longest.
    pub(super) fn first_held(&self) -> Option<Work<'_>> {
        self.moving.as_ref()?.held.front().map(Held::work)
    }

    /// Takes out the work that has waited longest.
    pub(super) fn take_held(&mut self) -> Option<Held> {
        let moving = self.moving.as_mut()?;
        let held = moving.held.pop_front()?;
        moving.held_bytes -= held.body.len();
        Some(held)
    }

    /// Forgets fences that nothing can be behind any more: what was sent before them has been
    /// given up by its asker.
    pub(crate) fn lower_fences(&mut self, now: Moment) {
        if let Some(moving) = &mut self.moving {
            moving.fences.retain(|fence| now.since(fence.raised) < 4 * DEADLINE);
            self.calm();
        }
    }

    /// Whether writes wait for a second voter.
    #[inline]
    pub(super) fn lacks_copy(&self) -> bool {
        self.moving.as_ref().is_some_and(|moving| moving.lacks_copy)
    }

    /// Whether `work` is such a write. To delete in an empty slot changes nothing: a flush would
    /// have all slots copied first.
    #[inline]
    pub(super) fn needs_copy_for(&self, work: &Work<'_>) -> bool {
        self.lacks_copy() && if self.table.is_empty() { work.may_create() } else { work.writes() }
    }

    /// Writes wait for none.
    pub(super) fn expect_no_copy(&mut self) {
        if let Some(moving) = &mut self.moving {
            moving.lacks_copy = false;
            self.calm();
        }
    }

    /// Drops what only a moving slot has, if nothing of it is in use.
    pub(super) fn calm(&mut self) {
        if self.moving.as_ref().is_some_and(|moving| moving.is_idle() && !moving.lacks_copy) {
            self.moving = None;
        }
    }
}
