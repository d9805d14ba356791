//! `--standalone`: a cluster of one node, which listens only for clients.

use super::{ConfigError, GivenSettings, ServeConfig};

/// The default name. It has no address in it, because the directory keeps it at every later one.
pub(super) const NAME: &str = "standalone";

impl GivenSettings {
    pub(super) fn is_standalone(&self) -> bool {
        self.standalone == Some(true)
    }

    /// Refuses the flags that would have no effect on a standalone node.
    pub(super) fn check_standalone(&self) -> Result<(), ConfigError> {
        let flags = [
            ("create", self.create == Some(true)),
            ("join", self.join.is_some()),
            ("expect", self.expect.is_some()),
            ("peer", self.peer.is_some()),
            ("advertise-peer", self.advertise_peer.is_some()),
            ("cluster-client", self.cluster_client.is_some()),
            ("advertise-cluster-client", self.advertise_cluster_client.is_some()),
            ("stateful-set", self.stateful_set.is_some()),
        ];
        let unused = flags.into_iter().find(|&(_, is_given)| is_given);
        unused.map_or(Ok(()), |(flag, _)| Err(ConfigError::NotForStandalone(flag)))
    }

    /// Unsets those of the resolved settings that a node with the flags `given` does not use.
    pub(super) fn without_unused_by_standalone(self, given: &Self) -> Self {
        if !given.is_standalone() {
            return self;
        }
        Self {
            create: None,
            peer: None,
            advertise_peer: None,
            cluster_client: None,
            advertise_cluster_client: None,
            admin: given.admin.as_ref().and(self.admin),
            // Its default follows `--host`, which is added when the node starts a larger cluster.
            advertise_client: given.advertise_client.as_ref().and(self.advertise_client),
            ..self
        }
    }
}

impl ServeConfig {
    /// Whether the node has no socket for other nodes, and none for Redis Cluster clients.
    pub(crate) fn is_standalone(&self) -> bool {
        self.given.is_standalone()
    }

    pub(crate) fn has_admin_port(&self) -> bool {
        !self.is_standalone() || self.given.admin.is_some()
    }
}
