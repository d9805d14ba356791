//! How a node leaves its cluster: it gives away what it holds, waits for clients to hear, and goes.

use std::time::Duration;

use piccolo_gossip::{Member, State};
use piccolo_schema::time::Moment;
use serde::{Deserialize, Serialize};

use super::{Keeps, Node, NodeAction, Observed, Stop, advice};
use crate::plural::{counted, in_a_row};

/// How long a node that leads nothing any more still says where its slots went. Clients of a
/// Redis Cluster hear of a move only by asking in the wrong place: most learn the whole map from
/// the first MOVED, so this is time for the slowest to ask once.
const FAREWELL: Duration = Duration::from_secs(2);

/// How long a node that leads nothing any more stays if no client needs to hear: time for whoever
/// asked it to leave to see that it holds nothing any more.
const GLANCE: Duration = Duration::from_millis(500);

/// Why a leave makes no progress.
const NO_TAKER: &str = "no other member is alive to take the slots: start one";

/// How far a node is with leaving or stopping.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Departure {
    /// Slots that the node still holds, or that no other disk is known to have.
    pub slots_left: u32,
    /// Slots of which the node holds the only replica.
    pub slots_without_other_replica: u32,
    /// Whether the node remains a member, so that the cluster expects it to restart.
    pub stays_member: bool,
    /// Whether the other fields are final: the process is about to exit.
    pub finished: bool,
    /// What an operator has to fix before the slots can move.
    pub blocked_because: Option<String>,
}

impl Node {
    /// Begins to give away what this node does, to stop when that is done. `returns`: it will be
    /// started anew soon, so that nobody takes its place on the ring before the grace is over, and
    /// no copies are made elsewhere, but of what only this node has. Otherwise the node serves
    /// until other members hold all its slots, however long that takes.
    pub fn leave(&mut self, now: Moment, returns: bool) {
        self.stopping |= returns;
        self.gossip.leave(now, returns);
        if !std::mem::replace(&mut self.leaving, true) {
            self.stale = true;
            self.pump(now);
            // Who is not in a cluster, or alone in it, has nowhere to move anything.
            if !self.gossip.cluster().is_some() || (self.stopping && self.nobody_is_left()) {
                self.depart_alone(now);
            }
        }
    }

    /// How far the node is, once it was asked to leave or stop.
    pub fn departure(&self) -> Option<Departure> {
        let Observed { replicas, shelved, sole, .. } = self.observed;
        self.leaving.then(|| Departure {
            slots_left: (replicas + shelved) as u32,
            slots_without_other_replica: sole as u32,
            stays_member: self.gossip.me().returns,
            finished: self.stopped,
            blocked_because: self.leave_blocked_because(),
        })
    }

    fn leave_blocked_because(&self) -> Option<String> {
        if self.stopped || self.observed.replicas + self.observed.shelved == 0 {
            return None;
        }
        let unlinked = self.unlinked_names();
        if unlinked.is_empty() {
            self.nobody_is_left().then(|| NO_TAKER.to_owned())
        } else {
            Some(format!("the link to {} is down: see `piccolo status`", in_a_row(&unlinked)))
        }
    }

    /// Gives up moving slots away: the time for it is over. Says good-bye all the same, so that
    /// the others need not find out that this node is gone.
    pub fn abandon(&mut self, now: Moment) {
        if self.nobody_is_left() {
            return self.depart_alone(now);
        }
        let slots = self.observed.sole as usize;
        let left = counted(slots, "slot has", "slots have");
        let told = format!("{left} not moved away: lost with this node, with their keys");
        self.depart_with(now, (slots > 0).then_some(told));
    }

    /// Departs if it is leaving and has nothing left to wait for.
    pub(super) fn depart_if_done(&mut self, now: Moment) {
        if !self.leaving {
            return;
        }
        if self.farewell_over(now) {
            self.depart(now);
        } else if self.stopping && self.nobody_is_left() {
            self.depart_alone(now);
        } else if let Some(reason) = self.leave_blocked_because()
            && self.warnings.blocked_leave_is_due(now)
        {
            let text = format!("this node cannot leave yet, and keeps serving: {reason}");
            self.actions.push_back(NodeAction::Warn(text));
        }
    }

    /// Whether nobody can take slots, now or soon.
    fn nobody_is_left(&self) -> bool {
        let me = self.gossip.me().id;
        let comes = |m: &Member| m.id != me && m.state.is_live() && m.said == State::Joining;
        // Who waits for a roll call takes nothing before that.
        let waits = self.register.is_resuming && self.observed.replicas == 0;
        self.seats.are_empty() && (waits || !self.gossip.members().any(comes))
    }

    /// Whether everything is moved out, and clients had time to hear where to.
    fn farewell_over(&mut self, now: Moment) -> bool {
        let unsaved = if self.gossip.me().returns { 0 } else { self.observed.shelved };
        if !self.wish.settled || self.observed.replicas + unsaved > 0 {
            self.empty_since = None;
            return false;
        }
        let since = *self.empty_since.get_or_insert(now);
        let long_enough = if self.observed.visitors == 0 { GLANCE } else { FAREWELL };
        now.since(since) >= long_enough
    }

    /// Departs since nobody is there to take what is left.
    fn depart_alone(&mut self, now: Moment) {
        let Observed { replicas: held, sole, .. } = self.observed;
        let told = advice::last_of_all(sole as usize, held as usize);
        self.depart_with(now, told);
    }

    /// Departs with what it holds, and says so if that is lost.
    fn depart_with(&mut self, now: Moment, told: Option<String>) {
        if self.stopped {
            return;
        }
        let held = (self.observed.replicas + self.observed.shelved) as usize;
        if self.config.keeps != Keeps::Keys {
            self.actions.extend(told.map(NodeAction::Warn));
        } else if held > 0 && !self.gossip.me().returns {
            self.gossip.stay_expected(now);
            self.actions.push_back(NodeAction::Warn(advice::stays_expected(held)));
        }
        self.depart(now);
    }

    fn depart(&mut self, now: Moment) {
        if !std::mem::replace(&mut self.stopped, true) {
            self.gossip.left(now);
            self.pump(now);
            self.actions.push_back(NodeAction::Stop(Stop::Left));
        }
    }
}
