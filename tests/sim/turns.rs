//! Simulated shard threads: delivers a shard's input, runs a turn, and sends its output.

use piccolo_core::node::{NodeAction, NodeOutput};
use piccolo_core::shard::{Action, ConnectionId, Control, Sibling, Siblings};

use crate::cluster::{ShardThread, host_at};
use crate::network::End;
use crate::timeline::{Event, InstanceId};
use crate::trace::Traced;
use crate::world::World;

/// The most microseconds that a thread takes to react to input.
const TURN_MICROS_MAX: u64 = 40;

/// A shard's siblings. Either all of their threads are asleep, so that they can be borrowed, or
/// none.
struct SiblingThreads<'a> {
    are_asleep: bool,
    before: &'a mut [ShardThread],
    after: &'a mut [ShardThread],
}

impl Siblings for SiblingThreads<'_> {
    fn take(&mut self, index: u16) -> Option<Sibling<'_>> {
        let (own, index) = (self.before.len(), usize::from(index));
        let shard_thread = match index.checked_sub(own + 1) {
            Some(offset) => &mut self.after[offset],
            None => self.before.get_mut(index).expect("a shard has itself already"),
        };
        self.are_asleep.then(|| shard_thread.shard.as_sibling())
    }

    fn release(&mut self) {}
}

impl World {
    pub(crate) fn send_control(&mut self, id: InstanceId, control: Control) {
        self.send_to_shards(id, &NodeOutput::Action(NodeAction::Control(control)));
    }

    pub(crate) fn send_to_shards(&mut self, id: InstanceId, message: &NodeOutput) {
        let Some(instance) = self.hosts[id.host].instance.as_mut() else { return };
        for (shard, shard_thread) in instance.shards.iter_mut().enumerate() {
            let at = self.time.now + self.time.random_micros(1..=TURN_MICROS_MAX);
            shard_thread.last_control_at = shard_thread.last_control_at.max(at);
            shard_thread.controls.push_back(message.clone());
            self.time.schedule(shard_thread.last_control_at, Event::Control(id, shard as u16));
        }
    }

    pub(crate) fn deliver_control(&mut self, id: InstanceId, shard: usize) {
        let now = self.time.now;
        let Some(instance) = self.running_instance(id) else { return };
        let clock = instance.clock(now);
        let shard_thread = &mut instance.shards[shard];
        let Some(message) = shard_thread.controls.pop_front() else { return };
        shard_thread.shard.set_now(clock);
        match message {
            NodeOutput::View(view) => shard_thread.shard.set_view(view),
            NodeOutput::Action(NodeAction::Control(control)) => shard_thread.shard.control(control),
            NodeOutput::Action(other) => panic!("{other:?} is not for a shard"),
        }
        self.schedule_turn(id, shard);
    }

    pub(crate) fn deliver_batch(&mut self, id: InstanceId, from: u16, to: u16) {
        let now = self.time.now;
        let Some(instance) = self.running_instance(id) else { return };
        let clock = instance.clock(now);
        let shard_thread = &mut instance.shards[usize::from(to)];
        let Some(batch) = shard_thread.mesh[usize::from(from)].pop_front() else { return };
        shard_thread.shard.set_now(clock);
        shard_thread.shard.receive_batch(from, batch);
        self.schedule_turn(id, usize::from(to));
    }

    /// Moves a link that has just completed its handshake to the shard that it belongs to.
    pub(crate) fn move_link_if_due(&mut self, id: InstanceId, from: usize, link: ConnectionId) {
        let Some(instance) = self.hosts[id.host].instance.as_mut() else { return };
        let Some(moved) = instance.shards[from].shard.take_link_to_move(link) else { return };
        let (connection, end) = instance.shards[from].sockets.remove(&link).expect("it was read");
        let to = moved.destination();
        let shard_thread = &mut instance.shards[usize::from(to)];
        let Some(link) = shard_thread.shard.adopt_link(moved) else {
            return self.network.close(&mut self.time, connection, end);
        };
        shard_thread.sockets.insert(link, (connection, end));
        if let Some(connection) = self.network.get_mut(connection) {
            connection.ends[end] = End::Shard(id, to, link);
        }
        self.schedule_turn(id, to.into());
    }

    /// Schedules a turn of a shard that has new input.
    pub(crate) fn schedule_turn(&mut self, id: InstanceId, shard: usize) {
        let at = self.time.now + self.time.random_micros(1..=TURN_MICROS_MAX);
        if let Some(instance) = self.running_instance(id) {
            let shard_thread = &mut instance.shards[shard];
            shard_thread.turn_at = shard_thread.turn_at.min(at);
        }
    }

    pub(crate) fn turn(&mut self, host: usize, shard: usize) {
        let now = self.time.now;
        // A stalled sibling cannot be borrowed.
        let are_asleep = self.time.chance(0.5) && self.hosts[host].stalled_until <= now;
        if self.instance(host).node.leaving() {
            self.record_positions(host);
        }
        let instance = self.instance(host);
        let (id, clock, count) = (instance.id, instance.clock(now), instance.shards.len());
        let (before, others) = instance.shards.split_at_mut(shard);
        let (shard_thread, after) = others.split_first_mut().expect("a shard that there is");
        shard_thread.shard.set_now(clock);
        shard_thread.shard.turn_with_siblings(&mut SiblingThreads { are_asleep, before, after });
        self.write_wal(host, shard);
        for to in 0..count {
            self.send_batch(id, shard, to);
        }
        self.take_shard_actions(id, shard);
        self.flush(id, shard);
        let pause = self.time.random_micros(10..=10 + TURN_MICROS_MAX);
        let Some(instance) = self.running_instance(id) else { return };
        let deadline = instance.world_time(instance.shards[shard].shard.deadline());
        let routes = instance.shards[shard].shard.take_routes();
        instance.shards[shard].turn_at = deadline.max(now + pause);
        for route in &routes {
            instance.node.observe_leader(
                clock.moment,
                instance.routes.replace_leader(route),
                route.leader,
            );
        }
        self.checkers.record_routes(&routes);
    }

    fn send_batch(&mut self, id: InstanceId, from: usize, to: usize) {
        let at = self.time.now + self.time.random_micros(1..=TURN_MICROS_MAX);
        let Some(instance) = self.hosts[id.host].instance.as_mut() else { return };
        let Some(batch) = instance.shards[from].shard.take_outbound(to as u16) else { return };
        let shard_thread = &mut instance.shards[to];
        shard_thread.last_batch_at[from] = shard_thread.last_batch_at[from].max(at);
        self.trace.record(|| Traced::Batch { host: id.host, from, to });
        shard_thread.mesh[from].push_back(batch);
        self.time
            .schedule(shard_thread.last_batch_at[from], Event::Mesh(id, from as u16, to as u16));
    }

    fn take_shard_actions(&mut self, id: InstanceId, shard: usize) {
        loop {
            let Some(instance) = self.hosts[id.host].instance.as_mut() else { return };
            let shard_thread = &mut instance.shards[shard];
            let Some(action) = shard_thread.shard.next_action() else { return };
            match action {
                Action::Connect { stream, address } => {
                    let host = host_at(address).expect("addresses are those of hosts");
                    let opener = End::Shard(id, shard as u16, stream);
                    let connection = self.network.open(&mut self.time, opener, host);
                    shard_thread.sockets.insert(stream, (connection, 0));
                }
                Action::Stop => panic!("no client of the simulator says SHUTDOWN"),
                Action::Close(connection_id) => {
                    if let Some((connection, end)) = shard_thread.sockets.remove(&connection_id) {
                        self.network.close(&mut self.time, connection, end);
                    }
                }
                Action::Warn(text) => {
                    // Shards compare checksums after each diff and in the scrub.
                    let is_mismatch =
                        text.starts_with("the replica of slot") && !self.checkers.allow_damage;
                    assert!(!is_mismatch, "host {}: {text}\n{}", id.host, self.describe());
                    self.warn(id.host, text);
                }
            }
        }
    }

    /// Writes a shard's pending output, as far as the send windows allow.
    pub(crate) fn flush(&mut self, id: InstanceId, shard: usize) {
        let Some(instance) = self.hosts[id.host].instance.as_mut() else { return };
        let shard_thread = &mut instance.shards[shard];
        let mut connection_ids = std::mem::take(&mut shard_thread.blocked_writes);
        while let Some(connection_id) = shard_thread.shard.next_with_output() {
            connection_ids.insert(connection_id);
        }
        while let Some(connection_id) = connection_ids.pop_first() {
            let Some(&(connection, end)) = shard_thread.sockets.get(&connection_id) else {
                continue;
            };
            let output = shard_thread.shard.output(connection_id);
            let length = output.len().min(self.network.free_window(connection, 1 - end));
            let rest = output.len() - length;
            self.trace.record(|| Traced::Write {
                connection,
                end,
                bytes: output[..length].to_vec(),
            });
            self.network.write(&mut self.time, connection, 1 - end, &output[..length]);
            if shard_thread.shard.sent(connection_id, length) {
                shard_thread.shard.closed(connection_id);
                shard_thread.sockets.remove(&connection_id);
                self.network.close(&mut self.time, connection, end);
            } else if rest > 0 {
                shard_thread.blocked_writes.insert(connection_id);
            } else if !shard_thread.shard.output(connection_id).is_empty() {
                connection_ids.insert(connection_id);
            }
        }
    }
}
