//! The file descriptor budget. Each client takes one descriptor, and some must remain for peer
//! links, the admin port and files that are read occasionally.

use std::os::fd::AsRawFd;

use mio::net::TcpStream;
use piccolo_program::open_files;

/// The soft limit that a node asks for, since members can join and `maxclients` can rise. It is the
/// most that Linux allows by default, and unused descriptors cost nothing.
const OPEN_FILES_WANTED: u64 = 1 << 20;

/// Descriptors that clients may not use, at most: for the links of new members and of relays, and
/// for the admin port's 256 connections.
const RESERVED_FDS_MAX: u64 = 1024;

/// Under a low limit, the reserve is the limit divided by this.
const LIMIT_TO_RESERVED_FDS_RATIO: u64 = 8;

/// Descriptors of the node itself: listeners, signals, standard streams, and each thread's event
/// queue and waker.
const BASE_FDS: u64 = 24;
/// Descriptors that each shard's thread keeps open: its event queue and its waker.
const FDS_PER_SHARD: u64 = 2;

/// How many descriptors this process may have open, and how many of them clients may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FdBudget {
    /// The soft limit on open files.
    open_files_soft_limit: u64,
    /// Descriptors that clients may not use.
    reserved_fds: u64,
    /// Descriptors that the node itself keeps open.
    internal_fds: u64,
    /// Descriptors for the links with the current members, whether or not they are open.
    link_fds: u64,
}

impl FdBudget {
    /// Raises the soft limit on open files, and returns the budget under the resulting limit.
    pub(super) fn raise_limit(clients_max: u32, shards: u16) -> Self {
        let limit = open_files::raise(OPEN_FILES_WANTED)
            .or_else(|_| open_files::raise(required_limit(clients_max, shards)))
            .unwrap_or_else(|refused| {
                tracing::warn!("{refused}");
                refused.allowed
            });
        let budget = Self::new(limit, shards);
        if let Some(warning) = budget.low_limit_warning(clients_max) {
            tracing::warn!("{warning}");
        }
        budget
    }

    fn new(open_files_soft_limit: u64, shards: u16) -> Self {
        Self {
            open_files_soft_limit,
            reserved_fds: RESERVED_FDS_MAX.min(open_files_soft_limit / LIMIT_TO_RESERVED_FDS_RATIO),
            internal_fds: internal_fds(shards),
            link_fds: 0,
        }
    }

    /// `wanted`, lowered to the number of clients that there are descriptors for, at least one.
    pub(super) fn clients_max(self, wanted: u32) -> u32 {
        let available =
            self.open_files_soft_limit.saturating_sub(self.reserved_fds + self.internal_fds).max(1);
        u32::try_from(available).map_or(wanted, |available| available.min(wanted))
    }

    /// Sets the number of links. Returns a warning if more links leave too little for clients.
    pub(super) fn set_link_count(&mut self, links: u64, clients_max: u64) -> Option<String> {
        let has_grown = std::mem::replace(&mut self.link_fds, links) < links;
        let needed = clients_max + links + self.internal_fds + self.reserved_fds;
        // A few clients less are not worth a warning at every join.
        (has_grown && needed > self.open_files_soft_limit + self.reserved_fds / 2).then(|| {
            format!(
                "{links} links and --clients-max need {needed} open files, but this process may \
                 open {}: raise the hard limit (`ulimit -Hn`, or systemd's LimitNOFILE)",
                self.open_files_soft_limit
            )
        })
    }

    /// Maximum number of connections to the admin port.
    pub(super) fn admin_connections_max(self) -> usize {
        (self.reserved_fds / 4).max(2) as usize
    }

    /// Whether a newly accepted client leaves the reserve intact. The OS assigns the lowest free
    /// descriptor, so all numbers below the client's are in use.
    pub(super) fn has_room_for(self, client: &TcpStream) -> bool {
        self.has_room_for_fd(u64::from(client.as_raw_fd().unsigned_abs()))
    }

    fn has_room_for_fd(self, fd: u64) -> bool {
        fd < self.open_files_soft_limit - self.reserved_fds
    }

    /// The warning to log if there are descriptors for fewer clients than `wanted`.
    fn low_limit_warning(self, wanted: u32) -> Option<String> {
        let clients_max = self.clients_max(wanted);
        (clients_max < wanted).then(|| {
            format!(
                "--clients-max is {clients_max}, not {wanted}: this process may open {} files; to \
                 allow more, raise the hard limit (`ulimit -Hn`, or systemd's LimitNOFILE)",
                self.open_files_soft_limit
            )
        })
    }
}

fn internal_fds(shards: u16) -> u64 {
    BASE_FDS + FDS_PER_SHARD * u64::from(shards)
}

/// The soft limit that `clients_max` clients need in a small cluster, whose links take at most
/// as much as the reserve.
fn required_limit(clients_max: u32, shards: u16) -> u64 {
    u64::from(clients_max) + 2 * RESERVED_FDS_MAX + internal_fds(shards)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The budget of a node with two shards under this hard limit.
    fn budget_under(hard: Option<u64>, clients_max: u32) -> FdBudget {
        FdBudget::new(required_limit(clients_max, 2).min(hard.unwrap_or(u64::MAX)), 2)
    }

    #[test]
    fn all_clients_fit_if_the_hard_limit_allows_it() {
        for hard in [None, Some(1 << 20), Some(20_000)] {
            let files = budget_under(hard, 10_000);
            assert_eq!(files.clients_max(10_000), 10_000, "{hard:?}");
            assert_eq!(files.low_limit_warning(10_000), None);
        }
        assert_eq!(FdBudget::new(u64::MAX, 2).clients_max(1_000_000), 1_000_000);
    }

    #[test]
    fn a_low_limit_lowers_clients_max_and_keeps_a_reserve() {
        for (hard, clients) in [(1024, 868), (256, 196), (64, 28), (20, 1)] {
            let files = budget_under(Some(hard), 10_000);
            assert_eq!(files.clients_max(10_000), clients, "{hard}");
            assert!(files.has_room_for_fd(hard - hard / 8 - 1), "{hard}");
            assert!(!files.has_room_for_fd(hard - hard / 8), "{hard}");
        }
    }

    #[test]
    fn links_take_no_descriptors_from_clients_without_a_warning() {
        assert_eq!(FdBudget::new(OPEN_FILES_WANTED, 2).set_link_count(50_000, 10_000), None);
        let mut files = budget_under(Some(12_000), 10_000);
        assert_eq!(files.set_link_count(16, 10_000), None);
        let warning = files.set_link_count(2268, 10_000).unwrap();
        assert!(warning.starts_with("2268 links and --clients-max need 13320 "), "{warning}");
        assert_eq!(files.set_link_count(2268, 10_000), None, "it is logged once");
    }

    #[test]
    fn the_low_limit_warning_names_the_limit_to_raise() {
        let warning = budget_under(Some(1024), 10_000).low_limit_warning(10_000).unwrap();
        assert!(warning.starts_with("--clients-max is 868, not 10000: "), "{warning}");
        assert!(warning.contains("1024 files") && warning.contains("LimitNOFILE"), "{warning}");
    }
}
