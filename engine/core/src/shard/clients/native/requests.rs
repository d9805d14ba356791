//! Dispatches the requests of native clients.

use piccolo_command::native::write_command;
use piccolo_command::number::{NATIVE_SCAN, NATIVE_TOPOLOGY, OTHER};
use piccolo_schema::kv::{Answer, Op, Reason, Refusal, Request, Value};
use piccolo_schema::link::RequestKind;

use super::answer::{AnswerKind, answer};
use super::state::{PendingFormat, number_of};
use crate::shard::clients::Clients;
use crate::shard::clients::connection::Connection;
use crate::shard::clients::session::Pause;
use crate::shard::clients::topology::native_topology;
use crate::shard::env::ShardEnv;
use crate::shard::slots::Slots;
use crate::shard::task::SlotRequest;
use crate::shard::transport::ConnectionId;
use crate::stats::calls::CallResult;

impl Clients {
    /// Dispatches a request. Returns false if it must wait.
    pub(super) fn dispatch_request(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        connection_id: ConnectionId,
        request: &Request<'_>,
        value: &[u8],
    ) -> bool {
        let is_admitted = self.admits_request(connection_id, is_write(&request.op));
        let Some(session) = self.connections.session(connection_id).filter(|_| is_admitted) else {
            return false;
        };
        let taken = match request.op {
            Op::Scan(scan) => {
                session.running_command = Some(NATIVE_SCAN);
                self.start_scan(&mut env.context, connection_id, request.id, &scan)
            }
            Op::Topology => {
                session.running_command = Some(NATIVE_TOPOLOGY);
                let topology = native_topology(&env.context.members, &slots.routes);
                self.send_native_in_order(
                    &mut env.context,
                    connection_id,
                    request.id,
                    Answer::Topology(topology),
                );
                true
            }
            Op::Get(kind) => {
                self.try_fast_get(slots, &mut env.context, connection_id, request, kind)
                    || self.dispatch_keyed(
                        slots,
                        env,
                        connection_id,
                        request,
                        value,
                        AnswerKind::Entry,
                    )
            }
            Op::Increment(_) | Op::Append(_) => {
                self.dispatch_keyed(slots, env, connection_id, request, value, AnswerKind::Number)
            }
            Op::Set(_) | Op::Delete(_) | Op::Expire { .. } => {
                self.dispatch_keyed(slots, env, connection_id, request, value, AnswerKind::Written)
            }
        };
        env.context.counters.commands += u64::from(taken);
        taken
    }

    #[inline]
    pub(super) fn admits_request(&mut self, connection_id: ConnectionId, writes: bool) -> bool {
        let Some(Connection { outbox, session, .. }) = self.connections.get_mut(connection_id)
        else {
            return false;
        };
        session.pause == Pause::No
            && !outbox.is_full()
            && !self.pause.is_some_and(|paused| paused.blocks_request(writes, session))
            && session.admits(outbox.unsent_bytes(), self.requests.is_full())
    }

    pub(super) fn dispatch_keyed(
        &mut self,
        slots: &mut Slots,
        env: &mut ShardEnv,
        connection_id: ConnectionId,
        request: &Request<'_>,
        value: &[u8],
        answer_kind: AnswerKind,
    ) -> bool {
        if let Op::Set(set) = request.op
            && let Value::Here(here) = set.value
            && here.len() > env.context.settings.limits.bulk_bytes_max
        {
            let max = env.context.settings.limits.bulk_bytes_max;
            let Some(session) = self.connections.session(connection_id) else { return false };
            session.running_command = Some(number_of("n.set"));
            let detail = format!("a value of {} bytes exceeds the limit of {max}", here.len());
            let refusal = Refusal { reason: Reason::TooLarge, detail: &detail };
            self.send_native_in_order(
                &mut env.context,
                connection_id,
                request.id,
                Answer::Refused(refusal),
            );
            return true;
        }
        let mut body = Vec::new();
        let Some((name, write)) = write_command(request.key, &request.op, value, &mut body) else {
            return true;
        };
        let Some(session) = self.connections.session(connection_id) else { return false };
        let database = session.database;
        let (slot, kind) = (database.home(request.key), RequestKind::Sweep);
        (session.last_command, session.running_command) = (name, Some(number_of(name)));
        if session.replies.is_empty()
            && let Some(slot_index) = slots.fast_path_index(&env.context, slot, database, write)
        {
            let number = session.running_command.take().unwrap_or(OTHER);
            let result = slots.run_internal(env, slot_index, database, &body, |reply| {
                self.send_native_now(connection_id, request.id, answer(answer_kind, reply));
                CallResult::from_reply(reply)
            });
            env.context.counters.calls.count(number, result);
            return true;
        }
        // Register the request id first: the reply may arrive during the call.
        self.push_pending_native(connection_id, request.id, PendingFormat::Answer(answer_kind));
        let slot_request = SlotRequest { part: 0, slot, database, kind, write, body: body.into() };
        let is_sent = self.forward_in_order(slots, env, connection_id, slot_request);
        if !is_sent && let Some(native) = self.native(connection_id) {
            native.pending.pop_back();
        }
        is_sent
    }
}

/// Whether a request may change keys.
fn is_write(op: &Op<'_>) -> bool {
    !matches!(op, Op::Get(_) | Op::Scan(_) | Op::Topology)
}
