//! The leave of a member, as any node reports it.

use serde::{Deserialize, Serialize};

use crate::status::{LeaveProgress, MemberState, MovesHealth};

/// `GET`, with `?name=`: a [`MemberDeparture`].
pub const DEPARTURE_PATH: &str = "/v1/cluster/departure";
/// `POST`, with `?name=`: starts the leave of that member.
pub const START_PATH: &str = "/v1/cluster/leave";

/// The parameter of a leave whose migrations do not yield to clients.
pub const URGENT_QUERY: &str = "urgent=true";
/// `POST`, with `?name=`: cancels it.
pub const CANCEL_PATH: &str = "/v1/cluster/leave/cancel";

/// How far a member is in its leave.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberDeparture {
    /// The cluster's id in hexadecimal.
    pub cluster: String,
    /// Name of the node that replies.
    pub seen_by: String,
    /// Name of the member.
    pub name: String,
    /// The node id of its instance in hexadecimal.
    pub id: String,
    /// Its state, as the replying node sees it.
    pub state: MemberState,
    /// The member's own account; `None` if it is not leaving, or no longer runs.
    pub departure: Option<LeaveProgress>,
    /// Slots that it leads.
    pub slots_led: u32,
    /// Its slot migrations.
    pub moves: MovesHealth,
}
