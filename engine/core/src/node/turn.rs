//! Lets one member after the other propose a change that all of them see as due.

use std::time::Duration;

use piccolo_gossip::Member;
use piccolo_schema::time::Moment;

use super::NodeState;

/// How long a node leaves a change to each node before it.
const TURN: Duration = Duration::from_secs(1);

/// The changes that are due, and since when.
#[derive(Debug)]
pub(super) struct Turn<Change> {
    due: Vec<Change>,
    due_since: Moment,
}

impl<Change> Default for Turn<Change> {
    fn default() -> Self {
        Self { due: Vec::new(), due_since: Moment::default() }
    }
}

impl<Change: Clone + PartialEq> Turn<Change> {
    /// Returns `due` once the members with earlier names have had their turns, and else nothing.
    pub(super) fn wait(&mut self, due: Vec<Change>, state: &NodeState, now: Moment) -> Vec<Change> {
        if self.due != due {
            (self.due, self.due_since) = (due, now);
        }
        if self.due.is_empty() || !state.counts_toward_majority(state.gossip.me()) {
            return Vec::new();
        }
        let earlier = state.members().take_while(|it| it.id != state.me());
        let proposes =
            |it: &&Member| state.counts_toward_majority(it) && state.has_recent_reply(it.id);
        let is_own_turn =
            now.since(self.due_since) >= TURN * earlier.filter(proposes).count() as u32;
        if is_own_turn { self.due.clone() } else { Vec::new() }
    }
}
