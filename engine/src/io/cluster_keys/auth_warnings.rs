//! Rate-limited warnings about gossip datagrams from a node that does not match this one: it has
//! another cluster key, cluster name or password, or no protocol version in common.

use std::collections::VecDeque;
use std::net::SocketAddr;

use piccolo_gossip::{AuthFault, Malformed, Reject};
use piccolo_schema::time::Moment;
use piccolo_text::log_limiter::{self, LogLimiter};

/// Maximum senders logged per minute. Source addresses can be spoofed, so an attacker could flood
/// the log; a cluster rarely has more nodes with a wrong key.
const LOGGED_SENDERS_MAX: usize = 16;

/// The unauthenticated senders that were logged in the last minute.
#[derive(Debug, Default)]
pub(super) struct AuthWarnings {
    /// Each sender that was warned of in the last minute, and when; the oldest first.
    logged_senders: VecDeque<(SocketAddr, Moment)>,
    /// Limits the one warning that all senders beyond `LOGGED_SENDERS_MAX` share.
    excess_senders_log_limiter: LogLimiter,
}

/// This node's own state, which decides the advice in a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LocalKeyAndClusterState {
    /// Whether it has a key.
    pub(super) has_key: bool,
    /// Whether it is in a cluster.
    pub(super) in_cluster: bool,
}

impl AuthWarnings {
    /// The warning to log for a dropped datagram, if the cause may be a mismatch. Records the
    /// sender: each gets one warning a minute, and those beyond `LOGGED_SENDERS_MAX` share one.
    pub(super) fn warning_for(
        &mut self,
        now: Moment,
        from: SocketAddr,
        reject: &Reject,
        own_state: LocalKeyAndClusterState,
    ) -> Option<String> {
        let text = mismatch_warning(from, reject, own_state)?;
        let is_old = |&mut (_, at): &mut (_, Moment)| now.since(at) >= log_limiter::LOG_INTERVAL;
        while self.logged_senders.pop_front_if(is_old).is_some() {}
        if self.logged_senders.iter().any(|&(known, _)| is_same_sender(known, from)) {
            return None;
        }
        if self.logged_senders.len() >= LOGGED_SENDERS_MAX {
            return self.excess_senders_log_limiter.allow(now).then(|| {
                format!(
                    "more than {LOGGED_SENDERS_MAX} senders fail authentication: {from} and \
                     further senders are not logged for up to a minute"
                )
            });
        }
        self.logged_senders.push_back((from, now));
        Some(text)
    }
}

/// Whether two addresses count as one sender: ports are ignored, except on loopback, where they
/// distinguish the nodes on this machine.
fn is_same_sender(one: SocketAddr, other: SocketAddr) -> bool {
    one.ip() == other.ip() && (!one.ip().is_loopback() || one.port() == other.port())
}

/// The warning for a rejected datagram; `None` unless the cause may be a mismatch.
fn mismatch_warning(
    from: SocketAddr,
    reject: &Reject,
    LocalKeyAndClusterState { has_key, in_cluster }: LocalKeyAndClusterState,
) -> Option<String> {
    match reject {
        Reject::Unauthentic(AuthFault::Key) if in_cluster => Some(format!(
            "gossip from {from} is not signed with a key of this node: if that node should be a \
             member, give both the same --cluster-key, or else --requirepass"
        )),
        Reject::Unauthentic(AuthFault::Key) => Some(format!(
            "gossip from {from} is not signed with a key of this node, which has no cluster yet: \
             one of the two nodes has the wrong key; give both the same --cluster-key, or else \
             --requirepass"
        )),
        // To a node without a key, the MAC looks like garbage after the message.
        Reject::Malformed(Malformed::Encoding) if !has_key && !in_cluster => Some(format!(
            "gossip from {from} cannot be read, and this node has no cluster yet: if the other \
             nodes have a --cluster-key or --requirepass, give this node the same"
        )),
        Reject::Version { .. } | Reject::Mismatch(_) => {
            Some(format!("gossip from {from} is ignored, since {reject}"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const KEY: Reject = Reject::Unauthentic(AuthFault::Key);
    const MEMBER: LocalKeyAndClusterState =
        LocalKeyAndClusterState { has_key: true, in_cluster: true };

    fn sender(host: u8, port: u16) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, host], port))
    }

    #[test]
    fn each_sender_is_logged_once_a_minute() {
        let (mut warnings, start) = (AuthWarnings::default(), Moment(7));
        let mut told = Vec::new();
        for second in 0..121 {
            for host in [1, 2] {
                let (now, from) = (start + Duration::from_secs(second), sender(host, 7000));
                if let Some(text) = warnings.warning_for(now, from, &KEY, MEMBER) {
                    assert!(text.contains(&from.to_string()), "{text}");
                    told.push((second, host));
                }
            }
        }
        assert_eq!(told, [(0, 1), (0, 2), (60, 1), (60, 2), (120, 1), (120, 2)]);
    }

    #[test]
    fn a_sender_is_the_same_on_every_port_except_on_this_machine() {
        let mut warnings = AuthWarnings::default();
        let mut told = |from| warnings.warning_for(Moment(0), from, &KEY, MEMBER).is_some();
        assert!(told(sender(1, 1)));
        assert!(!told(sender(1, 2)));
        let here = |port| SocketAddr::from(([127, 0, 0, 1], port));
        assert!(told(here(1)) && told(here(2)) && !told(here(1)));
    }

    #[test]
    fn many_senders_fill_neither_log_nor_memory() {
        let mut warnings = AuthWarnings::default();
        let mut minute = |start: Moment| {
            let now = |host: u8| start + Duration::from_millis(u64::from(host));
            let told = (0..=255)
                .filter_map(|host| warnings.warning_for(now(host), sender(host, 7), &KEY, MEMBER));
            told.collect::<Vec<_>>()
        };
        let first = minute(Moment(0));
        assert_eq!(first.len(), LOGGED_SENDERS_MAX + 1);
        assert!(first[LOGGED_SENDERS_MAX].starts_with("more than 16 senders"), "{first:?}");
        assert_eq!(minute(Moment(0) + Duration::from_mins(2)), first, "again a minute later");
        assert!(warnings.logged_senders.len() <= LOGGED_SENDERS_MAX);
    }

    #[test]
    fn a_node_without_a_cluster_warns_that_its_own_key_may_be_wrong() {
        let told = |reject: &Reject, own_state| {
            AuthWarnings::default().warning_for(Moment(0), sender(1, 1), reject, own_state)
        };
        let without_cluster =
            told(&KEY, LocalKeyAndClusterState { has_key: true, in_cluster: false }).unwrap();
        assert!(
            without_cluster.contains("one of the two nodes has the wrong key"),
            "{without_cluster}"
        );
        let sealed = Reject::Malformed(Malformed::Encoding);
        let keyless = LocalKeyAndClusterState { has_key: false, in_cluster: false };
        assert!(told(&sealed, keyless).unwrap().contains("give this node the same"));
        assert_eq!(told(&sealed, MEMBER), None, "noise of the network");
        let replayed = Reject::Unauthentic(AuthFault::Replayed);
        assert_eq!(told(&replayed, MEMBER), None);
    }
}
