//! No more is asked than the others answer. Questions that pile up on a narrow link, or before a
//! node that is short of processor, would all be answered too late to count.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use piccolo_schema::ids::{NodeId, Slot};
use piccolo_schema::time::Moment;

/// Time without a question or an answer after which what is open counts as lost: links break, and
/// a node that knows other members says nothing.
const SILENCE: Duration = Duration::from_millis(500);

/// The questions of a shard that are on their way.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// To each node, the oldest first.
    open: BTreeMap<NodeId, VecDeque<Slot>>,
    stirred: Moment,
}

impl Window {
    pub(super) fn asked(&mut self, node: NodeId, slot: Slot, now: Moment) {
        self.open.entry(node).or_default().push_back(slot);
        self.stirred = now;
    }

    /// A link keeps its order: what was asked before has arrived, too, or never will.
    pub(super) fn answered(&mut self, node: NodeId, slot: Slot, now: Moment) {
        if let Some(open) = self.open.get_mut(&node)
            && let Some(place) = open.iter().position(|asked| *asked == slot)
        {
            open.drain(..=place);
            self.stirred = now;
        }
    }

    /// Questions that may still be asked of every node, if each is to have `size` open at most.
    pub(super) fn room(&mut self, size: usize, present: &[NodeId], now: Moment) -> usize {
        let is_silent = now.since(self.stirred) >= SILENCE;
        self.open.retain(|node, _| !is_silent && present.contains(node));
        size.saturating_sub(self.open.values().map(VecDeque::len).max().unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);
    const NOW: Moment = Moment(1);

    fn with_ten_open() -> Window {
        let mut window = Window::default();
        Slot::all().take(10).for_each(|slot| window.asked(NODE, slot, NOW));
        assert_eq!(window.room(10, &[NODE], NOW), 0);
        window
    }

    #[test]
    fn an_answer_frees_the_room_of_questions_that_were_lost_before_it() {
        let mut window = with_ten_open();
        window.answered(NODE, Slot::new(7).unwrap(), NOW);
        assert_eq!(window.room(10, &[NODE], NOW), 8);
    }

    #[test]
    fn a_node_that_is_gone_or_talks_of_other_slots_holds_nobody_up() {
        assert_eq!(with_ten_open().room(10, &[], NOW), 10);
        let mut window = with_ten_open();
        window.answered(NODE, Slot::new(99).unwrap(), NOW + SILENCE);
        assert_eq!(window.room(10, &[NODE], NOW + SILENCE), 10);
    }
}
