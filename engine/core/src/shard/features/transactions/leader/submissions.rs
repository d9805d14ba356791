//! Passes the `Submit` steps that a leader has accepted to the shard's coordinators, and also the
//! messages about submitted transactions.

use piccolo_schema::ids::NodeId;
use piccolo_schema::link::RequestKind;
use piccolo_schema::shard_message::ShardMessage;

use crate::shard::env::ShardEnv;
use crate::shard::mesh::work::{PeerWrite, Requester, ReturnAddress, SlotRequestHeader};
use crate::shard::protocol::step::{Commands, Condition, StepAnswer};

/// A `Submit` step. Only a coordinator can decode its commands.
#[derive(Debug)]
pub(crate) struct Arrival {
    pub(crate) head: SlotRequestHeader,
    pub(crate) requester: Requester,
    pub(crate) origin: Option<PeerWrite>,
    pub(crate) kind: RequestKind,
    pub(crate) resp3: bool,
    pub(crate) body: Vec<u8>,
    pub(crate) condition: Condition,
}

/// The requests of one turn. The first one starts the task that takes them all.
#[derive(Debug, Default)]
pub(crate) struct Submissions {
    pub(crate) steps: Vec<Arrival>,
    /// Each has the node that has sent it.
    pub(crate) messages: Vec<(ShardMessage, NodeId, Requester)>,
}

impl Submissions {
    pub(crate) fn add(
        &mut self,
        env: &mut ShardEnv,
        head: &SlotRequestHeader,
        &Commands { kind, format, body, condition }: &Commands<'_>,
        requester: Requester,
        origin: Option<PeerWrite>,
    ) {
        let (head, resp3, body) = (*head, format.resp3, body.to_vec());
        self.start_task_if_empty(env);
        self.steps.push(Arrival { head, requester, origin, kind, resp3, body, condition });
    }

    pub(crate) fn add_message(
        &mut self,
        env: &mut ShardEnv,
        message: ShardMessage,
        from: NodeId,
        requester: Requester,
    ) {
        self.start_task_if_empty(env);
        self.messages.push((message, from, requester));
    }

    fn start_task_if_empty(&self, env: &mut ShardEnv) {
        if self.steps.is_empty() && self.messages.is_empty() {
            let address = ReturnAddress::Submissions;
            env.reply(Requester { shard: env.context.index, address }, StepAnswer::Done.encode());
        }
    }
}
