//! Many requests at once.

use std::rc::Rc;

use piccolo_schema::kv::Op;

use super::answer::{Answer, Failure};
use super::channel::Pending;
use super::cluster::{Cluster, NODES_TRIED_MAX, is_read};
use super::node::Node;
use crate::key::Key;

impl Cluster {
    /// As [`Cluster::call`] for each of `calls`. All are asked before any is waited for, so that
    /// those for one node share a frame; they are executed in any order.
    pub async fn call_all(&self, calls: &[(Key<'_>, Op<'_>)]) -> Vec<Result<Answer, Failure>> {
        let mut answers = vec![Err(Failure::Timeout); calls.len()];
        let mut open: Vec<usize> = (0..calls.len()).collect();
        let mut failed = Vec::new();
        for _ in 0..NODES_TRIED_MAX {
            let mut asked = Vec::with_capacity(open.len());
            for at in open.drain(..) {
                let (key, op) = calls[at];
                let owner = self.owner(key).filter(|owner| !is_among(owner, &failed));
                let lane = self.lane(key, owner.is_some());
                let node = owner.unwrap_or_else(|| self.any(&failed));
                asked.push((at, node.ask(lane, key, op).await, node));
            }
            for (at, pending, node) in asked {
                let (key, op) = &calls[at];
                answers[at] = answered(pending).await;
                self.doubt(*key, &answers[at]);
                if self.is_elsewhere(&answers[at], is_read(op)) {
                    open.push(at);
                    if !is_among(&node, &failed) {
                        failed.push(node);
                    }
                }
            }
        }
        answers
    }
}

async fn answered(pending: Result<Pending, Failure>) -> Result<Answer, Failure> {
    pending?.await.unwrap_or(Err(Failure::Timeout))
}

fn is_among(node: &Rc<Node>, nodes: &[Rc<Node>]) -> bool {
    nodes.iter().any(|other| Rc::ptr_eq(other, node))
}
