//! The clients of keys. They use every running node, also one behind a partition.

use std::collections::BTreeMap;

use piccolo_schema::time::Moment;

use crate::cache;
use crate::client::Workload;
use crate::messaging::Findings;
use crate::world::World;

/// Enough for most combinations of nodes to hold a key together.
const SHARED_KEYS: usize = 24;
const THINK_MICROS: (u64, u64) = (1000, 500_000);

/// The probability that a cache gets a request in one tick.
const CACHE_REQUEST_CHANCE: f64 = 0.5;

#[derive(Debug)]
pub(super) enum Load {
    /// The client of each host. Their histories must be linearizable.
    Store(BTreeMap<usize, usize>),
    /// No read may be stale. `sim cache` checks which keys may be lost.
    Cache(Box<cache::load::Load>),
}

impl Load {
    pub(super) fn new(is_cache: bool) -> Self {
        if !is_cache {
            return Self::Store(BTreeMap::new());
        }
        let mut load = cache::load::Load::new();
        cache::load::KEYS.for_each(|key| load.allow_loss(key, Moment::NEVER));
        Self::Cache(load.into())
    }

    pub(super) fn tick(&mut self, world: &mut World) {
        let running = world.running();
        match self {
            Self::Store(clients) => {
                for &host in &running {
                    clients.entry(host).or_insert_with(|| add_client(world, host));
                }
                for (host, &client) in clients.iter() {
                    let is_active = running.contains(host);
                    let workload = &mut world.clients[client].workload;
                    if !std::mem::replace(&mut workload.is_active, is_active) && is_active {
                        world.schedule_client(client, 0);
                    }
                }
            }
            Self::Cache(load) => {
                load.poll(world);
                if !running.is_empty() && world.time.chance(CACHE_REQUEST_CHANCE) {
                    load.send_random_among(world, &running);
                }
            }
        }
    }

    pub(super) fn finish(self, world: &World, findings: &mut Findings) {
        match self {
            Self::Store(_) => {
                findings.count("calls in stores", world.shared_keys.calls() as u64);
                match world.shared_keys.check() {
                    Ok(undecided) => findings.count("undecided histories", undecided as u64),
                    Err(details) => findings.violations.insert(0, format!("history: {details}")),
                }
            }
            Self::Cache(mut load) => {
                let hits = load.findings.counts.get("hits");
                findings.count("hits in caches", hits.copied().unwrap_or(0));
                findings.violations.append(&mut load.findings.violations);
            }
        }
    }
}

fn add_client(world: &mut World, host: usize) -> usize {
    let workload = Workload {
        pipeline_depth: 1,
        think_micros: THINK_MICROS,
        registers: 0,
        padding: 0,
        is_active: true,
    };
    let client = world.add_client(&[host], workload);
    world.clients[client].shared_key_count = SHARED_KEYS;
    client
}
