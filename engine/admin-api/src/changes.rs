//! What tells a routine change of the cluster from a fault that lasts.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::status::{MemberState, MemberStatus};

/// How long slots may go unserved in a failover, or after a node's start, before that is an outage.
pub const OUTAGE_AFTER: Duration = Duration::from_secs(3);

/// Query of `GET /v1/cluster/members` that also lists the hidden members.
pub const ALL_MEMBERS_QUERY: &str = "all=true";

/// What a node has observed over time, which its present counts do not show.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Changes {
    /// The node's process is younger than [`OUTAGE_AFTER`].
    pub is_starting: bool,
    /// Some slots have had no reachable leader or no quorum for [`OUTAGE_AFTER`].
    pub has_outage_lasted: bool,
    /// Slots migrate, and no member has been absent since every slot last had its replicas. A
    /// migration adds a replica before it drops one, so only stale counts can show a lack of them.
    pub is_only_rebalancing: bool,
    /// Absent members retire by themselves. Only `piccolo status` of release 0.7.0 reads it.
    pub can_retire: bool,
}

/// What a [`MemberState`] does not say about a member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberDetails {
    /// It is new, and has not been ready yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub joining: bool,
    /// It has not been ready since its restart.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub restarted: bool,
    /// Its state is `leaving`, but it only stops, and remains a member.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stopping: bool,
    /// It is dead, but for less than `--down-grace`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub in_grace_period: bool,
    /// It is absent, and the cluster has decided to do without it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub retired: bool,
    /// It is retired, and another node has joined in its place.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub replaced: bool,
    /// It has been retired for so long that lists and metrics omit it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hidden: bool,
    /// The number of its team, if the cluster uses teams and it is on the ring.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub team: Option<u32>,
}

/// One entry of `GET /v1/cluster/members`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DetailedMember {
    /// What gossip says about it.
    #[serde(flatten)]
    pub status: MemberStatus,
    /// What the node has observed over time.
    #[serde(flatten)]
    pub details: MemberDetails,
}

impl DetailedMember {
    /// Its state as people read it.
    pub fn state_word(&self) -> &'static str {
        self.details.state_word(self.status.state)
    }

    /// All `members`, each with the details under its name.
    pub fn all(members: &[MemberStatus], details: &BTreeMap<String, MemberDetails>) -> Vec<Self> {
        let with_details = |member: &MemberStatus| Self {
            status: member.clone(),
            details: details.get(&member.name).copied().unwrap_or_default(),
        };
        members.iter().map(with_details).collect()
    }

    /// Those that lists and metrics show.
    pub fn listed(
        members: &[MemberStatus],
        details: &BTreeMap<String, MemberDetails>,
    ) -> Vec<Self> {
        let mut listed = Self::all(members, details);
        listed.retain(|member| !member.details.hidden);
        listed
    }
}

impl MemberDetails {
    /// How people read `state` for a member with these details.
    pub fn state_word(self, state: MemberState) -> &'static str {
        match state {
            _ if self.retired => "retired",
            MemberState::Leaving if self.stopping => "stopping",
            _ => state.as_str(),
        }
    }
}
