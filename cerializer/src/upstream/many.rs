//! Many requests at once.

use std::rc::Rc;

use piccolo_schema::kv::Op;

use super::answers::{Answers, Gathering};
use super::cluster::{Cluster, NODES_TRIED_MAX, is_read};
use super::node::Node;
use crate::key::Key;

/// What a node can be asked for.
pub trait Call {
    /// What it is about.
    fn key(&self) -> Key<'_>;
    /// What is to be done.
    fn op(&self) -> Op<'_>;
}

impl Cluster {
    /// As [`Cluster::call`] for each of `calls`. All are asked before any is waited for, so that
    /// those for one node share a frame; they are executed in any order.
    pub async fn call_all(&self, calls: &[impl Call]) -> Answers {
        let mut answers = Answers::missing(calls.len());
        let mut open: Vec<usize> = (0..calls.len()).collect();
        let mut failed = Vec::new();
        for _ in 0..NODES_TRIED_MAX {
            let gathering = Gathering::new(answers);
            let mut asked = Vec::with_capacity(open.len());
            for &at in &open {
                let call = &calls[at];
                let slot = call.key().slot();
                let owner = self.owner(slot).filter(|owner| !is_among(owner, &failed));
                let lane = self.lane(call.key(), owner.is_some());
                let node = owner.unwrap_or_else(|| self.any(&failed));
                let channel = match node.channel(lane) {
                    Some(channel) => Ok(channel),
                    None => Box::pin(node.open(lane)).await,
                };
                match channel {
                    Ok(channel) => {
                        channel.ask_into(call.key(), slot, call.op(), gathering.place(at));
                    }
                    Err(failure) => gathering.place(at).fill(Err(failure)),
                }
                asked.push(node);
            }
            answers = gathering.complete().await;
            for (at, node) in std::mem::take(&mut open).into_iter().zip(asked) {
                let call = &calls[at];
                let Some(answer) = answers.other(at) else {
                    self.trust(call.key());
                    continue;
                };
                self.doubt(call.key(), answer);
                if self.is_elsewhere(answer, is_read(&call.op())) {
                    open.push(at);
                    if !is_among(&node, &failed) {
                        failed.push(node);
                    }
                }
            }
            if open.is_empty() {
                break;
            }
        }
        answers
    }
}

fn is_among(node: &Rc<Node>, nodes: &[Rc<Node>]) -> bool {
    nodes.iter().any(|other| Rc::ptr_eq(other, node))
}
