//! Selects the events that a scenario shows, and writes them to its transcript.

use std::collections::BTreeMap;

use piccolo_schema::arena::Arena;
use piccolo_schema::framing::frame_bytes;
use piccolo_schema::ids::Slot;
use piccolo_schema::link::{self, Item, Outcome};
use piccolo_schema::shard_message::ShardMessage::{self, PermitGrant, PermitRequest};
use piccolo_schema::time::Moment;

use super::clients::Clients;
use super::language::Topic;
use super::messages::{self, Names};
use super::state;
use super::transcript::Party::{Client, Disk, Node, Shard};
use super::transcript::{Arrow, Transcript};
use crate::cluster::host_at;
use crate::trace::Traced;
use crate::world::World;

#[derive(Default)]
pub(super) struct Observer {
    pub(super) names: Names,
    pub(super) watched: Vec<(String, Slot)>,
    topics: Vec<Topic>,
    /// The incomplete frame from each end of a connection.
    streams: BTreeMap<(u64, usize), Vec<u8>>,
    /// The unanswered requests for watched slots, by connection and id.
    requests: BTreeMap<(u64, u64), (Topic, Slot)>,
    /// The last description of members and leases. Only changes are shown.
    states: Vec<String>,
}

impl Observer {
    pub(super) fn show(&mut self, world: &World, topics: &[Topic]) {
        self.topics = topics.to_vec();
        self.states.extend(state::members(world, &self.names));
    }

    fn shows(&self, topic: Topic) -> bool {
        self.topics.contains(&topic)
    }

    /// Handles what has happened since the last call.
    pub(super) fn observe(
        &mut self,
        world: &mut World,
        clients: &mut Clients,
        out: &mut Transcript,
    ) {
        let now = world.time.now;
        self.observe_states(world, out);
        if let Some(recording) = &mut out.recording {
            recording.state(world, self, false);
        }
        for event in std::mem::take(&mut world.trace.events) {
            let message = match event {
                Traced::Write { connection, end, bytes } => {
                    self.observe_stream(world, (connection, end), &bytes, out);
                    None
                }
                Traced::Reply { connection, segment } => clients
                    .receive(connection, segment)
                    .map(|(host, text)| (Node(host).to(Client), text)),
                Traced::Datagram { host, to, bytes } => host_at(to).and_then(|to| {
                    let text = self.describe_datagram(world, [host, to], &bytes)?;
                    Some((arrow(world, host, to)?, text))
                }),
                Traced::Batch { host, from, to } if self.shows(Topic::Queues) => {
                    Some((Shard(host, from).to(Shard(host, to)), "batch".into()))
                }
                Traced::WalBlock { host } if self.shows(Topic::Wal) => {
                    Some((Node(host).to(Disk(host)), "WAL block".into()))
                }
                Traced::Fsync { host } if self.shows(Topic::Wal) => {
                    Some((Disk(host).to(Node(host)), "fsync done".into()))
                }
                _ => None,
            };
            if let Some((arrow, text)) = message {
                out.message(now, arrow, text);
            }
        }
    }

    fn observe_states(&mut self, world: &World, out: &mut Transcript) {
        let mut states = Vec::new();
        if self.shows(Topic::Members) {
            states = state::members(world, &self.names);
        }
        if self.shows(Topic::Leases) {
            states.extend(
                self.watched.iter().flat_map(|(_, slot)| state::leases(world, &self.names, *slot)),
            );
        }
        for state in states.iter().filter(|it| !self.states.contains(it)) {
            out.note(world.time.now, state.clone());
        }
        self.states = states;
    }

    /// Returns `None` if the datagram is not shown.
    fn describe_datagram(&self, world: &World, hosts: [usize; 2], bytes: &[u8]) -> Option<String> {
        let probe = self.shows(Topic::Probes).then(|| messages::probe(bytes, &self.names));
        probe.flatten().or_else(|| {
            let beat = self.shows(Topic::Heartbeats).then(|| messages::beat(bytes))??;
            // All nodes exchange heartbeats. Only those that renew a watched lease are shown.
            let [from_leader, to_leader] = hosts.map(|host| {
                let instance = world.hosts[host].instance.as_ref();
                self.watched.iter().any(|(_, slot)| {
                    instance.and_then(|it| it.probe(*slot)).is_some_and(|replica| replica.leads)
                })
            });
            let heartbeat = (beat.is_request && from_leader).then_some("Heartbeat");
            heartbeat.or((beat.is_grant && to_leader).then_some("Grant")).map(str::to_owned)
        })
    }

    fn observe_stream(
        &mut self,
        world: &mut World,
        (connection, end): (u64, usize),
        bytes: &[u8],
        out: &mut Transcript,
    ) {
        let hosts =
            world.network.get_mut(connection).and_then(|it| it.hosts[end].zip(it.hosts[1 - end]));
        let Some(arrow) = hosts.and_then(|(from, to)| arrow(world, from, to)) else { return };
        let mut stream = self.streams.remove(&(connection, end)).unwrap_or_default();
        stream.extend(bytes);
        while let Some(length) = frame_bytes(&stream).expect("a link carries frames")
            && length <= stream.len()
        {
            if !self.topics.is_empty() {
                self.observe_frame(world.time.now, arrow, connection, &stream[..length], out);
            }
            stream.drain(..length);
        }
        self.streams.insert((connection, end), stream);
    }

    fn observe_frame(
        &mut self,
        now: Moment,
        arrow: Arrow,
        connection: u64,
        frame: &[u8],
        out: &mut Transcript,
    ) {
        let before = out.len();
        link::read(frame, &mut Arena::default(), |item| {
            let texts = self
                .describe_permits(&item)
                .unwrap_or_else(|| self.describe(connection, &item).into_iter().collect());
            for (slot, text) in texts {
                let key = self.key_of(slot).filter(|_| self.watched.len() > 1);
                let label = key.map(|key| format!("[{key}] ")).unwrap_or_default();
                out.message(now, arrow, label + &text);
            }
        })
        .expect("a node sends valid frames");
        if out.len() > before && self.shows(Topic::Frames) {
            messages::hex_dump(frame).for_each(|row| out.note(now, row));
        }
    }

    fn key_of(&self, slot: Slot) -> Option<&String> {
        self.watched.iter().find_map(|(key, it)| (*it == slot).then_some(key))
    }

    /// Returns `None` if the item is not about permits. One such item can concern several slots.
    fn describe_permits(&self, item: &Item<'_>) -> Option<Vec<(Slot, String)>> {
        let Item::Request { request, .. } = item else { return None };
        let message = ShardMessage::decode(request.body)
            .filter(|it| matches!(it, PermitRequest(_) | PermitGrant(_)))?;
        let slots = self.watched.iter().map(|it| it.1).filter(|_| self.shows(Topic::Permits));
        let describe = |slot| Some((slot, messages::permit(&message, slot, &self.names)?));
        Some(slots.filter_map(describe).collect())
    }

    /// Returns `None` if the item is not shown.
    fn describe(&mut self, connection: u64, item: &Item<'_>) -> Option<(Slot, String)> {
        let (id, outcome) = match item {
            Item::Slot(message, disk) if self.key_of(message.slot).is_some() => {
                let (topics, text) = messages::slot_message(message, *disk, &self.names);
                return topics.iter().any(|it| self.shows(*it)).then_some((message.slot, text));
            }
            Item::Request { request, .. } if self.key_of(request.slot).is_some() => {
                let (topic, text) = messages::request(request.body);
                self.requests.insert((connection, request.id), (topic, request.slot));
                return self.shows(topic).then_some((request.slot, text));
            }
            Item::Reply(id, outcome, _) => (*id, *outcome),
            Item::Part(id, bytes) => (*id, Outcome::Done(bytes)),
            _ => return None,
        };
        let (topic, slot) = self.requests.remove(&(connection, id))?;
        self.shows(topic).then(|| (slot, messages::outcome(outcome, &self.names)))
    }
}

/// Returns `None` for a message from a node to itself.
fn arrow(world: &World, from: usize, to: usize) -> Option<Arrow> {
    let is_blocked = world.network.cuts.contains(&(from, to)) || world.hosts[to].instance.is_none();
    (from != to).then_some(Arrow { is_blocked, ..Node(from).to(Node(to)) })
}
