//! The queue of a node's outputs.

use std::collections::VecDeque;

use super::{NodeAction, NodeState};
use crate::interface::{ClusterView, Conditions};

/// Work for the node's driver. Each shard must get views and control messages in this order.
#[derive(Clone, Debug)]
pub enum NodeOutput {
    /// Pass this to [`Shard::set_view`](crate::shard::Shard::set_view) of every shard.
    View(ClusterView),
    /// Perform this action.
    Action(NodeAction),
}

#[derive(Debug, Default)]
pub(super) struct Outputs {
    queue: VecDeque<NodeOutput>,
    /// The last view that the driver has taken, with the latest conditions.
    pub(super) view: ClusterView,
}

impl Outputs {
    pub(super) fn push(&mut self, action: NodeAction) {
        self.queue.push_back(NodeOutput::Action(action));
    }

    pub(super) fn extend(&mut self, actions: impl IntoIterator<Item = NodeAction>) {
        self.queue.extend(actions.into_iter().map(NodeOutput::Action));
    }

    pub(super) fn push_view(&mut self, node: &NodeState) {
        self.queue.push_back(NodeOutput::View(ClusterView {
            members: node.members.clone(),
            unstored_peers: node.unstored_peers.clone(),
            retired_nodes: node.retired_nodes.clone(),
            target: node.target.clone(),
            is_rebalancing_paused: node.is_rebalancing_paused(),
            conditions: self.view.conditions.clone(),
        }));
    }

    /// New conditions overtake all that is queued: a shard must know that its time is unchecked
    /// before it enters the cluster, and of earlier grants before it has a peer to vote for.
    pub(super) fn set_conditions(&mut self, conditions: Conditions) {
        if conditions != self.view.conditions {
            self.view.conditions = conditions;
            self.queue.push_front(NodeOutput::View(self.view.clone()));
        }
    }

    pub(super) fn next_output(&mut self, holds_shards: bool) -> Option<NodeOutput> {
        let mut output = self.queue.remove(self.next_index(holds_shards)?)?;
        if let NodeOutput::View(view) = &mut output {
            view.conditions.clone_from(&self.view.conditions);
            self.view.clone_from(view);
        }
        Some(output)
    }

    fn next_index(&self, holds_shards: bool) -> Option<usize> {
        use NodeOutput::{Action, View};
        let is_for_shards = |it: &_| matches!(it, View(_) | Action(NodeAction::Control(_)));
        self.queue.iter().position(|it| !holds_shards || !is_for_shards(it))
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::ids::ClusterId;

    use super::*;
    use crate::shard::Control;

    /// An entry into the cluster and a first view, after which the conditions have changed.
    fn entering() -> Outputs {
        let mut outputs = Outputs::default();
        outputs.push(NodeAction::Control(Control::Found(ClusterId(1))));
        outputs.queue.push_back(NodeOutput::View(ClusterView::default()));
        outputs.set_conditions(Conditions { is_time_unchecked: true, ..Conditions::default() });
        outputs
    }

    #[test]
    fn no_output_reaches_a_shard_under_older_conditions() {
        let mut outputs = entering();
        assert!(outputs.next_output(true).is_none());
        let unchecked = std::iter::from_fn(|| outputs.next_output(false)).map(|it| match it {
            NodeOutput::View(view) => Some(view.conditions.is_time_unchecked),
            NodeOutput::Action(_) => None,
        });
        assert_eq!(unchecked.collect::<Vec<_>>(), [Some(true), None, Some(true)]);
    }
}
