//! Whether the server at an address belongs to a client's cluster. Addresses are reused, so every
//! client asks on each new connection, before its first request.

use crate::ids::ClusterId;

/// What a server reveals about itself on a connection.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Identity {
    /// A node of Piccolo.
    Node {
        /// [`ClusterId::NONE`] until the node has joined a cluster.
        cluster: ClusterId,
        /// Its `--cluster-name`.
        cluster_name: Option<String>,
    },
    /// A server that is not Piccolo.
    OtherServer,
    /// The server does not tell.
    Unknown,
}

/// Why a server must not be used. Each text continues a sentence about its address.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Mismatch {
    /// It has another id.
    #[error("belongs to another cluster ({found}, not {expected})")]
    Cluster {
        /// The node's cluster.
        found: ClusterId,
        /// The client's cluster.
        expected: ClusterId,
    },
    /// It has another name.
    #[error("belongs to another cluster (named {found:?}, not {expected:?})")]
    Name {
        /// The node's name for its cluster.
        found: String,
        /// The client's name for its cluster.
        expected: String,
    },
    /// The node may yet join any cluster.
    #[error("has not joined a cluster yet")]
    NoCluster,
    /// Another kind of server has the address of a node.
    #[error("is not a node of Piccolo")]
    OtherServer,
}

impl Identity {
    /// Compares the server with what a client expects, and returns the cluster that the client
    /// expects from now on. [`ClusterId::NONE`] matches any server, and so does a side without a
    /// name.
    ///
    /// # Errors
    ///
    /// The client must close the connection without a request.
    pub fn check(
        &self,
        expected: ClusterId,
        expected_name: Option<&str>,
    ) -> Result<ClusterId, Mismatch> {
        let (found, name) = match self {
            Self::Node { cluster, cluster_name } => (*cluster, cluster_name.as_deref()),
            Self::OtherServer if expected.is_some() => return Err(Mismatch::OtherServer),
            Self::OtherServer | Self::Unknown => return Ok(expected),
        };
        if let Some((found, expected)) = name.zip(expected_name).filter(|it| it.0 != it.1) {
            return Err(Mismatch::Name { found: found.to_owned(), expected: expected.to_owned() });
        }
        if found == expected || !expected.is_some() {
            Ok(found)
        } else if found.is_some() {
            Err(Mismatch::Cluster { found, expected })
        } else {
            Err(Mismatch::NoCluster)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: ClusterId = ClusterId(1);

    fn node(cluster: u128, name: Option<&str>) -> Identity {
        Identity::Node { cluster: ClusterId(cluster), cluster_name: name.map(str::to_owned) }
    }

    #[test]
    fn a_known_cluster_matches_only_its_nodes_and_those_that_do_not_tell() {
        let other = Mismatch::Cluster { found: ClusterId(2), expected: OWN };
        for (identity, outcome) in [
            (node(1, None), Ok(OWN)),
            (Identity::Unknown, Ok(OWN)),
            (node(2, None), Err(other)),
            (node(0, None), Err(Mismatch::NoCluster)),
            (Identity::OtherServer, Err(Mismatch::OtherServer)),
        ] {
            assert_eq!(identity.check(OWN, None), outcome);
            assert!(identity.check(ClusterId::NONE, None).is_ok());
        }
    }

    #[test]
    fn only_two_different_names_are_a_mismatch() {
        for (found, expected, matches) in [
            (Some("a"), Some("a"), true),
            (Some("a"), None, true),
            (None, Some("a"), true),
            (Some("a"), Some("b"), false),
        ] {
            assert_eq!(node(1, found).check(ClusterId::NONE, expected).is_ok(), matches);
        }
    }
}
