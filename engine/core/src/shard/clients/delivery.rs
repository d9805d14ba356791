//! Delivers replies to clients, each at its position in the reply order.
//!
//! A long value is shared, not copied, if it is the reply to a GET with no pending reply before it.
//! All other replies copy their values.

use bytes::Bytes;
use piccolo_command::run::execabort_reason;
use piccolo_resp::{Reply, value};
use piccolo_schema::link::ReplySource;
use piccolo_schema::long_value::LongValue;

use super::connection::{Connection, Connections};
use super::reply_order::{QueuedReply, ReplyState, ReplyTo, SentCommand};
use super::session::{Pause, ReplyMode, Session};
use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::pubsub::leader::on_publication_outcome;
use crate::shard::features::transactions::coordinator::queues;
use crate::shard::mesh::work::ReturnAddress;
use crate::shard::protocol::answer::Answer;
use crate::shard::protocol::failure::{Cause, Failure, ReplyResult, cause_of};
use crate::shard::protocol::write_reply;
use crate::shard::slots::Slots;
use crate::shard::transport::ConnectionId;
use crate::shard::transport::outbox::Outbox;
use crate::stats::calls::CallResult;

/// Handles an answer that the leader's side of a feature has addressed to its own shard.
pub(crate) fn pass_to_feature(
    connections: &mut Connections,
    slots: &mut Slots,
    env: &mut ShardEnv,
    address: ReturnAddress,
    answer: Answer<'_>,
) {
    match address {
        ReturnAddress::Publication(key) => on_publication_outcome(slots, env, key, answer),
        ReturnAddress::Submissions => queues::admit_arrivals(connections),
        ReturnAddress::Own(_) | ReturnAddress::Link(..) => {}
    }
}

impl Session {
    /// As [`Connections::reserve_reply`].
    #[inline]
    pub(crate) fn reserve_reply(
        &mut self,
        context: &mut Context,
        state: ReplyState,
        sent_command: Option<SentCommand>,
    ) -> u64 {
        let mute = self.reply_mode != ReplyMode::On;
        let reply_seq = self.replies.push(state, sent_command, mute);
        if let Some(number) = self.running_command.take()
            && let Some(pending) = self.replies.pending(reply_seq)
        {
            pending.uncounted_call = Some((number, context.now.moment));
            context.counters.deferred_commands += 1;
        }
        reply_seq
    }
}

impl Connections {
    /// Reserves the next position in a connection's reply order, and returns its sequence number.
    /// The running command is then counted when its reply arrives. Returns 0 for a closed
    /// connection.
    pub(crate) fn reserve_reply(
        &mut self,
        context: &mut Context,
        connection_id: ConnectionId,
        state: ReplyState,
        sent_command: Option<SentCommand>,
    ) -> u64 {
        let Some(session) = self.session(connection_id) else { return 0 };
        session.reserve_reply(context, state, sent_command)
    }

    /// Sends a reply that is known now, after any pending replies. Records its result in the
    /// session, and drops it if CLIENT REPLY has muted it.
    pub(crate) fn send_reply(
        &mut self,
        connection_id: ConnectionId,
        write: impl FnOnce(&mut Reply<'_>),
    ) {
        let Some(connection) = self.table.get_mut(connection_id) else { return };
        let Connection { outbox, session, .. } = connection;
        if session.replies.is_empty() && session.reply_mode == ReplyMode::On {
            let start = outbox.bytes.len();
            write(&mut Reply::new(&mut outbox.bytes, session.resp3));
            session.last_result = self.error_counts.record_reply(&outbox.bytes[start..]);
        } else {
            let bytes = write_reply(session.resp3, write);
            session.last_result = self.error_counts.record_reply(&bytes);
            if session.reply_mode != ReplyMode::On {
                return;
            }
            session.replies.push_ready(&bytes);
        }
        self.mark_dirty(connection_id);
    }

    /// Sends a push of `item_count` encoded items, of which `last_item` is shared if possible. The
    /// push follows the client's pending replies, except that of a blocking command.
    #[inline]
    pub(crate) fn send_push(
        &mut self,
        connection_id: ConnectionId,
        item_count: u8,
        items: &[u8],
        last_item: Option<&Bytes>,
    ) {
        let connection = self.table.get_mut(connection_id).filter(|it| it.cut_off_at.is_none());
        let Some(Connection { outbox, session, is_closing: false, .. }) = connection else {
            return;
        };
        let header = [if session.resp3 { b'>' } else { b'*' }, b'0' + item_count, b'\r', b'\n'];
        if session.replies.is_empty() || session.blocked.is_some() {
            outbox.bytes.extend_from_slice(&header);
            outbox.bytes.extend_from_slice(items);
            last_item.inspect(|item| outbox.push_shared((*item).clone()));
        } else {
            session
                .replies
                .push_ready(&[&header[..], items, last_item.map_or(&[], |it| it)].concat());
        }
        self.mark_dirty(connection_id);
    }

    /// Sends an encoded push ahead of the client's pending replies. They may delay a close for
    /// seconds, so a closing client gets it too.
    pub(crate) fn send_push_first(&mut self, connection_id: ConnectionId, push: &[u8]) {
        let stays_open = |it: &&mut Connection| !it.is_closing || !it.session.replies.is_empty();
        if let Some(connection) = self.table.get_mut(connection_id).filter(stays_open) {
            connection.outbox.bytes.extend_from_slice(push);
            self.mark_dirty(connection_id);
        }
    }

    /// Sends the node's own error, which may [cancel](super::failure) later commands.
    pub(crate) fn send_error(&mut self, connection_id: ConnectionId, text: &str) {
        let error = write_reply(false, |reply| reply.error(text));
        self.send_reply(connection_id, |reply| reply.raw(&error));
        if let Some(session) = self.session(connection_id) {
            session.on_immediate_error(Cause::decode(&error), &error);
        }
    }

    /// Sends a reply that a script has written, as [`Self::send_reply`] does.
    pub(crate) fn send_script_reply(
        &mut self,
        connection_id: ConnectionId,
        write: impl FnOnce(&mut Reply<'_>),
    ) {
        self.send_reply(connection_id, write);
        if let Some(session) = self.session(connection_id) {
            session.last_result = session.last_result.written_by(ReplySource::Command);
        }
    }

    /// Delivers an answer that no script has written.
    pub(crate) fn deliver(&mut self, context: &mut Context, to: ReplyTo, answer: &[u8]) {
        self.deliver_as(Cause::decode(answer), context, to, answer);
    }

    pub(crate) fn deliver_result(&mut self, context: &mut Context, to: ReplyTo, it: &ReplyResult) {
        let (Ok(reply) | Err(Failure { reply, .. })) = it;
        self.deliver_as(cause_of(it).unwrap_or(Cause::Command), context, to, reply);
    }

    /// Delivers an answer: to the outbox if it is next, else to its position in the reply order, or
    /// to the task that asked. Dropped if the client is gone, unless its task still runs. `cause`
    /// applies if the answer is an error.
    pub(crate) fn deliver_as(
        &mut self,
        cause: Cause,
        context: &mut Context,
        to: ReplyTo,
        answer: &[u8],
    ) {
        let Some(Connection { outbox, session, is_closing, .. }) =
            self.table.get_mut(to.connection_id)
        else {
            if self.task_queue.is_orphan(to) {
                self.task_queue.push_answer(cause, to, answer);
            }
            return;
        };
        let Some(pending) = session.replies.pending(to.reply_seq) else { return };
        match pending.state {
            _ if pending.answers_previous_command => {
                pending.answers_previous_command = false;
                self.deliver_pair(cause, context, to, answer);
            }
            ReplyState::Deferred | ReplyState::Waiting | ReplyState::Offered { .. } => {
                let result = self.error_counts.record_reply(answer).written_by(cause.source());
                pending.record_call(context, result);
                if result != CallResult::Ok {
                    *is_closing |= session.on_error(context, to.reply_seq, cause, answer);
                }
                if !session.can_send_reply_directly(to.reply_seq) {
                    session.replies.make_ready(to.reply_seq, answer.to_vec());
                } else if session.replies.pop_next_reply_is_wanted(answer.len()) {
                    outbox.bytes.extend_from_slice(answer);
                }
                self.flush_ready_replies(to.connection_id);
            }
            ReplyState::Task(_) => self.task_queue.push_answer(cause, to, answer),
            ReplyState::Ready(_) => {}
        }
    }

    /// Delivers the answer to a transaction of two commands, of which `to` is the second. If the
    /// transaction has failed, both get its error.
    #[inline(never)]
    fn deliver_pair(&mut self, cause: Cause, context: &mut Context, to: ReplyTo, answer: &[u8]) {
        let reason = execabort_reason(answer);
        let mut replies = value::array_items(answer).into_iter().flatten();
        for reply_seq in [to.reply_seq - 1, to.reply_seq] {
            let reply = replies.next().or(reason.as_deref()).unwrap_or(answer);
            self.deliver_as(cause, context, ReplyTo { reply_seq, ..to }, reply);
        }
    }

    /// Delivers an answer that is a single long value.
    #[cold]
    pub(crate) fn deliver_value(&mut self, context: &mut Context, to: ReplyTo, value: &LongValue) {
        let send_reply = |outbox: &mut Outbox, resp3| outbox.reply_writer(resp3).shared(value);
        if !self.deliver_if_next_in_order(context, to, value.len(), CallResult::Ok, send_reply) {
            self.deliver(context, to, &write_reply(false, |reply| reply.bulk(value)));
        }
    }

    /// Lets `send_reply` put a reply of `bytes` directly into the outbox. Returns false if it is
    /// not the next reply and must be delivered in another way. Native clients always get false.
    /// Returns true without sending if the reply is muted or nothing waits for it.
    pub(crate) fn deliver_if_next_in_order(
        &mut self,
        context: &mut Context,
        to: ReplyTo,
        bytes: usize,
        result: CallResult,
        send_reply: impl FnOnce(&mut Outbox, bool),
    ) -> bool {
        let ReplyTo { connection_id, reply_seq, .. } = to;
        let Some(connection) = self.table.get_mut(connection_id) else {
            return !self.task_queue.is_orphan(to);
        };
        let Connection { outbox, session, .. } = connection;
        if !session.can_send_reply_directly(reply_seq) {
            return false;
        }
        let waiting = |pending: &&mut QueuedReply| pending.is_unanswered();
        let Some(pending) = session.replies.pending(reply_seq).filter(waiting) else {
            return false;
        };
        pending.record_call(context, result);
        if session.replies.pop_next_reply_is_wanted(bytes) {
            send_reply(outbox, session.resp3);
        }
        self.flush_ready_replies(connection_id);
        true
    }

    /// Moves the replies that are next and ready to the outbox, and resumes a connection that
    /// waited for them.
    pub(crate) fn flush_ready_replies(&mut self, connection_id: ConnectionId) {
        let Some(connection) = self.table.get_mut(connection_id) else { return };
        let Connection { outbox, session, .. } = connection;
        if session.native.is_some() {
            self.flush_ready_native(connection_id);
        } else {
            session.replies.flush_ready(outbox);
        }
        let Some(connection) = self.table.get_mut(connection_id) else { return };
        let Connection { session, inbox, .. } = connection;
        if session.replies.next_unfetched_offer_id().is_some() {
            self.long_reply_fetches_due.push(connection_id);
        }
        if session.replies.mark_deferred_due() {
            self.deferred_commands_due.push_back(connection_id);
        }
        let resumes = session.pause != Pause::No && session.try_resume() && inbox.len() > 0;
        self.mark_dirty(connection_id);
        if resumes {
            self.mark_ready(connection_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::time::Now;
    use piccolo_store::LONG_VALUE_BYTES_MIN;

    use super::*;
    use crate::shard::testing::{connect, exchange, pair};
    use crate::shard::{Shard, protocol};

    /// Sends `input`, and returns the chunks of the reply with their memory addresses.
    fn round_trip(
        shards: &mut [Shard; 2],
        client: ConnectionId,
        input: &[u8],
    ) -> Vec<(usize, Vec<u8>)> {
        let mut input = input;
        while !input.is_empty() {
            let (part, rest) =
                input.split_at(input.len().min(shards[0].read_capacity(client)).min(64 << 10));
            input = rest;
            shards[0].received(client, part);
            shards[0].turn();
        }
        exchange(shards);
        exchange(shards);
        let mut chunks = Vec::new();
        while let Some(connection_id) = shards[0].next_with_output() {
            let output = shards[0].output(connection_id);
            let bytes = output.len();
            chunks.push((output.as_ptr().addr(), output.to_vec()));
            shards[0].sent(connection_id, bytes);
        }
        chunks.retain(|(_, chunk)| !chunk.is_empty());
        chunks
    }

    /// `k1` is in a slot of the first shard, `k` in a slot of the second.
    #[test]
    fn a_long_value_is_sent_without_a_copy_from_any_shard() {
        let mut shards = pair(Now::default());
        let client = connect(&mut shards[0]);
        let value: Vec<u8> = (0..3 * LONG_VALUE_BYTES_MIN).map(|at| (at % 251) as u8).collect();
        for key in [&b"k1"[..], b"k"] {
            let set = protocol::encode_command(&[b"SET", key, &value, b"EX", b"100"]);
            assert_eq!(round_trip(&mut shards, client, &set)[0].1, b"+OK\r\n");
            let get = protocol::encode_command(&[b"GET", key]);
            let chunks = [(); 2].map(|()| round_trip(&mut shards, client, &get));
            let [first, second] = &chunks;
            assert_eq!(first[0].1, format!("${}\r\n", value.len()).as_bytes());
            assert!(first[1].1 == value && first[1] == second[1], "the same, at the same place");
            assert_eq!((first.len(), &first[2].1[..]), (3, &b"\r\n"[..]));
            // APPEND copies the value if it is shared.
            let more = protocol::encode_command(&[b"APPEND", key, b"!"]);
            let length = format!(":{}\r\n", value.len() + 1);
            assert_eq!(round_trip(&mut shards, client, &more)[0].1, length.as_bytes());
            let counted = shards
                .each_ref()
                .map(|shard| shard.env.context.counters.entry_and_byte_totals.bytes());
            round_trip(&mut shards, client, &protocol::encode_command(&[b"DEL", key]));
            let left = shards
                .each_ref()
                .map(|shard| shard.env.context.counters.entry_and_byte_totals.bytes());
            let freed: usize = counted.iter().zip(left).map(|(before, after)| before - after).sum();
            assert!(freed > value.len(), "{freed} bytes");
        }
    }

    /// Replies that wait in a pipeline or are built from several answers hold copies.
    #[test]
    fn combined_replies_copy_their_values() {
        let mut shards = pair(Now::default());
        let client = connect(&mut shards[0]);
        let value = vec![b'x'; LONG_VALUE_BYTES_MIN];
        for key in [&b"k1"[..], b"k"] {
            round_trip(&mut shards, client, &protocol::encode_command(&[b"SET", key, &value]));
        }
        let get = |key| protocol::encode_command(&[b"GET", key]);
        let input =
            [get(b"k"), get(b"k1"), protocol::encode_command(&[b"MGET", b"k", b"k1"])].concat();
        let chunks =
            [&input[..], b"", b""].map(|input| round_trip(&mut shards, client, input)).concat();
        let chunks: Vec<u8> = chunks.into_iter().flat_map(|(_, chunk)| chunk).collect();
        let one = [format!("${}\r\n", value.len()).as_bytes(), &value, b"\r\n"].concat();
        let wanted = [&one[..], &one, b"*2\r\n", &one, &one].concat();
        assert!(chunks == wanted, "{} bytes of {}", chunks.len(), wanted.len());
    }
}
