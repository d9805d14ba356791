//! Recognizes a member at an address, without the admin token.

use piccolo_schema::ids::NodeId;
use serde::{Deserialize, Serialize};

use crate::status::Status;

/// `GET`, with the fields of an [`Identity`] as its query: an [`IdentityReply`].
pub const IDENTITY_PATH: &str = "/identity";

/// A member as another node lists it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's id in hexadecimal.
    pub cluster: String,
    /// The member's name.
    pub name: String,
    /// The node id of its last known instance in hexadecimal.
    pub id: String,
}

/// It reveals nothing that the client does not know, since no token protects it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityReply {
    /// Whether the replying node is the member.
    pub matches: bool,
}

impl Identity {
    /// Whether the node with this status is the member: it runs in the member's directory, even if
    /// it is still starting. A node without stored votes gets a new directory id at each start, so
    /// a node that the cluster has admitted under the member's name counts too.
    pub fn matches(&self, node: &Status) -> bool {
        let directory = |id: &str| u128::from_str_radix(id, 16).map(|id| NodeId(id).directory());
        directory(&self.id).is_ok_and(|listed| directory(&node.id) == Ok(listed))
            || node.cluster.as_ref() == Some(&self.cluster) && node.name == self.name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_known_by_its_directory_or_by_its_admitted_name() {
        let (listed, other) = (NodeId(u128::MAX / 3), NodeId(u128::MAX / 7));
        let id = format!("{:032x}", listed.0);
        let member = Identity { cluster: "c1".into(), name: "ben".into(), id };
        for (id, cluster, name, matches) in [
            (listed, Some("c1"), "ben", true),
            (other.resuming(listed), None, "ben", true),
            (other, Some("c1"), "ben", true),
            (other, None, "ben", false),
            (other.following(listed), None, "ben", false),
            (other, Some("c1"), "cleo", false),
            (other, Some("c2"), "ben", false),
        ] {
            let (id, cluster) = (format!("{:032x}", id.0), cluster.map(String::from));
            let node = Status { id, cluster, name: name.into(), ..Status::default() };
            assert_eq!(member.matches(&node), matches, "{node:?}");
        }
    }
}
