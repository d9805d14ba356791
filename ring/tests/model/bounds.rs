//! The initial state of a model and the bounds of its state space.

use piccolo_ring::group::DiskMode;
use piccolo_schema::ids::NodeId;

use crate::budget::Budget;
use crate::diff::Diff;
use crate::disk::{CallerRule, Disk};
use crate::read_leases::PermitBounds;
use crate::replica::{Event, Interner, Replica};
use crate::script::Script;
use crate::world::{Action, SLOTS, World};
use crate::{IDS, NODES, node_of};

/// The first three nodes.
pub(crate) const THREE: &[NodeId] = IDS.first_chunk::<3>().unwrap();

/// The first four nodes.
pub(crate) const FOUR: &[NodeId] = IDS.first_chunk::<4>().unwrap();

/// The budget of a script. It also numbers the snapshots, whose ids must not repeat.
const SCRIPT_BUDGET: Budget = Budget::each(200);

/// Rounds after which a slot has every replica that it should have.
const ROUNDS: u8 = 40;

/// The write that every replica holds in the initial state.
pub(crate) const INITIAL_WRITE: u8 = 7;

/// The initial state of a model and the bounds of its state space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    pub(crate) name: &'static str,
    pub(crate) slots: usize,
    /// The initial voters, the leader first.
    pub(crate) voters: &'static [NodeId],
    /// The initial voters and learners.
    pub(crate) members: &'static [NodeId],
    /// The target placement, toward which leaders migrate the slot.
    pub(crate) desired: &'static [NodeId],
    /// The nodes that may campaign.
    pub(crate) candidates: &'static [NodeId],
    /// The nodes that may crash and lose their state.
    pub(crate) may_crash: &'static [NodeId],
    /// The highest term.
    pub(crate) term_max: u32,
    /// The maximum number of messages in flight. With one more, any one of them is lost.
    pub(crate) in_flight_max: usize,
    /// Followers keep a backlog.
    pub(crate) has_large_slots: bool,
    /// Snapshots are diffs, and the fourth node starts with the disk of the third.
    pub(crate) has_diffs: bool,
    /// Whether no write may be acknowledged by one replica.
    pub(crate) needs_two_voters: bool,
    /// The fsync policy of each node that has a disk. Models with disks have one slot.
    pub(crate) disks: [Option<DiskMode>; NODES],
    /// The nodes that may restart from their disk, or whose disk may stall.
    pub(crate) may_restart: &'static [NodeId],
    pub(crate) broken_rule: Option<CallerRule>,
    /// `None` if followers serve no reads. Models with permits have one slot.
    pub(crate) permits: Option<PermitBounds>,
    /// What happens before the search begins, outside the budget.
    pub(crate) script: fn(&mut Script<'_>),
    pub(crate) budget: Budget,
}

impl Bounds {
    pub(crate) fn has_disks(&self) -> bool {
        self.disks.iter().any(Option::is_some)
    }

    pub(crate) fn checks_liveness(&self) -> bool {
        self.has_disks() || self.permits.is_some()
    }

    /// The world after the script. Before it, the first node leads every slot, and all others are
    /// up to date.
    pub(crate) fn initial_state(&self, interner: &Interner) -> World {
        let nodes = self.members.iter().chain(self.desired).map(|id| node_of(*id) + 1).max();
        let mut world = World::new(interner, self.slots, nodes.unwrap());
        for (replica, policy) in world.slots[0].replicas.iter_mut().zip(self.disks) {
            let disk = policy.map(|policy| Disk::new(policy, self.broken_rule));
            *replica = interner.intern(Replica { disk, ..(**replica).clone() });
        }
        run_until_stable(&mut world, interner, Some(self.voters));
        if self.members != self.voters {
            // One step adds the learner. The next step would promote it.
            apply_at_leaders(&mut world, interner, Event::Rebalance(self.members));
            run_until_stable(&mut world, interner, None);
        }
        apply_at_leaders(&mut world, interner, Event::Write(INITIAL_WRITE));
        apply_at_leaders(&mut world, interner, Event::RequestFsyncs);
        run_until_stable(&mut world, interner, None);
        if self.has_diffs {
            enable_diffs(&mut world, interner);
        }
        world.set_budget(SCRIPT_BUDGET, self.needs_two_voters);
        if let Some(PermitBounds { broken_rule, .. }) = self.permits {
            world.set_permit_bounds(
                interner,
                PermitBounds { broken_rule, ..PermitBounds::each(u8::MAX) },
            );
        }
        let mut script = Script { world, interner };
        (self.script)(&mut script);
        script.world.budget = self.budget;
        if let Some(permits) = self.permits {
            script.world.set_permit_bounds(interner, permits);
        }
        script.world
    }
}

fn enable_diffs(world: &mut World, interner: &Interner) {
    let replicas = &mut world.slots[0].replicas;
    let disk = replicas[2].group.as_ref().map(|it| ((it.era(), it.last()), replicas[2].entries));
    for interned in replicas {
        let mut replica = (**interned).clone();
        replica.diff.insert(Diff::default()).inactive = disk.filter(|_| replica.group.is_none());
        *interned = interner.intern(replica);
    }
}

/// Applies `event` at the leader of each slot.
fn apply_at_leaders(world: &mut World, interner: &Interner, event: Event) {
    for slot in 0..SLOTS as u8 {
        let action = Action::Event { slot, node: 0, event, expired: false };
        if let Some(next) = world.after(interner, action) {
            *world = next;
        }
    }
}

/// Runs all due work and delivers all messages, until the slots are stable.
fn run_until_stable(world: &mut World, interner: &Interner, desired: Option<&'static [NodeId]>) {
    for round in 0..ROUNDS {
        if let Some(desired) = desired {
            apply_at_leaders(world, interner, Event::Rebalance(desired));
        }
        for event in
            [Event::OpenSnapshot(u8::MAX - round), Event::SendChunk, Event::SendChunk, Event::Tick]
        {
            apply_at_leaders(world, interner, event);
        }
        let mut script = Script { world: world.clone(), interner };
        script.deliver_and_fsync(&IDS);
        *world = script.world;
    }
    assert_eq!(world.violation, None);
}
