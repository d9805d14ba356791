//! Dispatches the requests of native clients, and the polls of watchers.

use piccolo_command::native::write_command;
use piccolo_command::number::{NATIVE_SCAN, NATIVE_TOPOLOGY, OTHER};
use piccolo_schema::kv;
use piccolo_schema::kv::{Answer, Op, Reason, Refusal, Reply, Request, Scan, Value};
use piccolo_schema::watch::{POLL_WAIT_MAX, Poll};

use super::NativeInputHandler;
use super::permissions::{Admission, admit, check_request};
use super::session::{PendingReplyFormat, command_number_of};
use crate::shard::clients::connection::Connection;
use crate::shard::clients::reply_order::{ReplyState, ReplyTo};
use crate::shard::clients::session::Pause;
use crate::shard::clients::topology::native_topology;
use crate::shard::features::keyspace::sweep::Sweep;
use crate::shard::features::keyspace::sweep::dispatch::sweep_settings;
use crate::shard::features::watchers::polls::{answer_watcher_poll, await_steps, is_caught_up};
use crate::shard::mesh::shard_request::ShardRequest;
use crate::shard::protocol::internal;
use crate::shard::protocol::internal::NATIVE_SET;
use crate::shard::protocol::native::{AnswerKind, answer_from_resp};
use crate::shard::runtime::broadcast::{AnswerMergeFormat, begin_broadcast};
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::runtime::task_runner::{begin_task, try_begin_task};
use crate::shard::runtime::wait;
use crate::stats::calls::CallResult;

/// Default and maximum for the approximate number of keys in a page.
const PAGE_KEYS_DEFAULT_AND_MAX: (usize, usize) = (100, 10_000);

impl NativeInputHandler<'_> {
    /// Dispatches a request. Returns false if it must wait.
    pub(super) fn dispatch_request(&mut self, request: &Request<'_>, value: &[u8]) -> bool {
        let is_admitted = self.admits_request(is_write(&request.op));
        let Some(session) = self.connections.session(self.connection_id).filter(|_| is_admitted)
        else {
            return false;
        };
        let database = session.database;
        if !matches!(request.op, Op::Topology) {
            match admit(&self.env.context, session, |user| check_request(user, database, request)) {
                Admission::Allowed => {}
                Admission::MustWait => return false,
                Admission::Refused(reason, detail) => {
                    self.send_in_order(
                        request.id,
                        Answer::Refused(Refusal { reason, detail: &detail }),
                    );
                    self.env.context.counters.commands += 1;
                    return true;
                }
            }
        }
        let taken = match request.op {
            Op::Scan(scan) => {
                session.running_command = Some(NATIVE_SCAN);
                self.start_scan(request.id, &scan)
            }
            Op::Topology => {
                session.running_command = Some(NATIVE_TOPOLOGY);
                let topology = native_topology(&self.env.context.members, &self.slots.routes);
                self.send_in_order(request.id, Answer::Topology(topology));
                true
            }
            Op::Get(kind) => {
                self.try_fast_get(request, kind)
                    || self.dispatch_key_request(request, value, AnswerKind::Entry)
            }
            Op::Increment(_) | Op::Append(_) => {
                self.dispatch_key_request(request, value, AnswerKind::Number)
            }
            Op::Set(_) | Op::Delete(_) | Op::Expire { .. } => {
                self.dispatch_key_request(request, value, AnswerKind::Written)
            }
        };
        if self.env.context.is_monitored && taken {
            self.show_to_monitors(request, value);
        }
        self.env.context.counters.commands += u64::from(taken);
        taken
    }

    /// Whether a request may run now. If CLIENT PAUSE, a write pause or too many pending replies
    /// prevent it, also pauses the session.
    #[inline]
    pub(super) fn admits_request(&mut self, writes: bool) -> bool {
        let Some(Connection { outbox, session, .. }) = self.connections.get_mut(self.connection_id)
        else {
            return false;
        };
        session.pause == Pause::No
            && !outbox.is_full()
            && !self.backpressure.pause.is_some_and(|paused| paused.blocks_request(writes, session))
            && session.admit_or_pause(outbox.unsent_bytes(), self.forwarder.is_full())
    }

    /// Runs a request on one key as an internal command, here or at the slot's leader; a value that
    /// is too large is refused. Returns false if the request must wait.
    pub(super) fn dispatch_key_request(
        &mut self,
        request: &Request<'_>,
        value: &[u8],
        answer_kind: AnswerKind,
    ) -> bool {
        if let Op::Set(set) = request.op
            && let Value::Here(here) = set.value
            && here.len() > self.env.context.settings.limits.bulk_bytes_max
        {
            let max = self.env.context.settings.limits.bulk_bytes_max;
            let Some(session) = self.connections.session(self.connection_id) else { return false };
            session.running_command = Some(command_number_of(NATIVE_SET));
            let detail = format!("a value of {} bytes exceeds the limit of {max}", here.len());
            let refusal = Refusal { reason: Reason::TooLarge, detail: &detail };
            self.send_in_order(request.id, Answer::Refused(refusal));
            return true;
        }
        let mut body = Vec::new();
        let Some((name, is_write)) = write_command(request.key, &request.op, value, &mut body)
        else {
            return true;
        };
        let Some(session) = self.connections.session(self.connection_id) else { return false };
        let database = session.database;
        let slot = self.env.context.locator.slot(database, request.key);
        (session.info.last_command, session.running_command) =
            (name, Some(command_number_of(name)));
        if session.replies.is_empty()
            && let Some(slot_index) =
                self.slots.slot_index_if_fast_path(&self.env.context, slot, database, is_write)
        {
            let number = session.running_command.take().unwrap_or(OTHER);
            let result =
                self.slots.run_internal_command(self.env, slot_index, database, &body, |reply| {
                    let answer = answer_from_resp(answer_kind, reply);
                    self.connections.send_native_now(self.connection_id, request.id, answer);
                    CallResult::from_reply(reply)
                });
            self.env.context.counters.calls.count(number, result);
            return true;
        }
        // Register the request id first: the reply may arrive during the call.
        self.push_pending_reply(request.id, PendingReplyFormat::Answer(answer_kind));
        let slot_request = internal::request(slot, database, is_write, body);
        let Self { connections, forwarder, slots, env, .. } = self;
        let mut io = ShardIo { connections, forwarder, slots, env };
        let is_sent = io.forward_in_order(self.connection_id, slot_request);
        if !is_sent && let Some(native) = self.connections.native_session_mut(self.connection_id) {
            native.pending_reply_formats.pop_back();
        }
        is_sent
    }

    /// Starts a scan. Returns false if it must wait.
    fn start_scan(&mut self, id: u64, scan: &Scan<'_>) -> bool {
        let count = if scan.count == 0 { PAGE_KEYS_DEFAULT_AND_MAX.0 } else { scan.count as usize };
        let pattern = if scan.pattern.is_empty() {
            glob_for_prefix(scan.prefix)
        } else {
            scan.pattern.to_vec()
        };
        let filter = if pattern.is_empty() { vec![] } else { vec![b"MATCH".to_vec(), pattern] };
        let count = count.min(PAGE_KEYS_DEFAULT_AND_MAX.1);
        let kind = sweep_settings(&self.env.context).scan_page(scan.cursor, count, filter);
        let Some(session) = self.connections.session(self.connection_id) else { return false };
        session.info.last_command = "scan";
        let sweep = Sweep::new(kind, &self.env.context.locator, session.database, None);
        let begun = begin_task(self.connections, &mut self.env.context, self.connection_id, || {
            sweep.into_task()
        });
        if begun {
            self.push_pending_reply(id, PendingReplyFormat::Answer(AnswerKind::Page));
        }
        begun
    }

    /// Lets a poll wait, once, until any shard has a new step. Returns whether it must wait now.
    pub(super) fn hold_watcher_poll(&mut self, poll: &Poll) -> bool {
        let (id, context) = (self.connection_id, &mut self.env.context);
        if self.connections.native_session_mut(id).is_none_or(|native| native.has_poll_waited)
            || !is_caught_up(self.slots, context, &poll.cursors)
        {
            return false;
        }
        let deadline = context.now.moment + POLL_WAIT_MAX;
        let wait = async move {
            wait::until_woken(deadline).await;
            Ok(Vec::new())
        };
        let make = || Task::new(OnDisconnect::Cancel, wait).without_keys();
        let Some(task) = try_begin_task(self.connections, context, id, make) else { return true };
        let (asker, cursors) = (context.index, poll.cursors.clone());
        await_steps(self.slots, context, &cursors, asker, task);
        self.env.mesh.broadcast(&ShardRequest::AwaitSteps { cursors, asker, task });
        self.push_pending_reply(0, PendingReplyFormat::Frame);
        self.set_poll_waited(true);
        true
    }

    fn set_poll_waited(&mut self, has_waited: bool) {
        if let Some(native) = self.connections.native_session_mut(self.connection_id) {
            native.has_poll_waited = has_waited;
        }
    }

    /// Sends a poll to every shard. Returns false if it must wait for the previous poll.
    pub(super) fn broadcast_watcher_poll(&mut self, poll: &Poll) -> bool {
        let (request, format) = (ShardRequest::Poll(poll.clone()), AnswerMergeFormat::Frames);
        let begun =
            begin_broadcast(self.connections, self.env, self.connection_id, &request, None, format);
        let Some(task) = begun else { return false };
        self.push_pending_reply(0, PendingReplyFormat::Frame);
        self.set_poll_waited(false);
        let answer = answer_watcher_poll(self.slots, &self.env.context, poll);
        self.connections.task_queue.push_shard_answer(task, answer);
        true
    }

    /// Sends an answer that is known now, after any pending replies, and counts the running
    /// command.
    fn send_in_order(&mut self, id: u64, answer: Answer<'_>) {
        let refused = matches!(answer, Answer::Refused(_));
        let result = if refused { CallResult::Error } else { CallResult::Ok };
        let number = self
            .connections
            .session(self.connection_id)
            .and_then(|session| session.running_command.take());
        self.env.context.counters.calls.count(number.unwrap_or(OTHER), result);
        let mut frame = Vec::new();
        kv::write_reply(&Reply { id, answer }, &mut frame);
        self.push_pending_reply(id, PendingReplyFormat::Frame);
        let (context, connection_id) = (&mut self.env.context, self.connection_id);
        let reply_seq =
            self.connections.reserve_reply(context, connection_id, ReplyState::Waiting, None);
        self.connections.deliver(
            context,
            ReplyTo { connection_id, reply_seq, task_part_index: 0 },
            &frame,
        );
    }

    /// Records the request id and format of the next pending reply. Reserves no reply position.
    fn push_pending_reply(&mut self, id: u64, format: PendingReplyFormat) {
        if let Some(native) = self.connections.native_session_mut(self.connection_id) {
            native.pending_reply_formats.push_back((id, format));
        }
    }
}

/// Whether a request may change keys.
fn is_write(op: &Op<'_>) -> bool {
    !matches!(op, Op::Get(_) | Op::Scan(_) | Op::Topology)
}

/// The glob pattern for all keys that start with `prefix`; empty if the prefix is empty.
fn glob_for_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut pattern = Vec::with_capacity(prefix.len() + 1);
    for byte in prefix {
        if b"*?[]\\^-".contains(byte) {
            pattern.push(b'\\');
        }
        pattern.push(*byte);
    }
    if !prefix.is_empty() {
        pattern.push(b'*');
    }
    pattern
}

#[cfg(test)]
mod tests {
    use piccolo_command::glob;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_prefix_pattern_matches_exactly_the_keys_with_that_prefix(
            prefix in prop::collection::vec(prop::sample::select(&b"*?[]\\^-ab"[..]), 1..8),
            text in prop::collection::vec(prop::sample::select(&b"*?[]\\^-ab"[..]), 0..12),
        ) {
            let pattern = glob_for_prefix(&prefix);
            prop_assert_eq!(glob::matches(&pattern, &text), text.starts_with(&prefix));
            let longer = [&prefix[..], &text].concat();
            prop_assert!(glob::matches(&pattern, &longer));
        }
    }
}
