//! One shard of a node: its slots, its connections, its links, as a state machine.
//!
//! The shard is told what came in ([`Shard::received`], [`Shard::take_batch`], [`Shard::control`],
//! ...), takes its turn ([`Shard::turn`]), and is then asked what is to be done: bytes to send
//! ([`Shard::dirty`], [`Shard::output`]), batches for its siblings ([`Shard::take_outbound`]),
//! [`Shard::next_action`], and when it wants its next turn ([`Shard::deadline`]). It has no
//! socket, no clock and no thread: a thread drives it in a node, the simulator in tests.
//!
//! Its parts stand in this order, and each may use those below it:
//!
//! | part | what it does |
//! |---|---|
//! | `console` | answers commands about a connection, the node and the cluster |
//! | `clients` | reads commands, asks for them, and keeps replies in order |
//! | `maintenance` | goes over the slots in rounds: elections, moves, expiry, counts |
//! | `slots` | executes, replicates, and decides when a write is acknowledged |
//! | `peers` | has the links to and from other nodes |
//! | `mesh` | has what goes to the other shards of the node |
//!
//! A lower part calls no higher one. It leaves lists, which the shard passes up.

mod around;
mod clients;
mod console;
mod context;
mod inbound;
mod maintenance;
mod mesh;
mod peers;
mod probe;
mod slots;
mod stream;
mod task;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod turn;

pub use crate::command::script::timer::ScriptTime;
pub use crate::measures::calls::{CallResult, NATIVE_SCAN, NATIVE_TOPOLOGY, OTHER, SharedCalls};
pub use crate::measures::counters::{Proto, Shared};
pub use crate::measures::durations::{BOUNDS_MICROSECONDS, Path, SharedDurations};
pub use crate::measures::gauge::Gauge;
pub use clients::session::{Door, Newcomer};
pub use context::control::{Action, Control, ShardConfig};
pub use context::members::{Calls, Members, NodeView, PeerView, Roll, Wish};
pub use context::settings::{Acks, Doors};
pub use maintenance::move_queue::MoveBudget;
pub use mesh::batch::MeshBatch;
pub use mesh::work::{DEADLINE, LEADER_WAIT_MAX};
pub use probe::{Probe, SlotProbe};
pub use slots::change_feed::{ChangeListener, Delta, SlotChange};
pub(crate) use slots::eviction::RELIEVED_PERCENT;
pub use slots::plain::{NoSiblings, Sibling, Siblings};
pub use stream::StreamKey;

use std::net::SocketAddr;

use piccolo_schema::ids::ClusterId;
use piccolo_schema::slot_message::Route;
use piccolo_schema::time::{Moment, Now};

use crate::disk::DiskSettings;
use crate::disk::journal::Journal;
use crate::disk::message::{Block, DiskNews, Lot};
use crate::disk::replay::Replay;
use crate::store::KeyHasher;
use crate::store::record::NotARecord;
use around::Around;
use clients::Clients;
use clients::batch::Batch;
use console::Console;
use context::Context;
use inbound::{Arrivals, Inbound};
use maintenance::Maintenance;
use slots::Slots;
use slots::durability::Durability;
use stream::Party;

/// One shard of a node.
#[derive(Debug)]
pub struct Shard {
    console: Console,
    clients: Clients,
    maintenance: Maintenance,
    slots: Slots,
    /// Peers, mesh and context, which are lent together.
    around: Around,
    /// Memory for commands of clients, and for messages of other nodes.
    batch: Batch,
    arrivals: Arrivals,
    /// When what changes slowly was looked at last.
    tended: Moment,
}

/// Setting it up, and what its node says.
impl Shard {
    /// A shard that belongs to no cluster yet.
    pub fn new(config: ShardConfig, now: Now) -> Self {
        let context = Context::new(config, now);
        Self {
            console: Console::default(),
            clients: Clients::new(&context),
            maintenance: Maintenance::new(now.moment),
            slots: Slots::new(&context),
            around: Around::new(context),
            batch: Batch::default(),
            arrivals: Arrivals::default(),
            tended: now.moment,
        }
    }

    /// Says how clients reach the node: as [`Doors::default`] unless said.
    pub fn set_doors(&mut self, doors: Doors) {
        self.around.context.settings.doors = doors;
    }

    /// Says how long a command waits for the leader of its slot: [`DEADLINE`] unless said.
    pub fn set_leader_wait(&mut self, wait: std::time::Duration) {
        self.clients.set_leader_wait(wait);
    }

    /// Says how long scripts may run, and by which clock: as [`ScriptTime::default`] unless said.
    pub fn set_script_time(&mut self, time: ScriptTime) {
        self.slots.scripts.timer.time = time;
    }

    /// Gives TIME a clock that returns the time since 1970. Without one, TIME counts microseconds
    /// from the millisecond of the turn.
    pub fn set_wall_clock(&mut self, clock: fn() -> std::time::Duration) {
        self.slots.scripts.time.clock = Some(clock);
    }

    /// Says what moves may take of the node: as [`MoveBudget::SLOTS_EACH`] unless said.
    pub fn set_move_budget(&mut self, budget: MoveBudget) {
        self.maintenance.moves.queue.limit(budget, self.around.context.shards);
    }

    /// Speaks these versions of the protocol, the oldest and the newest, instead of those that
    /// this build speaks: for tests of those to come.
    pub fn set_protocol(&mut self, protocol: (u16, u16)) {
        self.around.peers.handshake.protocol = protocol;
    }

    /// Has every change of its slots told to `listener` from now on.
    pub fn listen(&mut self, listener: Box<dyn ChangeListener>) {
        self.slots.feed.listen(listener);
    }

    /// Tells the shard what time it is, before anything that came in at that time.
    pub fn set_now(&mut self, now: Now) {
        debug_assert!(now.moment >= self.around.context.now.moment);
        self.around.context.now = now;
    }

    /// Says how the process is: its number, the bytes of memory that it has, and the microseconds
    /// of processors that it and the system for it took.
    pub fn tell_process(&mut self, [id, resident_bytes, user, system]: [u64; 4]) {
        let process = &self.around.context.published().pulse().process;
        process.id.set(id);
        process.resident_bytes.set(resident_bytes);
        process.user_micros.set(user);
        process.system_micros.set(system);
    }

    /// Takes in what the node says.
    pub fn control(&mut self, control: Control) {
        let Self { console, clients, maintenance, slots, around, .. } = self;
        match control {
            Control::Enter { cluster, create } => {
                around.context.enter(cluster);
                slots.end_replay(&mut around.context);
                if create {
                    slots.begin_all(around);
                }
            }
            Control::Found(cluster) => {
                self.control(Control::Enter { cluster, create: true });
                self.slots.expect_copies(&self.around.context);
            }
            Control::Keys(keys) => around.peers.handshake.keys = Some(keys),
            Control::Members(members) => {
                let before = around.context.replace_members(members);
                maintenance.members_changed(slots, &around.context, &before);
                slots.eviction.relieve_others(&around.context, &slots.seats, &before);
                around.peers.follow_members(&mut around.context);
                slots.revise_renames(&around.context);
                slots.revise_safeguards(&around.context);
                console.members_changed();
            }
            Control::Supported { by, epoch } => slots.epoch_changed(around, by, epoch),
            Control::Wish(wish) => {
                around.context.wish = wish;
                slots.revise_safeguards(&around.context);
                maintenance.wish_changed(slots, around);
            }
            Control::PauseMoves(paused) => maintenance.moves.queue.paused = paused,
            Control::EndClients => clients.end_all(slots, around),
        }
        self.pass_up();
    }

    /// The oldest thing to do that is not taken yet.
    pub fn next_action(&mut self) -> Option<Action> {
        self.around.context.actions.pop_front()
    }

    /// Routes of this shard's slots that became known since the last call.
    pub fn take_routes(&mut self) -> Vec<Route> {
        std::mem::take(&mut self.slots.routes_out)
    }

    /// What a checker may look at.
    pub fn probe(&self) -> Probe<'_> {
        Probe { maintenance: &self.maintenance, slots: &self.slots, around: &self.around }
    }
}

/// Its log.
impl Shard {
    /// Keeps its keys in a log, which is of this cluster unless it is new. Writes wait once so many
    /// bytes are not on disk.
    pub fn keep_on_disk(
        &mut self,
        settings: &DiskSettings,
        cluster: ClusterId,
        unsynced_bytes_max: usize,
    ) {
        let (context, hasher) = (&mut self.around.context, KeyHasher::new(cluster));
        let journal = Journal::new(context.index, settings.sync, hasher, unsynced_bytes_max);
        let replay = Replay::new(hasher, |slot| self.slots.shard_of(slot) == context.index);
        self.slots.feed.log_to(Durability::new(journal, replay));
        context.settings.disk = Some(settings.clone());
    }

    /// Takes in the next items of the log. All of them come before the cluster is entered.
    ///
    /// # Errors
    ///
    /// They cannot be applied.
    pub fn replay(&mut self, lot: &Lot) -> Result<(), NotARecord> {
        let replay = self.slots.feed.disk.as_mut().and_then(|disk| disk.replay.as_mut());
        replay.ok_or(NotARecord)?.take_in(lot)
    }

    /// Takes in how far the disk is.
    pub fn hear_disk(&mut self, news: DiskNews) {
        self.slots.hear_disk(&mut self.around, news);
        self.pass_up();
    }

    /// The next block that is to be written; with `all`, one that is not due yet, too.
    #[inline]
    pub fn take_block(&mut self, all: bool) -> Option<Block> {
        if all {
            self.slots.flush_journal();
        }
        self.slots.feed.disk.as_mut()?.journal.take_block()
    }
}

/// Its connections, and its siblings.
impl Shard {
    /// Takes in a new client. Its first commands may follow.
    pub fn accept(&mut self, newcomer: Newcomer) -> StreamKey {
        self.clients.accept(&mut self.around.context, newcomer)
    }

    /// Takes in a new client that has no socket.
    pub fn accept_client(&mut self, address: SocketAddr, door: Door) -> StreamKey {
        self.accept(Newcomer { address, local: ([0; 4], 0).into(), door, descriptor: -1 })
    }

    /// Takes in a link that a peer opened. Its hello follows.
    pub fn accept_link(&mut self) -> StreamKey {
        self.around.peers.accept(&mut self.around.context)
    }

    /// The connection that an [`Action::Connect`] asked for is established.
    pub fn connected(&mut self, key: StreamKey) {
        self.around.peers.connected(key);
    }

    /// How many more bytes of a connection may be taken in at once.
    pub fn wants(&mut self, key: StreamKey) -> usize {
        match key.party() {
            Party::Client => self.clients.wants(&self.around.context, key),
            Party::Peer => self.around.peers.wants(key),
        }
    }

    /// Takes in bytes of a connection.
    pub fn received(&mut self, key: StreamKey, bytes: &[u8]) {
        match key.party() {
            Party::Client => self.clients.received(&mut self.around.context, key, bytes),
            Party::Peer => self.take_in(|inbound| inbound.read_link(key, bytes)),
        }
    }

    /// The other side of a connection will send nothing more. Returns true if it is to be closed
    /// now; else what it has sent is answered first.
    pub fn ended(&mut self, key: StreamKey) -> bool {
        match key.party() {
            Party::Client => self.clients.ended(key),
            Party::Peer => self.around.peers.ended(key),
        }
        self.clients.connections.get(key).is_none()
    }

    /// A connection has ended, whoever ended it.
    pub fn closed(&mut self, key: StreamKey) {
        match key.party() {
            Party::Client => self.clients.closed(&mut self.around, key),
            Party::Peer => self.around.peers.closed(key),
        }
        self.pass_up();
    }

    /// Connections with something to send, each once. Sending is up to the caller. Links come
    /// first: other nodes work on what they get while clients are written to.
    #[inline]
    pub fn dirty(&mut self) -> Option<StreamKey> {
        self.around.peers.dirty().or_else(|| self.clients.dirty(self.around.context.now.moment))
    }

    /// Bytes that a connection has to send; there may be others behind them, which come once
    /// these are sent.
    pub fn output(&self, key: StreamKey) -> &[u8] {
        match key.party() {
            Party::Client => {
                self.clients.connections.get(key).map_or(&[], |client| client.outbox.unsent())
            }
            Party::Peer => self.around.peers.output(key),
        }
    }

    /// So many of those bytes are sent. Returns true if the connection is to be closed now: its
    /// last reply is out.
    pub fn sent(&mut self, key: StreamKey, bytes: usize) -> bool {
        match key.party() {
            Party::Client => self.clients.sent(&mut self.around.context, key, bytes),
            Party::Peer => self.around.peers.sent(&mut self.around.context, key, bytes),
        }
    }

    /// Takes in a batch of a sibling.
    pub fn take_batch(&mut self, from: u16, batch: MeshBatch) {
        self.take_in(|inbound| inbound.take_batch(from, batch));
    }

    /// What is to be said to a sibling, if anything.
    pub fn take_outbound(&mut self, to: u16) -> Option<MeshBatch> {
        self.around.mesh.take_outbound(to)
    }

    /// What another shard may have of this one while it has no turn.
    #[inline]
    pub fn as_sibling(&mut self) -> Sibling<'_> {
        Sibling { slots: &mut self.slots, context: &mut self.around.context }
    }

    #[inline(never)]
    fn take_in(&mut self, take: impl FnOnce(&mut Inbound<'_>)) {
        let Self { console, clients, maintenance, slots, around, arrivals, .. } = self;
        take(&mut Inbound { console, clients, maintenance, slots, around, arrivals });
        self.pass_up();
    }
}
