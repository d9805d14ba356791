//! The connections of clients: their bytes, and what is kept for each.

use std::collections::VecDeque;

use piccolo_schema::time::Moment;

use super::budget::{Budget, COUNTED_BYTES_MIN, Charge};
use super::session::{Pause, Session};
use crate::measures::counters::Proto;
use crate::shard::context::slowlog::Sent;
use crate::shard::peers::offers::AHEAD_BYTES_MAX;
use crate::shard::stream::inbox::Inbox;
use crate::shard::stream::outbox::Outbox;
use crate::shard::stream::{Party, StreamKey, Streams};
use crate::shard::task::Transaction;

/// Bytes of an emptied buffer of a client that stay allocated: two pages, what a pipeline of usual
/// commands needs.
const CLIENT_BYTES_KEPT: usize = 8 << 10;

/// Bytes of replies to one connection in one turn, about, so that others get theirs.
const TURN_REPLY_BYTES: usize = 2 << 20;

/// One connection of a client.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) key: StreamKey,
    pub(crate) inbox: Inbox,
    pub(crate) outbox: Outbox,
    pub(crate) session: Box<Session>,
    /// What is kept for a client, if that is much.
    pub(crate) charge: Option<Charge>,
    /// Bytes of answers from which its next reply is put together.
    pub(crate) gathered_bytes: usize,
    /// Bytes in its outbox beyond which it has had its part of this turn.
    pub(super) turn_end: usize,
    /// Since when its replies wait for those behind them.
    pub(crate) corked: Option<Moment>,
    /// In the shard's list of connections to look at.
    pub(crate) ready: bool,
    /// To be closed once everything is sent.
    pub(crate) closing: bool,
    /// Its client has read nothing for too long: nothing that it sends is looked at.
    pub(crate) given_up: Option<Moment>,
    /// The other side sends nothing more: to be closed once everything is answered.
    pub(crate) ended: bool,
}

impl Connection {
    #[inline]
    pub(super) fn proto(&self) -> Proto {
        if self.session.native.is_some() { Proto::Native } else { Proto::Resp }
    }

    /// Whether more may be kept for it than is worth counting.
    #[inline]
    fn is_heavy(&self) -> bool {
        self.outbox.is_heavy() || self.charge.is_some()
    }

    /// Whether its next command is executed as soon as it has come: none waits
    /// for an answer, and the replies are read.
    pub(super) fn is_listened_to(&self) -> bool {
        self.session.pause == Pause::No && !self.outbox.is_full()
    }

    /// Whether it waits for the end of CLIENT PAUSE.
    pub(super) fn is_held_back(&self) -> bool {
        self.session.pause == Pause::ByOperator
    }

    /// Whether it is time for its next reply, which is long and waits at a peer.
    #[inline]
    pub(super) fn takes_offer(&self) -> bool {
        self.session.replies.next_offer().is_some() && self.outbox.unsent_bytes() < AHEAD_BYTES_MAX
    }

    /// Its client has taken so many bytes.
    #[inline]
    pub(super) fn sent(&mut self, bytes: usize, now: Moment) {
        self.outbox.sent(bytes);
        if bytes > 0 {
            self.session.stuck_since = None;
            self.given_up = self.given_up.map(|_| now);
        }
    }

    /// Whether nothing more is to be executed for it, and its last reply is out.
    #[inline]
    pub(super) fn is_over(&self) -> bool {
        (self.closing || self.ended && !self.ready)
            && self.outbox.unsent_bytes() == 0
            && self.session.replies.is_empty()
            && !self.is_held_back()
            && self.session.native.as_ref().is_none_or(|native| native.is_idle())
    }

    /// Bytes of replies that its client has not read.
    pub(super) fn unread_bytes(&self) -> usize {
        self.outbox.own_bytes() + self.session.replies.ready_bytes() + self.gathered_bytes
    }

    /// Bytes that are kept for a client, if those are many.
    fn kept_bytes(&self) -> usize {
        let session = &self.session;
        let queued = session.transaction.as_ref().map_or(0, Transaction::kept_bytes);
        let bytes = self.unread_bytes() + queued + session.watched.kept_bytes();
        if bytes < COUNTED_BYTES_MIN { 0 } else { bytes }
    }

    /// What its client has asked last, for the slow log.
    pub(crate) fn last_sent(&self) -> Sent {
        let (session, command) = (&self.session, self.inbox.last_command());
        let command = if command.is_empty() { session.last_command.as_bytes() } else { command };
        Sent::new(command, session.address, &session.name)
    }
}

/// Every connection of a shard's clients.
#[derive(Debug)]
pub(crate) struct Connections {
    streams: Streams<Connection>,
    pub(crate) budget: Budget,
    /// With something to read, in the order in which it came.
    ready: VecDeque<StreamKey>,
}

impl Connections {
    pub(super) fn new(budget: Budget) -> Self {
        Self { streams: Streams::new(Party::Client), budget, ready: VecDeque::new() }
    }

    pub(super) fn open(&mut self, session: Session) -> StreamKey {
        self.streams.open(|key| Connection {
            key,
            inbox: Inbox::new(CLIENT_BYTES_KEPT),
            outbox: Outbox::new(CLIENT_BYTES_KEPT),
            session: Box::new(session),
            charge: None,
            gathered_bytes: 0,
            turn_end: 0,
            corked: None,
            ready: false,
            closing: false,
            given_up: None,
            ended: false,
        })
    }

    pub(super) fn close(&mut self, key: StreamKey) -> Option<Connection> {
        let mut stream = self.streams.close(key)?;
        self.budget.charge(&mut stream.charge, 0);
        Some(stream)
    }

    #[inline]
    pub(crate) fn get(&self, key: StreamKey) -> Option<&Connection> {
        self.streams.get(key)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, key: StreamKey) -> Option<&mut Connection> {
        self.streams.get_mut(key)
    }

    #[inline]
    pub(crate) fn session(&mut self, key: StreamKey) -> Option<&mut Session> {
        Some(&mut self.get_mut(key)?.session)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Connection> {
        self.streams.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Connection> {
        self.streams.iter_mut()
    }

    /// Whether a connection has had its part of this turn; then it goes on in the next.
    pub(crate) fn yields(&mut self, key: StreamKey) -> bool {
        let yields = self.get(key).is_some_and(|one| one.outbox.bytes.len() > one.turn_end);
        if yields {
            self.mark_ready(key);
        }
        yields
    }

    /// Whether it is up to the client of this connection that its command goes on.
    pub(super) fn can_be_read(&self, key: StreamKey) -> bool {
        self.get(key).is_some_and(|stream| !stream.ended && stream.is_listened_to())
    }

    /// Counts anew what is kept for a client.
    #[cold]
    pub(crate) fn count(&mut self, key: StreamKey) {
        if let Some(stream) = self.streams.get_mut(key) {
            let bytes = stream.kept_bytes();
            self.budget.charge(&mut stream.charge, bytes);
        }
    }

    /// Counts that for all of them: replies that wait for others are counted only so.
    pub(super) fn count_all(&mut self) {
        for stream in self.streams.iter_mut() {
            let bytes = stream.kept_bytes();
            if bytes > 0 || stream.charge.is_some() {
                self.budget.charge(&mut stream.charge, bytes);
            }
        }
    }

    /// Bytes came from which the next reply to a client is put together.
    pub(crate) fn gathered(&mut self, key: StreamKey, bytes: usize) {
        if let Some(stream) = self.get_mut(key) {
            stream.gathered_bytes += bytes;
            if stream.gathered_bytes >= COUNTED_BYTES_MIN {
                self.count(key);
            }
        }
    }

    /// Notes that a connection has something to send, or is to be closed.
    #[inline]
    pub(super) fn mark_dirty(&mut self, key: StreamKey) {
        if self.streams.mark_dirty(key).is_some_and(|stream| stream.is_heavy()) {
            self.count(key);
        }
    }

    #[inline]
    pub(super) fn pop_dirty(&mut self) -> Option<(StreamKey, Option<&mut Connection>)> {
        self.streams.pop_dirty()
    }

    /// Notes that a connection has something to read.
    #[inline]
    pub(crate) fn mark_ready(&mut self, key: StreamKey) {
        if let Some(stream) = self.streams.get_mut(key)
            && !stream.ready
        {
            stream.ready = true;
            self.ready.push_back(key);
        }
    }

    pub(super) fn any_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// How many are marked ready.
    #[inline]
    pub(crate) fn ready(&self) -> usize {
        self.ready.len()
    }

    /// Takes the mark off the one that has had it longest; `None` if that is gone since.
    #[inline]
    pub(crate) fn pop_ready(&mut self) -> Option<&mut Connection> {
        let stream = self.streams.get_mut(self.ready.pop_front()?)?;
        stream.ready = false;
        stream.turn_end = stream.outbox.bytes.len() + TURN_REPLY_BYTES;
        Some(stream)
    }
}
