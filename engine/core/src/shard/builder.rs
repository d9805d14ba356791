//! Builds the shards of a node, for the real threads and for the simulator.

use piccolo_gossip::Keys;
use piccolo_schema::release::Release;
use piccolo_schema::time::Now;
use piccolo_wal::replay::Splitter;
use piccolo_wal::{Directory, DiskSettings, WalLoader};

use super::Shard;
use super::context::control::{Control, ShardConfig};
use super::context::members::Members;
use super::replicas::partition::SlotPartition;
use crate::simulation::Switches;

/// What all shards of a node start with.
#[derive(Debug)]
pub struct ShardBuilder {
    config: ShardConfig,
    /// The cluster keys.
    pub keys: Option<Keys>,
    /// The memory of the node's container.
    pub container_bytes: Option<u64>,
    /// The arguments of [`Shard::limit_buffers`], if the container determines the node's limits.
    pub derived_limits: Option<(usize, usize)>,
    /// The earlier release whose features alone the shards use and advertise.
    pub compatible_with: Option<Release>,
    /// Only for the simulator: the feature bits that the shards lack, as an older release would.
    pub hidden_features: Option<u64>,
    /// Only for the simulator.
    pub switches: Switches,
}

impl ShardBuilder {
    /// Every shard gets `config`, with its own index.
    pub fn new(config: ShardConfig) -> Self {
        Self {
            config,
            keys: None,
            container_bytes: None,
            derived_limits: None,
            compatible_with: None,
            hidden_features: None,
            switches: Switches::NONE,
        }
    }

    /// Divides one pass over a WAL among the `shards` of a node, for [`Shard::replay`].
    pub fn replay_splitter(shards: u16) -> Splitter {
        let partition = SlotPartition::new(0, shards);
        Splitter::new(shards, |slot| partition.shard_of(slot))
    }

    /// Builds one shard. With a `wal`, all shards together may have one segment unsynced.
    pub fn build<D: Directory>(
        &self,
        index: u16,
        wal: Option<(&DiskSettings, &WalLoader<D>)>,
        now: Now,
    ) -> Shard {
        let mut shard = Shard::new(ShardConfig { index, ..self.config.clone() }, now);
        shard.env.peers.handshake.hidden_features = self.hidden_features;
        shard.env.context.switches = self.switches;
        if self.compatible_with.is_some() {
            let features = Release::supported_features(self.compatible_with);
            shard.env.peers.handshake.features = features;
            shard.env.context.replace_members(Members { features, ..Members::default() }.into());
        }
        shard.set_container_bytes(self.container_bytes);
        if let Some((client_bytes, command_bytes)) = self.derived_limits {
            shard.mark_memory_limit_as_derived();
            shard.limit_buffers(client_bytes, command_bytes);
        }
        if let Some(keys) = &self.keys {
            shard.control(Control::Keys(keys.clone()));
        }
        if let Some((settings, loader)) = wal {
            let unsynced_bytes_max = loader.segment_bytes as usize / self.config.shared.len();
            shard.enable_wal(settings, loader.roster().cluster, unsynced_bytes_max);
            if let Some(disk) = &mut shard.slots.feed.disk {
                let pool = self.config.shared[0].state.unsynced_pool.clone();
                disk.wal.join_pool(pool, shard.env.context.shards);
            }
            shard.set_wal_follower_slack(self.derived_limits.map_or(0, |_| unsynced_bytes_max));
            shard.resume_votes(loader.stored_votes());
        }
        shard
    }
}
