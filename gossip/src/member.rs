//! A member's entry in the table, and the precedence rules for updates about a member.

use std::cmp::Ordering;
use std::net::SocketAddr;

use piccolo_schema::features;
use piccolo_schema::ids::NodeId;
use piccolo_schema::limits::NAME_BYTES_MAX;
use piccolo_schema::time::Moment;

/// Stands in for the client, cluster and admin ports of a member known only from the roster.
pub(crate) const UNKNOWN_PORT: u16 = 0;

/// Maximum number of accusers in an update.
pub(crate) const ACCUSERS_MAX: u32 = 8;

/// One node as this node sees it. On the wire, the same fields are a SWIM membership update.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    /// Stable over restarts; unique in the cluster.
    pub name: String,
    /// Identifies the instance: one run of the node's process.
    pub id: NodeId,
    /// Orders the instances of one name: higher is newer.
    pub generation: u64,
    /// SWIM's incarnation number. Only the member itself raises it, with each update that it issues
    /// about itself.
    pub incarnation: u32,
    /// Its state according to the failure detector and the member's own updates.
    pub state: State,
    /// The state that the member itself last announced: joining, alive, leaving or left. Differs
    /// from `state` while the member is suspect or dead, so that a leaving member does not return
    /// to the ring by being suspected.
    pub said: State,
    /// Address for other nodes, including gossip.
    pub peer: SocketAddr,
    /// Address of the client port.
    pub client: SocketAddr,
    /// Address of the cluster port, for Redis Cluster clients.
    pub cluster_client: SocketAddr,
    /// Address of the admin port, which also serves metrics.
    pub admin: SocketAddr,
    /// Failure domain; empty if unknown.
    pub zone: String,
    /// Share of the ring, relative to the other members.
    pub weight: u16,
    /// Number of shards.
    pub shards: u16,
    /// The replication factor that it requests. Callers use the highest that any member requests.
    pub copies: u8,
    /// It is leaving, or has left, for a restart: a new instance with its name is expected soon.
    pub returns: bool,
    /// Oldest and newest version of the peer protocol that it supports.
    pub protocol: (u16, u16),
    /// Feature bits: see [`features`].
    pub features: u64,
    /// While it is suspect: the members whose own probes of it failed (Lifeguard's independent
    /// suspicions).
    pub accusers: Vec<NodeId>,
    /// When it entered this state, by this node's own clock.
    pub since: Moment,
}

/// A member's state, in ascending order of precedence within one incarnation. A member issues one
/// update per incarnation, and what other members add (suspect, dead) overrides that update.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum State {
    /// In the cluster, but not ready for requests.
    Joining,
    /// Serving.
    Alive,
    /// Serving, and migrating its slots away.
    Leaving,
    /// Failed a probe; may still refute the suspicion.
    Suspect,
    /// Did not refute in time. May return with a higher incarnation, unless another instance has
    /// taken its name.
    Dead,
    /// Left gracefully, or was removed by an operator. Never returns under the same id.
    Left,
}

impl State {
    /// Whether members in this state are probed and receive gossip.
    pub const fn is_live(self) -> bool {
        !matches!(self, Self::Dead | Self::Left)
    }

    /// The state's name in logs and tables.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Joining => "joining",
            Self::Alive => "alive",
            Self::Leaving => "leaving",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
            Self::Left => "left",
        }
    }
}

impl Member {
    /// Whether it was started with `--cache`.
    pub const fn is_cache(&self) -> bool {
        features::has(self.features, features::CACHE)
    }

    /// Whether its name is still reserved: it was not removed and did not leave permanently. A
    /// member that stopped for a restart is expected back, and must not create another cluster by
    /// mistake.
    pub(crate) fn is_name_reserved(&self) -> bool {
        self.state != State::Left || self.has_stopped()
    }

    /// Whether it left gracefully for a restart. A removed member differs in that it never
    /// announced `Left` itself.
    pub fn has_stopped(&self) -> bool {
        (self.state, self.said) == (State::Left, State::Left) && self.returns
    }

    /// Whether it is known only from the roster, so that only its peer address is known.
    pub fn is_known_only_from_roster(&self) -> bool {
        self.client.port() == UNKNOWN_PORT
    }

    /// Whether it persists its entries across restarts.
    pub fn has_disk(&self) -> bool {
        self.features & features::DATA_DIRECTORY != 0
    }

    /// Whether it may hold entries: it may be running, or it stopped with entries on its disk.
    pub fn may_hold_data(&self) -> bool {
        self.state != State::Left || self.has_stopped() && self.has_disk()
    }

    /// Whether it left gracefully and holds no data that the cluster has to wait for.
    pub(crate) fn may_be_forgotten(&self) -> bool {
        self.said == State::Left && !self.may_hold_data()
    }

    /// Compares two updates about the same name; the greater one overrides the other. The order is:
    /// by instance, then by whether that instance has left and its data is abandoned, then by
    /// incarnation, then by state.
    pub(crate) fn cmp_precedence(&self, other: &Self) -> Ordering {
        self.cmp_instance(other)
            .then((self.state == State::Left).cmp(&(other.state == State::Left)))
            .then(other.may_hold_data().cmp(&self.may_hold_data()))
            .then(self.incarnation.cmp(&other.incarnation))
            .then(self.state.cmp(&other.state))
            .then(other.may_be_forgotten().cmp(&self.may_be_forgotten()))
    }

    /// Compares instances: greater is newer. With equal generations the higher id counts as newer.
    pub(crate) fn cmp_instance(&self, other: &Self) -> Ordering {
        (self.generation, self.id).cmp(&(other.generation, other.id))
    }
}

/// Which rule a name or zone breaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TextFault {
    /// The name is empty.
    #[error("is empty")]
    Empty,
    /// Longer than [`NAME_BYTES_MAX`].
    #[error("has {bytes} bytes; at most {NAME_BYTES_MAX} are allowed")]
    TooLong {
        /// The actual length.
        bytes: usize,
    },
    /// Anything but printable ASCII without spaces.
    #[error("has a character other than printable ASCII without spaces")]
    NotPrintable,
}

/// Checks that a string is a valid node name.
///
/// # Errors
///
/// The rule that it breaks.
pub fn check_name(name: &str) -> Result<(), TextFault> {
    if name.is_empty() { Err(TextFault::Empty) } else { check_zone(name) }
}

/// Checks that a string is a valid zone: the rules for names apply, but it may be empty.
///
/// # Errors
///
/// The rule that it breaks.
pub fn check_zone(zone: &str) -> Result<(), TextFault> {
    if zone.len() > NAME_BYTES_MAX {
        Err(TextFault::TooLong { bytes: zone.len() })
    } else if zone.bytes().all(|byte| byte.is_ascii_graphic()) {
        Ok(())
    } else {
        Err(TextFault::NotPrintable)
    }
}

/// Whether the address is a valid unicast destination.
pub(crate) fn is_unicast_destination(address: SocketAddr) -> bool {
    address.port() != 0 && !address.ip().is_unspecified() && !address.ip().is_multicast()
}

/// The intersection of two ranges of protocol versions, if it is not empty.
pub(crate) fn common_versions(a: (u16, u16), b: (u16, u16)) -> Option<(u16, u16)> {
    let (oldest, newest) = (a.0.max(b.0), a.1.min(b.1));
    (oldest <= newest).then_some((oldest, newest))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn member(name: &str, id: u128) -> Member {
        let address = SocketAddr::from(([10, 0, 0, id as u8], 7380));
        Member {
            name: name.to_owned(),
            id: NodeId(id),
            generation: 1,
            incarnation: 0,
            state: State::Alive,
            said: State::Alive,
            peer: address,
            client: address,
            cluster_client: address,
            admin: address,
            zone: String::new(),
            weight: 1,
            shards: 2,
            copies: 1,
            returns: false,
            protocol: piccolo_schema::limits::PROTOCOL,
            features: features::SUPPORTED,
            accusers: Vec::new(),
            since: Moment(0),
        }
    }

    #[test]
    fn precedence_is_by_instance_then_incarnation_then_state() {
        let base = member("a", 1);
        let later = Member { generation: 2, id: NodeId(9), ..base.clone() };
        let dead = Member { state: State::Dead, incarnation: 7, ..base.clone() };
        let refuted = Member { incarnation: 8, ..base.clone() };
        let removed = Member { state: State::Left, ..base.clone() };
        assert_eq!(later.cmp_precedence(&dead), Ordering::Greater);
        assert_eq!(refuted.cmp_precedence(&dead), Ordering::Greater);
        assert_eq!(dead.cmp_precedence(&base), Ordering::Greater);
        assert_eq!(removed.cmp_precedence(&refuted), Ordering::Greater, "a removal is final");
        assert_eq!(later.cmp_precedence(&removed), Ordering::Greater);
    }

    #[test]
    fn only_a_graceful_leave_for_a_restart_counts_as_stopped() {
        let stopped =
            Member { state: State::Left, said: State::Left, returns: true, ..member("a", 1) };
        assert!(stopped.has_stopped() && stopped.is_name_reserved());
        let left = Member { returns: false, ..stopped.clone() };
        let removed = Member { said: State::Leaving, ..stopped.clone() };
        let stopping = Member { state: State::Leaving, said: State::Leaving, ..stopped };
        assert!(![left, removed, stopping].iter().any(Member::has_stopped));
    }

    #[test]
    fn names_are_short_printable_ascii() {
        assert_eq!(check_name("node-1:7380"), Ok(()));
        assert_eq!(check_name(""), Err(TextFault::Empty));
        assert_eq!(check_name("a b"), Err(TextFault::NotPrintable));
        assert_eq!(check_name("caf\u{e9}"), Err(TextFault::NotPrintable));
        assert_eq!(check_name(&"x".repeat(65)), Err(TextFault::TooLong { bytes: 65 }));
        assert_eq!(check_zone(""), Ok(()));
    }
}
