//! How a node leaves its cluster: it gives away what it holds, waits for clients to hear, and goes.

use std::time::Duration;

use piccolo_gossip::{Member, State};
use piccolo_schema::time::Moment;

use super::{Keeps, Node, NodeAction, Observed, Stop, advice};
use crate::plural::counted;

/// How long a node that leads nothing any more still says where its slots went. Clients of a
/// Redis Cluster hear of a move only by asking in the wrong place: most learn the whole map from
/// the first MOVED, so this is time for the slowest to ask once.
const FAREWELL: Duration = Duration::from_secs(2);

/// How long a node that leads nothing any more stays if no client needs to hear: time for whoever
/// asked it to leave to see that it holds nothing any more.
const GLANCE: Duration = Duration::from_millis(500);

impl Node {
    /// Begins to give away what this node does, to stop when that is done. `returns`: it will be
    /// started anew soon, so that nobody takes its place on the ring before the grace is over, and
    /// no copies are made elsewhere, but of what only this node has.
    pub fn leave(&mut self, now: Moment, returns: bool) {
        self.gossip.leave(now, returns);
        if !std::mem::replace(&mut self.leaving, true) {
            self.stale = true;
            self.pump(now);
            // Who is not in a cluster, or alone in it, has nowhere to move anything.
            if !self.gossip.cluster().is_some() || self.nobody_is_left() {
                self.depart_alone(now);
            }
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
        if self.leaving && self.farewell_over(now) {
            self.depart(now);
        } else if self.leaving && self.nobody_is_left() {
            self.depart_alone(now);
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
