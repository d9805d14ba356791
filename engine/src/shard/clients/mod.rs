//! Connections of clients: what came in, what is asked for it, and the order of replies.
//!
//! Commands are [read] into a batch. What is plain is [run](dispatch) at once. Anything else takes
//! its place in the [order of replies](reply_order), is [asked](asking) of whoever leads its slot,
//! and [delivered](delivery) once it is answered.

mod asking;
pub(crate) mod batch;
pub(crate) mod budget;
pub(crate) mod connection;
mod cork;
mod cut_off;
mod delivery;
pub(crate) mod dispatch;
mod fetches;
pub(crate) mod invocation;
mod long_replies;
mod native;
mod old_members;
pub(crate) mod pause;
mod queue;
mod read;
pub(crate) mod redirect;
mod reply_order;
mod requests;
mod room;
mod scripts;
pub(crate) mod select;
pub(crate) mod session;
pub(crate) mod sweeps;
mod tasking;
mod tasks;
pub(crate) mod topology;

use piccolo_schema::time::Moment;

use crate::measures::counters::Shared;
use crate::shard::around::Around;
use crate::shard::context::Context;
use crate::shard::context::control::Action;
use crate::shard::slots::Slots;
use crate::shard::stream::StreamKey;
use budget::Budget;
use connection::Connections;
use cork::Corks;
use fetches::Fetches;
use pause::ClientPause;
use requests::Requests;
use room::Room;
use session::{Newcomer, Pause, Session};
use tasks::Tasks;

/// Bytes of commands that a client may send ahead while it has to wait, unless one command is
/// longer.
const INPUT_BYTES_WAITING_MAX: usize = 1 << 20;

/// The clients of one shard.
#[derive(Debug)]
pub(crate) struct Clients {
    pub(crate) connections: Connections,
    requests: Requests,
    tasks: Tasks,
    fetches: Fetches,
    room: Room,
    corks: Corks,
    pause: Option<ClientPause>,
    /// Native clients with answers that are gathered and not written.
    natives_to_write: Vec<StreamKey>,
}

impl Clients {
    pub(crate) fn new(context: &Context) -> Self {
        Self {
            connections: Connections::new(Budget::new(context.shared.clone(), context.index)),
            requests: Requests::default(),
            tasks: Tasks::default(),
            fetches: Fetches::default(),
            room: Room::new(context.shards),
            corks: Corks::default(),
            pause: None,
            natives_to_write: Vec::new(),
        }
    }

    /// Takes in a new client. Its first commands may follow.
    pub(crate) fn accept(&mut self, context: &mut Context, newcomer: Newcomer) -> StreamKey {
        let port = &context.published().pulse().ports[newcomer.door as usize];
        port.set(newcomer.local.port().into());
        context.counters.accepted += 1;
        context.counters.connections += 1;
        let id = Shared::number_client(&context.shared);
        self.connections.open(Session::new(id, newcomer, &context.settings, context.now.moment))
    }

    /// Takes in bytes of a connection.
    #[inline]
    pub(crate) fn received(&mut self, context: &mut Context, key: StreamKey, bytes: &[u8]) {
        let Some(stream) = self.connections.get_mut(key) else { return };
        context.counters.received[stream.proto() as usize] += bytes.len() as u64;
        if stream.given_up.is_some() {
            return;
        }
        stream.inbox.extend(bytes);
        self.connections.mark_ready(key);
    }

    /// How many more bytes of a connection may be taken in at once: none of a client whose
    /// commands wait, since it would be read without end.
    pub(crate) fn wants(&mut self, context: &Context, key: StreamKey) -> usize {
        let Some(stream) = self.connections.get(key).filter(|stream| !stream.ended) else {
            return 0;
        };
        if stream.given_up.is_some() {
            return usize::MAX;
        }
        let wanted = stream.inbox.wanted();
        let waits = stream.inbox.len() >= INPUT_BYTES_WAITING_MAX
            && (stream.ready || !stream.is_listened_to());
        if waits || stream.inbox.is_long() && !self.has_room_for(context, key) { 0 } else { wanted }
    }

    /// Whether the connection `key`, which has a long command, may be read now.
    #[cold]
    fn has_room_for(&mut self, context: &Context, key: StreamKey) -> bool {
        let (streams, paused) = (&self.connections, self.pause.is_some());
        self.room.admits(key, context.now.moment, |key| !paused && streams.can_be_read(key))
    }

    /// Connections with something to send, each once.
    #[inline]
    pub(crate) fn dirty(&mut self, now: Moment) -> Option<StreamKey> {
        self.corks.next_to_write(&mut self.connections, now)
    }

    /// So many bytes of a connection are sent. Returns true if it is to be closed now: its last
    /// reply is out.
    #[inline]
    pub(crate) fn sent(&mut self, context: &mut Context, key: StreamKey, bytes: usize) -> bool {
        let Some(stream) = self.connections.get_mut(key) else { return false };
        let (was_full, whole) = (stream.outbox.is_full(), stream.outbox.unsent().len() == bytes);
        stream.sent(bytes, context.now.moment);
        context.counters.sent[stream.proto() as usize] += bytes as u64;
        if stream.takes_offer() {
            self.fetches.due.push(key);
        }
        let (is_over, is_counted) = (stream.is_over(), stream.charge.is_some());
        let has_next_piece = whole && stream.outbox.unsent_bytes() > 0;
        if was_full && !stream.outbox.is_full() {
            self.connections.mark_ready(key);
        }
        if is_counted {
            self.connections.count(key);
        }
        if has_next_piece {
            self.connections.mark_dirty(key);
        }
        is_over
    }

    /// A client will send nothing more: what it has sent is answered, then it is closed.
    pub(crate) fn ended(&mut self, key: StreamKey) {
        if let Some(stream) = self.connections.get_mut(key) {
            stream.ended = true;
        }
        self.connections.mark_dirty(key);
    }

    /// Reads nothing more of clients: what they have sent is answered, then they are closed. So
    /// each finds its connection closed between replies. Native clients are told so, and ask
    /// another node for what this one did not take; those of Redis would pass an error on to the
    /// user.
    pub(crate) fn end_all(&mut self, slots: &mut Slots, around: &mut Around) {
        self.unpause(&around.context);
        let clients: Vec<StreamKey> = self.connections.iter().map(|stream| stream.key).collect();
        for key in clients {
            if !self.dismiss_native(slots, around, key) {
                self.ended(key);
            }
        }
    }

    /// Executes nothing more of a client, and closes its connection behind the last reply.
    pub(crate) fn close_after_replies(&mut self, key: StreamKey) {
        if let Some(stream) = self.connections.get_mut(key) {
            stream.closing = true;
        }
        self.connections.mark_dirty(key);
    }

    /// Ends a connection from this side.
    pub(crate) fn hang_up(&mut self, around: &mut Around, key: StreamKey) {
        around.context.actions.push_back(Action::Close(key));
        self.closed(around, key);
    }

    /// A connection has ended, whoever ended it.
    pub(crate) fn closed(&mut self, around: &mut Around, key: StreamKey) {
        let Some(mut stream) = self.connections.close(key) else { return };
        self.room.leave(key);
        for offer in stream.session.replies.offers() {
            self.withdraw(around, offer.id);
        }
        self.tasks.adopt(key, &mut stream.session.replies);
        let Context { slowlog, counters, .. } = &mut around.context;
        slowlog.closed(key, || stream.last_sent());
        counters.connections -= 1;
        counters.native_connections -= u64::from(stream.session.native.is_some());
    }

    /// Clients wait until then; a pause under way gets no shorter and no weaker by it.
    pub(crate) fn pause(&mut self, until: Moment, all: bool) {
        self.pause = Some(ClientPause::over(self.pause, until, all));
    }

    /// Writes wait until then, unless something waits already.
    pub(crate) fn hold_writes(&mut self, until: Moment) {
        self.pause.get_or_insert(ClientPause::over(None, until, false));
    }

    /// What waited for the end of the pause goes on.
    pub(crate) fn unpause(&mut self, context: &Context) {
        if self.pause.take().is_none() {
            return;
        }
        let keys: Vec<StreamKey> = self
            .connections
            .iter()
            .filter(|stream| stream.is_held_back())
            .map(|stream| stream.key)
            .collect();
        context.published().pulse().blocked.set(0);
        for key in keys {
            if let Some(session) = self.connections.session(key) {
                session.pause = Pause::No;
            }
            self.connections.mark_dirty(key);
            self.connections.mark_ready(key);
        }
    }

    /// Lets go on what has waited for a new turn, or for its time.
    #[inline]
    pub(crate) fn begin_turn(&mut self, context: &Context) {
        self.tasks.wake();
        self.corks.expire(&mut self.connections, context.now.moment);
        if self.pause.is_some_and(|pause| pause.until() <= context.now.moment) {
            self.unpause(context);
        }
    }

    /// Looks at what changes slowly: who reads nothing, sends nothing, or has too much.
    pub(crate) fn tend(&mut self, slots: &Slots, around: &mut Around) {
        self.tend_unread(around);
        let blocked = self.connections.iter().filter(|stream| stream.is_held_back()).count();
        around.context.published().pulse().blocked.set(blocked as u64);
        self.tend_room(around);
        self.tend_budget(slots, around);
    }

    /// Writes what the turn has gathered, and tells others how much is asked.
    #[inline]
    pub(crate) fn end_turn(&mut self, slots: &Slots, around: &mut Around) {
        if !self.natives_to_write.is_empty() {
            self.write_natives();
        }
        self.keep_budget(slots, around);
        around.context.published().asking.set(self.requests.len() as u64);
    }

    /// When clients want the next turn though nothing comes in.
    pub(crate) fn deadline(&self, now: Moment) -> Moment {
        if self.connections.any_ready() || !self.tasks.are_idle() || !self.fetches.due.is_empty() {
            return now;
        }
        let pause = self.pause.map_or(Moment::NEVER, ClientPause::until);
        pause.min(self.corks.deadline()).min(self.requests.deadline())
    }
}
