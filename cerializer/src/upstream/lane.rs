//! Lanes: the separate connections to a node that prevent head-of-line blocking.

/// Which of a node's shared connections a request uses. Answers on a connection arrive in order,
/// and a node holds a request that it cannot serve for 5 s. Lanes keep requests that the node can
/// answer locally from queuing behind those that may wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lane {
    /// Keys that the node leads, and topology requests.
    Led,
    /// Requests that the node must forward to other nodes.
    Forwarded,
    /// Keys of suspect slots: recently not served, or without a known leader.
    Doubted,
}

impl Lane {
    /// Every lane, indexed by its discriminant.
    pub(crate) const ALL: [Self; 3] = [Self::Led, Self::Forwarded, Self::Doubted];
}
