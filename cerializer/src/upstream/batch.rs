//! Sends a batch of requests, grouped by node and lane, with failover.

pub(super) mod answers;

use std::rc::Rc;

use piccolo_schema::kv::Op;

pub(crate) use self::answers::Answers;
use self::answers::{AnswerCollector, RequestIndexAndSlot};
use super::answer::{Answer, Failure};
use super::cluster::{Cluster, NODES_TRIED_MAX, is_local_read, is_read};
use super::lane::Lane;
use super::local_reads::needs_leader;
use super::node::Node;
use super::routing::is_among;
use crate::key::Key;

/// One request of a batch.
pub(crate) trait Call {
    /// The request's key.
    fn key(&self) -> Key<'_>;
    /// The request's operation.
    fn op(&self) -> Op<'_>;
}

/// The calls that share one connection.
struct CallsForConnection {
    node: Rc<Node>,
    lane: Lane,
    /// Which calls of the batch go on this connection: the index and slot of each.
    requests: Vec<RequestIndexAndSlot>,
}

impl CallsForConnection {
    /// Queues these calls on the lane's connection, connecting first if needed, and does not wait
    /// for answers. If connecting fails, each call fails in `collector`.
    async fn send(&self, calls: &[impl Call], collector: &AnswerCollector) {
        let channel = match self.node.channel(self.lane) {
            Some(channel) => Ok(channel),
            None => Box::pin(self.node.get_or_connect_channel(self.lane)).await,
        };
        let requests = self.requests.clone();
        match channel {
            Ok(channel) => {
                channel.send_all(requests, |at| (calls[at].key(), calls[at].op()), collector);
            }
            Err(why) => requests
                .into_iter()
                .for_each(|request_ref| collector.fail(request_ref, why.clone())),
        }
    }
}

impl Cluster {
    /// Like [`Cluster::call`] for each of `calls`. All calls are sent before any is awaited, so
    /// that the calls for one node share a frame. They are executed in any order.
    pub(crate) async fn call_all(&self, calls: &[impl Call]) -> Answers {
        if let Some(node) = self.local_node()
            && calls.iter().all(|call| is_local_read(&call.op()))
            && let Some(answers) = Box::pin(self.try_local_node(read_all_at(node, calls))).await
        {
            return answers;
        }
        let mut answers = Answers::all_unanswered(calls.len());
        let mut unanswered: Vec<usize> = (0..calls.len()).collect();
        let mut failed = Vec::new();
        for _ in 0..NODES_TRIED_MAX {
            let collector = AnswerCollector::new(answers);
            let groups = self.group_calls_by_connection(calls, &unanswered, &failed);
            for group in &groups {
                group.send(calls, &collector).await;
            }
            answers = collector.wait_for_all().await;
            unanswered.clear();
            for CallsForConnection { node, requests, .. } in groups {
                let (before, sent) =
                    (unanswered.len(), requests.into_iter().map(RequestIndexAndSlot::index));
                unanswered
                    .extend(sent.filter(|&at| self.should_retry(&calls[at], answers.other(at))));
                failed.extend((unanswered.len() > before).then_some(node));
            }
            if unanswered.is_empty() {
                break;
            }
        }
        answers
    }

    /// Groups the calls at the indexes `unanswered` by node and lane. A call goes to its slot's
    /// leader, or to another node if the leader is unknown, dead or among `failed`.
    fn group_calls_by_connection(
        &self,
        calls: &[impl Call],
        unanswered: &[usize],
        failed: &[Rc<Node>],
    ) -> Vec<CallsForConnection> {
        let mut groups: Vec<CallsForConnection> = Vec::new();
        // A separate loop lets the CPU overlap several CRC computations.
        let slots: Vec<_> = unanswered.iter().map(|&at| calls[at].key().slot()).collect();
        for (&at, slot) in unanswered.iter().zip(slots) {
            let key = calls[at].key();
            let leader = self.leader(slot).filter(|leader| !is_among(leader, failed));
            let lane = self.choose_connection_lane(key, leader.is_some());
            let node = leader.unwrap_or_else(|| self.pick_untried_node(failed));
            let existing = groups
                .iter()
                .position(|group| Rc::ptr_eq(&group.node, &node) && group.lane == lane);
            let index = existing.unwrap_or_else(|| {
                groups.push(CallsForConnection {
                    node,
                    lane,
                    requests: Vec::with_capacity(unanswered.len()),
                });
                groups.len() - 1
            });
            groups[index]
                .requests
                .push(RequestIndexAndSlot::new(at, (!key.name.is_empty()).then_some(slot)));
        }
        groups
    }

    /// Updates the suspect slots from `answer`, which is `None` for a short entry. Returns whether
    /// to retry on another node.
    #[inline]
    fn should_retry(&self, call: &impl Call, answer: Option<&Result<Answer, Failure>>) -> bool {
        let Some(answer) = answer else {
            self.mark_slot_served(call.key());
            return false;
        };
        self.record_whether_slot_is_served(call.key(), answer);
        self.should_fail_over(answer, is_read(&call.op()))
    }
}

/// The answers of one node, if it has served all reads.
async fn read_all_at(node: Rc<Node>, calls: &[impl Call]) -> Option<Answers> {
    let collector = AnswerCollector::new(Answers::all_unanswered(calls.len()));
    let requests = (0..calls.len()).map(|at| RequestIndexAndSlot::new(at, None)).collect();
    CallsForConnection { node, lane: Lane::Forwarded, requests }.send(calls, &collector).await;
    let answers = collector.wait_for_all().await;
    (!(0..calls.len()).filter_map(|at| answers.other(at)).any(needs_leader)).then_some(answers)
}
