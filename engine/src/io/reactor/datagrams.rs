//! Gossip I/O: builds this node's gossip identity, and passes received datagrams to the node.

use std::io;
use std::net::SocketAddr;

use piccolo_gossip::{Config as GossipConfig, Gossip, Me, Reject, Start as GossipStart};
use piccolo_schema::features;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::limits::{DATAGRAM_BYTES_MAX, PROTOCOL};
use piccolo_schema::time::{Moment, Now};

use super::super::clock;
use super::super::cluster_keys::auth_warnings::OwnState;
use super::super::error::ServeError;
use super::Reactor;
use crate::config::{Config, Start};

/// Maximum datagrams received in one pass.
const DATAGRAMS_MAX: usize = 1024;

impl Reactor {
    /// Returns whether more datagrams may wait, for which no further event will come.
    pub(super) fn receive_datagrams(&mut self) -> bool {
        let mut buffer = [0; DATAGRAM_BYTES_MAX + 1];
        for _ in 0..DATAGRAMS_MAX {
            match self.sockets.gossip.recv_from(&mut buffer) {
                Ok((bytes, from)) if self.is_replaying_wal() => {
                    let now = self.clock.now().moment;
                    self.node.receive_during_replay(now, from, &buffer[..bytes]);
                }
                Ok((bytes, from)) => {
                    // Read the clock again: a lease grant must not start before its request.
                    let now = self.clock.now().moment;
                    if let Err(reject) = self.node.receive(now, from, &buffer[..bytes]) {
                        self.log_rejected_datagram(now, from, &reject);
                    }
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return false,
                // The OS reports here that an earlier datagram was undeliverable.
                Err(error) => tracing::debug!("cannot receive a datagram: {error}"),
            }
        }
        true
    }

    fn log_rejected_datagram(&mut self, now: Moment, from: SocketAddr, reject: &Reject) {
        tracing::debug!("dropped a datagram from {from}: {reject}");
        let in_cluster = self.node.cluster().is_some();
        let own_state = OwnState { has_key: self.key_file.is_some(), in_cluster };
        if let Some(text) = self.auth_warnings.warning_for(now, from, reject, own_state) {
            tracing::warn!("{text}");
        }
    }
}

/// Builds the gossip state machine from the configuration. Also returns the seeds' names.
pub(super) fn gossip(
    config: &Config,
    me: NodeId,
    now: Now,
) -> Result<(Gossip, Vec<String>), ServeError> {
    let fresh = ClusterId(clock::random_u128());
    let (start, seeds) = match &config.start {
        Start::Create => (GossipStart::Create(fresh), Vec::new()),
        Start::Join { seeds, expect } => {
            let expect = expect.filter(|_| config.is_founder).unwrap_or(0) as u16;
            (GossipStart::Join { expect, cluster_if_created: fresh }, seeds.clone())
        }
    };
    let me = Me {
        name: config.name.clone(),
        id: me,
        generation: now.wall.0,
        peer: config.advertise_peer,
        client: config.advertise_client,
        cluster_client: config.advertise_cluster_client,
        admin: config.advertise_admin(),
        zone: config.zone.clone(),
        weight: config.weight,
        shards: config.shards.get(),
        copies: config.replicas,
        protocol: PROTOCOL,
        features: features::SUPPORTED
            | config.disk.as_ref().map_or(0, |_| features::DATA_DIRECTORY),
    };
    let seed = clock::random_u128() as u64;
    let gossip_config = GossipConfig::default();
    let gossip =
        Gossip::new(me, start, gossip_config, now.moment, seed).map_err(ServeError::Gossip)?;
    Ok((gossip, seeds))
}
