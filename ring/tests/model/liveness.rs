//! The liveness check: from a given state, every connected majority of working disks elects a
//! leader and commits a write, under one fair order of events.

use piccolo_ring::group::{Group, is_placeholder};
use piccolo_schema::ids::{NodeId, Version};

use crate::budget::Budget;
use crate::interned::fingerprint;
use crate::invariants::Violation;
use crate::replica::{Event, Interner};
use crate::script::Script;
use crate::world::{Action, World};
use crate::{IDS, NODES, node_of};

/// A check takes hundreds of steps, so a search checks one of this many states of the replicas.
const SAMPLE_INTERVAL: u64 = 64;

/// It also numbers the snapshots, whose ids must not repeat.
const BUDGET: Budget = Budget::each(150);

const ROUNDS_PER_NODE: usize = 4;

/// The write that must commit.
const FINAL_WRITE: u8 = 6;

impl World {
    pub(crate) fn is_liveness_sample(&self) -> bool {
        fingerprint(&self.slots[0].replicas).is_multiple_of(SAMPLE_INTERVAL)
    }

    /// Tries each set of nodes that should be able to serve without the others.
    pub(crate) fn check_liveness(&mut self, interner: &Interner) {
        let key = fingerprint(&(self.slots, self.epochs, self.durability, self.read_leases));
        let check = || {
            let sets = (1..1 << NODES).map(nodes_in);
            sets.filter(|it| self.has_majority(it)).find_map(|it| self.recover(interner, &it))
        };
        self.violation =
            self.violation.or_else(|| *interner.liveness.get_or_insert_with(key, check));
    }

    fn is_stalled(&self, node: NodeId) -> bool {
        self.replica(node_of(node)).disk.as_ref().is_some_and(|disk| disk.is_stalled)
    }

    fn group(&self, node: NodeId) -> Option<&Group> {
        self.replica(node_of(node)).group.as_ref()
    }

    /// Whether `nodes` have a working majority of the committed config, and of each config that one
    /// of them holds and that is not older.
    fn has_majority(&self, nodes: &[NodeId]) -> bool {
        let works = |voter: &&NodeId| {
            !is_placeholder(**voter)
                && nodes.iter().any(|node| node.directory() == voter.directory())
                && !self.is_stalled(**voter)
                && !self.group(**voter).is_some_and(has_discarded_entries)
        };
        let is_majority =
            |voters: &[NodeId]| voters.iter().filter(works).count() > voters.len() / 2;
        let (version, committed_voters) = self.slots[0].config;
        let configs = nodes.iter().filter_map(|node| self.group(*node)).map(Group::config);
        nodes.iter().all(|node| self.is_alive(node_of(*node)))
            && is_majority(&nodes_in(committed_voters))
            && configs.filter(|it| it.version >= version).all(|it| is_majority(&it.voters))
    }

    /// Ends all nodes but `nodes`, and runs their timers in turn. Stalled disks stay stalled.
    fn recover(&self, interner: &Interner, nodes: &[NodeId]) -> Option<Violation> {
        let mut script = Script { world: self.clone(), interner };
        script.lose_messages().world.budget = BUDGET;
        for node in IDS.into_iter().filter(|node| !nodes.contains(node)) {
            script.try_action(Action::Crash(node_of(node)));
        }
        for &node in nodes {
            // A diff to a node that never answers would hold up the others.
            let mut replica = script.world.replica(node_of(node)).clone();
            replica.diff = None;
            script.world.slots[0].replicas[usize::from(node_of(node))] = interner.intern(replica);
            if !self.is_stalled(node) {
                script.at(node, Event::RepairDisk);
            }
            for other in IDS {
                script.at(node, Event::Reconnect(node_of(other)));
            }
        }
        script.rebind(nodes).settle(nodes);
        for &node in nodes.iter().cycle().take(nodes.len() * ROUNDS_PER_NODE) {
            if self.read_leases.is_some() {
                script.world.run_permit_timers(interner);
                // A deposed leader may hear of the next term only from a placeholder's successor.
                script.at(node, Event::PassVote);
            }
            run_timers(&mut script, node, nodes);
            if script.world.slots[0].observed >> FINAL_WRITE & 1 == 1 {
                return script.world.violation;
            }
        }
        println!("{nodes:?} commit nothing:");
        for node in nodes {
            println!("{:?}", script.world.group(*node));
        }
        Some(Violation::Unavailable)
    }
}

/// A leader retransmits and takes a write. If there is none, `candidate` campaigns.
fn run_timers(script: &mut Script<'_>, candidate: NodeId, nodes: &[NodeId]) {
    let leads = |world: &World, node: NodeId| world.group(node).is_some_and(Group::is_leader);
    if !script.world.is_stalled(candidate) && !nodes.iter().any(|it| leads(&script.world, *it)) {
        script.at(candidate, Event::Campaign).settle(nodes);
        script.at(candidate, Event::CampaignWithoutMoreVoters).settle(nodes);
    }
    for &node in nodes {
        if leads(&script.world, node) && script.world.replica(node_of(node)).pending.is_empty() {
            script.at(node, Event::Write(FINAL_WRITE)).settle(nodes);
        }
        if script.world.group(node).is_some_and(|group| !group.is_quiet()) {
            script.at(node, Event::Tick).settle(nodes);
        }
    }
}

fn has_discarded_entries(group: &Group) -> bool {
    group.last() == Version::ZERO && !group.config().voters.is_empty()
}

/// The nodes whose bits are set.
fn nodes_in(set: u8) -> Vec<NodeId> {
    IDS.into_iter().filter(|node| set >> node_of(*node) & 1 == 1).collect()
}
