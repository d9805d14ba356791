//! A transaction that another shard has sent here to be coordinated, and the answers to it.

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::Moment;

use crate::shard::env::ShardEnv;
use crate::shard::features::transactions::leader::submissions::Arrival;
use crate::shard::features::transactions::member::{Member, known_slots};
use crate::shard::mesh::work::{PeerWrite, Requester, RequestingShard, SlotRequestHeader};
use crate::shard::protocol::answer::{Answer, MALFORMED_REQUEST};
use crate::shard::protocol::failure::{Cause, Failure, Reason};
use crate::shard::protocol::step::{Condition, SequencePosition, StepAnswer, Submitted};

/// A transaction that has arrived in a `Submit` step.
#[derive(Debug)]
pub(crate) struct Submission {
    pub(crate) requester: Requester,
    pub(crate) source: RequestingShard,
    /// The request in which another node waits for it, if that node can cancel it.
    pub(crate) origin: Option<PeerWrite>,
    /// The slot to which it was sent.
    pub(crate) slot: Slot,
    pub(crate) database: Database,
    pub(crate) resp3: bool,
    pub(crate) member: Member,
    /// Its place among the transactions that its client has pipelined.
    pub(crate) position: Option<SequencePosition>,
    /// The slots of the keys that it names.
    pub(crate) slots: Vec<Slot>,
    /// The length of its request.
    pub(crate) bytes: usize,
    /// When its sender reports an unknown outcome, unless the request is renewed.
    pub(crate) deadline: Moment,
    /// From then on it joins no batch, so that its sender learns in time that it was not executed.
    pub(crate) expires_at: Moment,
}

impl Submission {
    /// Answers a malformed request instead.
    pub(crate) fn decode(env: &mut ShardEnv, arrival: Arrival) -> Option<Self> {
        let Arrival { head, requester, origin, kind, resp3, body, condition } = arrival;
        let SlotRequestHeader { slot, database, source, deadline, .. } = head;
        let (locator, now) = (&env.context.locator, env.context.now.moment);
        let Some(member) = Member::decode(locator, database, kind, &body) else {
            env.reply(requester, MALFORMED_REQUEST);
            return None;
        };
        Some(Self {
            requester,
            source,
            origin,
            slot,
            database,
            resp3,
            slots: known_slots(locator, member.commands.iter(), &member.watched),
            member,
            position: if let Condition::InSequence(at) = condition { Some(at) } else { None },
            bytes: body.len(),
            deadline,
            // The other half of its time is left to its sender, in case it goes back.
            expires_at: now + deadline.since(now) / 2,
        })
    }

    pub(crate) fn reply(&self, env: &mut ShardEnv, hot_slots: &[Slot], reply: &[u8]) {
        env.reply(self.requester, &Submitted::encode(hot_slots, reply));
    }

    pub(crate) fn fail(&self, env: &mut ShardEnv, failure: &Failure) {
        match failure.cause {
            // The sender must not take a script's text for an error of the cluster.
            Cause::Command | Cause::Refused(Reason::Discarded) => {
                self.reply(env, &[], &failure.reply);
            }
            _ => env.answer(self.requester, Answer::Failure(&failure.reply)),
        }
    }

    /// Lets its sender run it. It must not have changed anything.
    pub(crate) fn send_back(&self, env: &mut ShardEnv) {
        env.reply(self.requester, StepAnswer::Skipped.encode());
    }
}
