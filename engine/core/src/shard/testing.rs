//! Fixtures and helpers for the tests of this module.

use std::sync::Arc;
use std::time::Duration;

use piccolo_schema::arena::Arena;
use piccolo_schema::database::Database;
use piccolo_schema::framing::frame_bytes;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::key_slot::slot_of;
use piccolo_schema::link::{Item, Offer, Outcome, RequestKind, read};
use piccolo_schema::time::{Moment, Now, UnixMillis};
use piccolo_wal::{DiskSettings, StoredVotes, SyncPolicy};

use crate::interface::ClusterView;
use crate::shard::Shard;
use crate::shard::clients::session::ListenerKind;
use crate::shard::config::{ShardConfig, WalConfig};
use crate::shard::context::control::Control;
use crate::shard::context::members::Members;
use crate::shard::context::settings::Setting;
use crate::shard::mesh::shard_request::ShardRequest;
use crate::shard::mesh::work::{
    ANY_TERM, Requester, RequestingShard, ReturnAddress, SlotRequestHeader, SlotWorkRequest,
};
use crate::shard::protocol::Kind;
use crate::shard::slots::siblings::{Sibling, Siblings};
use crate::shard::startup::configure_wal;
use crate::shard::transport::{ClientOrPeer, ConnectionId, ConnectionTable};
use crate::stats::counters::SharedCounters;

/// An address that belongs to no request.
pub(super) const NO_REQUEST: ReturnAddress = ReturnAddress::Own(1 << 30);

/// The only shard of a node, in no cluster.
pub(super) fn single_shard(me: NodeId, now: Now) -> Shard {
    piccolo_store::collection::testing::use_small_pages();
    Shard::new(&ShardConfig::single_shard(me), now)
}

/// Sends the shard its current view with one change, as its node would.
pub(super) fn edit_view(shard: &mut Shard, edit: impl FnOnce(&mut ClusterView)) {
    let context = &shard.env.context;
    let mut view = ClusterView {
        members: context.members.clone(),
        retired_nodes: context.retired_nodes.clone(),
        target: context.target.clone(),
        conditions: context.conditions.clone(),
        ..ClusterView::default()
    };
    edit(&mut view);
    shard.set_view(view);
}

pub(super) fn show_members(shard: &mut Shard, members: Members) {
    edit_view(shard, |view| view.members = members.into());
}

/// Gives the shard a new WAL of `cluster`.
pub(super) fn add_wal(shard: &mut Shard, sync: SyncPolicy, cluster: ClusterId, bytes_max: usize) {
    configure_wal(
        shard,
        &WalConfig {
            settings: DiskSettings { path: "d".into(), sync },
            cluster,
            unsynced_bytes_max: bytes_max,
            votes: StoredVotes::None,
        },
    );
}

/// Two shards of one node that together lead every slot, and have exchanged their routes.
pub(super) fn pair(now: Now) -> [Shard; 2] {
    pair_with(now, |_| {})
}

pub(super) fn pair_with(now: Now, configure: impl Fn(&mut ShardConfig)) -> [Shard; 2] {
    piccolo_store::collection::testing::use_small_pages();
    let shared: Arc<[SharedCounters]> =
        [SharedCounters::default(), SharedCounters::default()].into();
    let mut shards = [0, 1].map(|index| {
        let mut config = ShardConfig::new(index, NodeId(1), shared.clone());
        configure(&mut config);
        Shard::new(&config, now)
    });
    for shard in &mut shards {
        shard.control(Control::Enter { cluster: ClusterId(7), create: true });
    }
    exchange(&mut shards);
    shards
}

/// Runs a turn in both shards, then delivers their batches to each other.
pub(super) fn exchange([first, second]: &mut [Shard; 2]) {
    for shard in [&mut *first, &mut *second] {
        shard.turn();
    }
    let (forth, back) = (first.take_outbound(1), second.take_outbound(0));
    if let Some(batch) = forth {
        second.receive_batch(0, batch);
    }
    if let Some(batch) = back {
        first.receive_batch(1, batch);
    }
}

/// Lends the second shard of a pair to the first.
pub(super) struct SecondShard<'a> {
    shard: &'a mut Shard,
    /// Its lookup count when it was borrowed.
    lookups_at_borrow: Option<u64>,
}

impl<'a> SecondShard<'a> {
    pub(super) fn new(shard: &'a mut Shard) -> Self {
        Self { shard, lookups_at_borrow: None }
    }
}

impl Siblings for SecondShard<'_> {
    fn take(&mut self, index: u16) -> Option<Sibling<'_>> {
        assert_eq!(index, 1, "a shard cannot borrow itself");
        self.release();
        self.lookups_at_borrow = Some(lookups(self.shard));
        Some(self.shard.as_sibling())
    }

    /// Asserts that it was borrowed for at most one command, since its own thread may be waiting.
    fn release(&mut self) {
        let since = self.lookups_at_borrow.take().unwrap_or_else(|| lookups(self.shard));
        assert!(lookups(self.shard) - since <= 1, "{} commands", lookups(self.shard) - since);
    }
}

impl Drop for SecondShard<'_> {
    fn drop(&mut self) {
        assert!(self.lookups_at_borrow.is_none(), "a borrowed sibling was not released");
    }
}

/// A response that a shard sends on a peer link.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum LinkResponse {
    Reply(u64, Vec<u8>),
    /// The request id and the length of the offered reply.
    Offer(u64, usize),
}

/// Runs turns until the shard writes nothing more on a link. Returns the responses.
pub(super) fn link_responses(shard: &mut Shard, link: ConnectionId) -> Vec<LinkResponse> {
    let mut responses = Vec::new();
    loop {
        shard.turn();
        let output = shard.output(link).to_vec();
        if output.is_empty() {
            return responses;
        }
        let mut unread = &output[..];
        while let Some(bytes) = frame_bytes(unread).unwrap() {
            read(&unread[..bytes], &mut Arena::default(), |item| {
                add_response(&mut responses, &item);
            })
            .unwrap();
            unread = &unread[bytes..];
        }
        shard.sent(link, output.len());
    }
}

/// Appends a response. The parts of a long reply are joined.
fn add_response(responses: &mut Vec<LinkResponse>, item: &Item<'_>) {
    match *item {
        Item::Reply(id, Outcome::Done(reply), _) => {
            responses.push(LinkResponse::Reply(id, reply.to_vec()));
        }
        Item::Part(id, part) => {
            let has_same_id =
                |it: &&mut LinkResponse| matches!(it, LinkResponse::Reply(of, _) if *of == id);
            match responses.iter_mut().find(has_same_id) {
                Some(LinkResponse::Reply(_, bytes)) => bytes.extend_from_slice(part),
                _ => responses.push(LinkResponse::Reply(id, part.to_vec())),
            }
        }
        Item::Offer(Offer { id, bytes }) => responses.push(LinkResponse::Offer(id, bytes as usize)),
        _ => panic!("{item:?}"),
    }
}

/// The only shard of a node. It leads every slot and is empty.
pub(super) fn leader(now: Now) -> Shard {
    let mut shard = single_shard(NodeId(1), now);
    shard.control(Control::Enter { cluster: ClusterId(7), create: true });
    shard
}

/// Advances both clocks, and runs one turn.
pub(super) fn wait(shard: &mut Shard, time: Duration) {
    let Now { moment, wall } = shard.env.context.now;
    let wall = UnixMillis(wall.0 + time.as_millis() as u64);
    shard.set_now(Now { moment: moment + time, wall });
    shard.turn();
}

/// The number of key lookups so far.
pub(super) fn lookups(shard: &Shard) -> u64 {
    let lookups = &shard.env.context.counters.key_hits_and_misses;
    lookups.hits + lookups.misses
}

/// Connects a new client to the client port.
pub(super) fn connect(shard: &mut Shard) -> ConnectionId {
    shard.accept_client(([127, 0, 0, 1], 1).into(), ListenerKind::Client)
}

/// Returns `count` distinct connection ids.
pub(super) fn connection_ids(count: usize) -> Vec<ConnectionId> {
    let mut connections = ConnectionTable::new(ClientOrPeer::Client);
    (0..count).map(|_| connections.open(|_| ())).collect()
}

/// Changes a setting in this shard only.
pub(super) fn configure(shard: &mut Shard, setting: &Setting) {
    let Shard { server_commands, clients, slots, env, .. } = shard;
    server_commands.run_shard_request(
        clients,
        slots,
        env,
        &ShardRequest::ChangeSettings(vec![setting.clone()]),
    );
}

/// A peer's request for the slot of `key`, without a deadline.
pub(super) fn work<'a>(key: &[u8], kind: RequestKind, body: &'a [u8]) -> SlotWorkRequest<'a> {
    let (slot, source) = (slot_of(key), RequestingShard { node: NodeId(2), shard: 0 });
    SlotWorkRequest {
        head: SlotRequestHeader {
            slot,
            database: Database::FIRST,
            kind: Kind::of(kind, body),
            resp3: false,
            redirect_round: 0,
            term: ANY_TERM,
            source,
            deadline: Moment::NEVER,
        },
        body,
    }
}

/// Submits a request to the slots of shard 0.
pub(super) fn serve(shard: &mut Shard, address: ReturnAddress, work: &SlotWorkRequest<'_>) {
    shard.slots.serve(&mut shard.env, work, Requester { shard: 0, address });
}

/// Sends an inline command, runs one turn, and returns the output for the client.
pub(crate) fn send_line(shard: &mut Shard, client: ConnectionId, line: &str) -> String {
    shard.received(client, format!("{line}\r\n").as_bytes());
    shard.turn();
    let output = String::from_utf8_lossy(shard.output(client)).into_owned();
    shard.sent(client, output.len());
    output
}
