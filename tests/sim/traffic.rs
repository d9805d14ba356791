//! The client workload: reads, writes, counters and transactions on single-writer keys.

use std::collections::BTreeSet;
use std::time::Duration;

use piccolo_core::shard::{LeaderPlacement, ListenerKind};
use piccolo_schema::ids::Slot;
use piccolo_schema::key_slot::slot_of;
use piccolo_wal::cluster_backup::message::{IMPORT_ID_PREFIX, Operation, Request};

use crate::client::{Expected, Workload};
use crate::history::{Kind, Register};
use crate::reply::command;
use crate::shared_keys;
use crate::timeline::Timeline;
use crate::world::World;

/// The size of the values that a slot is filled with.
const FILL_VALUE_BYTES: usize = 40_000;

/// A mixed register's values are padded with zero to three times this many bytes. Two of the four
/// sizes travel between nodes on the bulk link, the others on the ordinary link.
const MIXED_PADDING_BYTES: usize = 40_000;

/// Encoded commands, each with its expected reply.
type Commands = Vec<(Vec<u8>, Expected)>;

/// Picks a random workload.
pub fn random_workload(time: &mut Timeline, registers: usize) -> Workload {
    Workload {
        pipeline_depth: 1 + time.random_below(12),
        think_micros: (50, 1000 + 20_000 * time.random_below(3) as u64),
        registers,
        padding: [0, 10, 300][time.random_below(3)],
        is_active: true,
    }
}

/// Generates a client's next commands.
pub fn next_commands(world: &mut World, index: usize) -> Commands {
    if world.clients[index].shared_key_count > 0 {
        return vec![shared_keys::next_command(world, index)];
    }
    let register = own_register(world, index);
    if world.clients[index].listener_kind == ListenerKind::Cluster {
        return match world.time.random_below(3) {
            0 => write(world, register),
            1 => read_own(world, register),
            _ => read_any(world),
        };
    }
    match world.time.random_below(10) {
        0..4 => write(world, register),
        4..6 => read_own(world, register),
        6..8 => read_any(world),
        8 => read_many(world),
        _ => {
            let other = own_register(world, index);
            let mut both = write(world, register);
            both.extend(write(world, other));
            both
        }
    }
}

/// One of the client's registers, replaced if its state is in doubt.
fn own_register(world: &mut World, index: usize) -> usize {
    let position = world.time.random_below(world.clients[index].workload.registers);
    let own = &world.clients[index].own_registers;
    if let Some(register) = own.get(position)
        && !world.history.registers[*register].is_in_doubt
    {
        return *register;
    }
    let number = world.history.registers.len();
    let is_cluster_client = world.clients[index].listener_kind == ListenerKind::Cluster;
    let kind = match number % 4 {
        0 | 1 => Kind::Number,
        2 => Kind::Counter,
        // A client with one command in flight cannot pipeline a transaction.
        _ if is_cluster_client => Kind::Counter,
        _ => Kind::Pair,
    };
    let padding = world.clients[index].workload.padding;
    world.history.add(Register::new(kind, &format!("{index}-{number}"), padding));
    let own = &mut world.clients[index].own_registers;
    match own.get_mut(position) {
        Some(register) => *register = number,
        None => own.push(number),
    }
    number
}

/// Sets a register to its next value with a blind write: never a DEL or an INCR.
pub fn overwrite(world: &mut World, register: usize) -> (Vec<u8>, Expected) {
    let state = &mut world.history.registers[register];
    let next_number = state.attempted + 1;
    state.attempted =
        if Register::is_deletion(next_number) { next_number + 1 } else { next_number };
    let (number, key) = (state.attempted, &state.key);
    let value = state.value(number).unwrap_or_default();
    let command = match state.kind {
        Kind::Number | Kind::Counter => command(&[b"SET", key, &value]),
        Kind::Pair => command(&[b"MSET", key, &value, &state.second_key(), &value]),
    };
    (command, Expected::Overwrote(register, number))
}

fn write(world: &mut World, register: usize) -> Commands {
    let state = &mut world.history.registers[register];
    state.attempted += 1;
    let (number, key) = (state.attempted, state.key.clone());
    match state.kind {
        Kind::Number => match state.value(number) {
            Some(value) => {
                vec![(command(&[b"SET", &key, &value]), Expected::Wrote(register, number))]
            }
            None => vec![(command(&[b"DEL", &key]), Expected::Wrote(register, number))],
        },
        Kind::Counter => vec![(command(&[b"INCR", &key]), Expected::Wrote(register, number))],
        Kind::Pair => vec![
            (command(&[b"MULTI"]), Expected::Status("OK")),
            (command(&[b"INCR", &key]), Expected::Status("QUEUED")),
            (command(&[b"INCR", &state.second_key()]), Expected::Status("QUEUED")),
            (command(&[b"EXEC"]), Expected::WrotePair(register, number)),
        ],
    }
}

/// A read on the writer's own connection, which must return exactly the last write.
fn read_own(world: &mut World, register: usize) -> Commands {
    let state = &world.history.registers[register];
    let number = state.attempted;
    vec![(command(&[b"GET", &state.key]), Expected::Read(register, number, Some(number)))]
}

/// A read on any connection, which must return the last write acknowledged before it, or a later
/// one.
pub fn read(world: &World, register: usize) -> Commands {
    let state = &world.history.registers[register];
    match state.kind {
        Kind::Pair => {
            let op = Expected::ReadPair(register, state.oldest_readable());
            vec![(command(&[b"MGET", &state.key, &state.second_key()]), op)]
        }
        _ => vec![(
            command(&[b"GET", &state.key]),
            Expected::Read(register, state.oldest_readable(), None),
        )],
    }
}

/// Picks any register that is not large. One exists, because the calling client's own are small.
fn any_register(world: &mut World) -> usize {
    loop {
        let register = world.time.random_below(world.history.registers.len());
        if !world.history.registers[register].is_large() {
            return register;
        }
    }
}

fn read_any(world: &mut World) -> Commands {
    let register = any_register(world);
    read(world, register)
}

fn read_many(world: &mut World) -> Commands {
    let count = 1 + world.time.random_below(5);
    let mut keys = vec![b"MGET".to_vec()];
    let mut reads = Vec::new();
    for _ in 0..count {
        let register = any_register(world);
        keys.push(world.history.registers[register].key.clone());
        reads.push((register, world.history.registers[register].oldest_readable()));
    }
    let args: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
    vec![(command(&args), Expected::ReadMany(reads))]
}

impl World {
    /// Adds `count` clients that run a random workload against these hosts.
    pub fn add_busy_clients(&mut self, count: usize, hosts: &[usize], registers: usize) {
        for _ in 0..count {
            let workload = random_workload(&mut self.time, registers);
            self.add_client(hosts, workload);
        }
    }

    /// Adds `count` Redis Cluster clients with a random workload, which start at any of these
    /// hosts.
    pub fn add_cluster_clients(&mut self, count: usize, hosts: &[usize], registers: usize) {
        for _ in 0..count {
            let workload =
                Workload { pipeline_depth: 1, ..random_workload(&mut self.time, registers) };
            let index = self.add_client(hosts, workload);
            self.clients[index].listener_kind = ListenerKind::Cluster;
        }
    }

    /// Adds a client at `host` that only sends the commands of its script.
    pub fn add_scripted_client(&mut self, host: usize) -> usize {
        let workload = Workload {
            pipeline_depth: 16,
            think_micros: (50, 100),
            registers: 0,
            padding: 0,
            is_active: false,
        };
        self.add_client(&[host], workload)
    }

    /// Gives the processes that start from now on the default of `--leader-placement`.
    pub fn allow_gathering(&mut self) {
        for host in &mut self.hosts {
            host.leader_placement = LeaderPlacement::Auto;
        }
    }

    /// Sends commands to `host` until it leads all slots. This needs [`Self::allow_gathering`], no
    /// more nodes than replicas, and no other load.
    pub fn gather_leaders(&mut self, host: usize) {
        let (client, limit) = (self.add_scripted_client(host), Duration::from_secs(30));
        self.run_until("all nodes know the home node", limit, |world| {
            // Local reads attract no leaders.
            let name = if world.hosts[host].has_local_reads { b"DEL" } else { b"GET" };
            let request = (command(&[name, b"absent"]), Expected::Any);
            world.clients[client].script.extend(std::iter::repeat_n(request, 4));
            world.schedule_client(client, 0);
            world.running().into_iter().all(|it| world.instance(it).node.home_node().is_some())
        });
        self.finish_script(client);
        self.close_pipeline(client);
        self.clients[client].lost_connections.clear();
        self.settle(limit);
    }

    /// Reads the shards' changes once, as `piccolo import --follow` does. The shards then count the
    /// import as running for 30 s.
    pub fn read_changes_for_import(&mut self, host: usize) {
        const SLOTS_TO_REACH_ALL_SHARDS: usize = 64;
        let (client, id) = (self.add_scripted_client(host), IMPORT_ID_PREFIX | 7);
        let request = Request { operation: Operation::Read, id, number: 0, payload: &[] }.encode();
        for slot in Slot::all().take(SLOTS_TO_REACH_ALL_SHARDS) {
            let read =
                command(&[b"PICCOLO.BACKUP", slot.number().to_string().as_bytes(), &request]);
            self.clients[client].script.push_back((read, Expected::Any));
        }
        self.finish_script(client);
    }

    /// Adds a client at `host` that writes and reads its own key, mixing large and small values in
    /// one pipeline.
    pub fn add_mixed_client(&mut self, host: usize, writes: usize) {
        let workload = Workload {
            pipeline_depth: 8,
            think_micros: (50, 500),
            registers: 0,
            padding: 0,
            is_active: false,
        };
        let client = self.add_client(&[host], workload);
        let name = format!("mixed-{client}");
        let register = self.history.add(Register::new(Kind::Number, &name, MIXED_PADDING_BYTES));
        for _ in 0..writes {
            let mut commands = write(self, register);
            if self.time.chance(0.5) {
                commands.extend(read_own(self, register));
            }
            self.clients[client].script.extend(commands);
        }
        self.schedule_client(client, 0);
    }

    /// Writes `bytes` of large values into one slot through `host`, and waits for the replies.
    pub fn fill_slot(&mut self, slot: Slot, bytes: usize, host: usize) {
        let mut tags = (0_u32..).map(|number| number.to_string());
        let tag = tags.find(|tag| slot_of(tag.as_bytes()) == slot).unwrap_or_default();
        let writer = self.add_scripted_client(host);
        for number in 0..bytes.div_ceil(FILL_VALUE_BYTES) {
            let name = format!("{{{tag}}}:{number}");
            let register = Register::new(Kind::Number, &name, FILL_VALUE_BYTES);
            let register = self.history.add(register);
            let command = overwrite(self, register);
            self.clients[writer].script.push_back(command);
        }
        self.finish_script(writer);
    }

    /// Overwrites every register through `host`, so that each has a known value again. The workload
    /// must be stopped.
    pub fn overwrite_all(&mut self, host: usize) {
        let writer = self.add_scripted_client(host);
        for register in 0..self.history.registers.len() {
            let command = overwrite(self, register);
            self.clients[writer].script.push_back(command);
        }
        self.finish_script(writer);
    }

    /// Runs until a client has finished its script.
    pub fn finish_script(&mut self, client: usize) {
        self.schedule_client(client, 0);
        self.run_until("a client has done its part", Duration::from_secs(15), |world| {
            let client = &world.clients[client];
            client.in_flight() == 0 && client.script.is_empty()
        });
    }

    /// Verifies every register and DBSIZE at every running host. The workload must be stopped.
    pub fn audit(&mut self) {
        let (least, most) = self.history.key_count_bounds();
        let mut sizes = Vec::new();
        for host in self.running() {
            let reader = self.add_scripted_client(host);
            for register in 0..self.history.registers.len() {
                let commands = read(self, register);
                self.clients[reader].script.extend(commands);
            }
            let size = (command(&[b"DBSIZE"]), Expected::Size);
            self.clients[reader].script.push_back(size);
            self.schedule_client(reader, 0);
            sizes.push(reader);
        }
        self.drain_clients();
        let sizes: Vec<i64> = sizes
            .iter()
            .map(|reader| self.clients[*reader].sizes.first().copied().unwrap_or(-1))
            .collect();
        assert!(
            sizes.iter().all(|size| *size == sizes[0]),
            "hosts count keys differently: {sizes:?}"
        );
        assert!(
            (least as i64..=most as i64).contains(&sizes[0]),
            "DBSIZE is {sizes:?}, but {least} to {most} keys are there"
        );
    }

    /// Resumes the workload of all clients that have one.
    pub fn resume_clients(&mut self) {
        for index in 0..self.clients.len() {
            if self.clients[index].workload.registers > 0
                || self.clients[index].shared_key_count > 0
            {
                self.clients[index].workload.is_active = true;
                self.schedule_client(index, 0);
            }
        }
    }

    /// The keys that must exist. The workload must be stopped, and no write may be in doubt.
    pub fn present_keys(&self) -> BTreeSet<Vec<u8>> {
        let mut keys = BTreeSet::new();
        for register in &self.history.registers {
            assert!(!register.is_in_doubt, "{register:?}");
            if register.keys_after(register.attempted) > 0 {
                keys.insert(register.key.clone());
            }
            if register.keys_after(register.attempted) > 1 {
                keys.insert(register.second_key());
            }
        }
        keys
    }

    /// Returns the results of a full SCAN and of DBSIZE at a host.
    pub fn scan_and_count(&mut self, host: usize) -> (BTreeSet<Vec<u8>>, i64) {
        let reader = self.add_scripted_client(host);
        let script = &mut self.clients[reader].script;
        script.push_back((command(&[b"DBSIZE"]), Expected::Size));
        script.push_back((command(&[b"SCAN", b"0", b"COUNT", b"100"]), Expected::Scan));
        self.schedule_client(reader, 0);
        self.run_until("SCAN comes round", Duration::from_mins(1), |world| {
            world.clients[reader].scan_done
        });
        let client = &self.clients[reader];
        (client.scanned.clone(), client.sizes[0])
    }
}
