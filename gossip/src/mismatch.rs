//! What a node knows about the cluster names and passwords of others. The protocol steps are in
//! `gossip/cluster_name.rs`, `gossip/passwords.rs` and `gossip/mismatch.rs`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::time::Moment;

use crate::protocol::credentials::PasswordKeys;

/// Why another node and this one refuse each other. The text lacks its subject, the other node.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Mismatch {
    /// Their cluster names differ.
    #[error(
        "has the cluster name {theirs}, and this node has {ours}: if the two belong together, \
         give both the same --cluster-name; if not, correct --join"
    )]
    ClusterName {
        /// The other node's cluster name.
        theirs: String,
        /// This node's cluster name.
        ours: String,
    },
    /// One has a password that the other lacks.
    #[error(
        "shares no password with this node: if the two belong together, give the new node the \
         same --requirepass as the members have; if not, correct --join"
    )]
    Password,
}

/// The refusal that has stopped a node.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("this node is refused by the member at {by}, which {mismatch}")]
pub struct Refused {
    /// The member that refused it.
    pub by: SocketAddr,
    /// The reason.
    pub mismatch: Mismatch,
}

/// How the passwords that a member accepts compare with those of this node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PasswordMatch {
    /// The member has a password. If this node has any, they share one.
    Compatible,
    /// Both have passwords, and they share none.
    Different,
    /// The member has no password.
    Missing,
}

/// The cluster names of this node and of others.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterNames {
    pub(crate) own: Option<String>,
    /// The names other than `own` with which members or bootstrap nodes were started.
    pub(crate) others: BTreeMap<NodeId, String>,
}

/// This node's passwords, and how those of the members compare.
#[derive(Clone, Debug, Default)]
pub(crate) struct Passwords {
    /// Those that it accepts from clients now.
    pub(crate) current: PasswordKeys,
    /// Those that show that a newcomer belongs to this node's cluster.
    pub(crate) for_joins: PasswordKeys,
    /// The salt of the last proofs. Each proof also covers the random id of this instance.
    pub(crate) salt: u64,
    pub(crate) matches: BTreeMap<NodeId, PasswordMatch>,
}

/// The refusals that a node without a cluster has received from its join addresses.
#[derive(Clone, Debug, Default)]
pub(crate) struct JoinRefusals {
    by_address: BTreeMap<SocketAddr, JoinRefusal>,
    /// A cluster of which some member has found nothing wrong with this node's passwords.
    pub(crate) accepts_passwords: ClusterId,
}

#[derive(Clone, Copy, Debug)]
struct JoinRefusal {
    cluster: ClusterId,
    /// It comes from a serving member, and so applies to the whole cluster.
    is_binding: bool,
    is_for_password: bool,
    first_at: Moment,
    expires_at: Moment,
}

impl JoinRefusals {
    /// Records a refusal, which counts for `ttl`. Returns for how long that address has refused.
    pub(crate) fn record(
        &mut self,
        now: Moment,
        refused: &Refused,
        cluster: ClusterId,
        is_binding: bool,
        ttl: Duration,
    ) -> Duration {
        self.by_address.retain(|_, it| now < it.expires_at);
        let first_at = self.by_address.get(&refused.by).map_or(now, |it| it.first_at);
        let (is_for_password, expires_at) = (refused.mismatch == Mismatch::Password, now + ttl);
        let refusal = JoinRefusal { cluster, is_binding, is_for_password, first_at, expires_at };
        self.by_address.insert(refused.by, refusal);
        now.since(first_at)
    }

    /// Whether a member of any cluster has recently refused this node.
    pub(crate) fn has_recent(&self, now: Moment) -> bool {
        self.by_address.values().any(|it| now < it.expires_at)
    }

    /// Whether this node must stay out of `cluster`, although some of its members would admit it.
    pub(crate) fn excludes(&self, now: Moment, cluster: ClusterId) -> bool {
        let is_overruled =
            |it: &JoinRefusal| it.is_for_password && self.accepts_passwords == cluster;
        let mut refusals = self.by_address.values().filter(|it| it.cluster == cluster);
        refusals.any(|it| it.is_binding && now < it.expires_at && !is_overruled(it))
    }
}
