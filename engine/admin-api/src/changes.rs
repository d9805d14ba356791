//! What tells a routine change of the cluster from a fault that lasts.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::health::ExtendedClusterReply;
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
    /// All members are recent enough for absent ones to retire.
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

/// One entry of `GET /v1/cluster/members`. Releases up to 0.6.0 report no details.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DetailedMember {
    /// The fields that every release has.
    #[serde(flatten)]
    pub status: MemberStatus,
    /// The fields that were added later.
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

impl Changes {
    /// For a node that says nothing about time: every fault counts as lasting.
    pub(crate) const UNKNOWN: Self = Self {
        is_starting: false,
        has_outage_lasted: true,
        is_only_rebalancing: false,
        can_retire: false,
    };
}

impl ExtendedClusterReply {
    /// The reported changes, or as much as the reply of an older release shows of them.
    pub fn changes(&self, members: &[DetailedMember]) -> Changes {
        let has = |state| members.iter().any(|it| it.status.state == state);
        // Release 0.6.0, the first with `held`, counts the slots whose commands have waited long.
        let counts_waits = !self.held.is_empty() && self.cluster.cluster.is_some();
        self.changes.unwrap_or(Changes {
            // A node lists itself from its first status on.
            is_starting: members.is_empty(),
            has_outage_lasted: !counts_waits,
            is_only_rebalancing: has(MemberState::Leaving)
                && !has(MemberState::Stopped)
                && !has(MemberState::Suspect)
                && !has(MemberState::Dead),
            ..Changes::UNKNOWN
        })
    }
}
