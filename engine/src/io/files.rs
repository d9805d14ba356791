//! Open files: each client takes one, and links, the admin door and whatever is read now and then
//! must find some left.

use std::os::fd::AsRawFd;

use mio::net::TcpStream;
use piccolo_program::open_files;

/// Files that clients leave to others: a node with four shards has 16 links with every other one
/// like it, and the admin door takes 256 connections.
const SPARE_MAX: u64 = 1024;

/// Where the system allows few files, clients leave this part of them.
const SPARE_PART: u64 = 8;

/// Files of the node itself: listeners, signals, standard streams, and the queue of events and the
/// doorbell of each thread.
const OWN: u64 = 24;
const OWN_EACH_SHARD: u64 = 2;

/// How many files this process may have open, and how many of them clients may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Files {
    /// All that may be open.
    limit: u64,
    /// Those that clients leave to others.
    spare: u64,
    /// Those that the node has open itself.
    own: u64,
}

impl Files {
    /// Raises the soft limit of this process to what so many clients need, if it may.
    pub(super) fn allow(clients_max: u32, shards: u16) -> Self {
        let limit = open_files::raise(needed(clients_max, shards)).unwrap_or_else(|refused| {
            log::warn!("{refused}");
            refused.allowed
        });
        Self::of(limit, shards)
    }

    fn of(limit: u64, shards: u16) -> Self {
        Self { limit, spare: SPARE_MAX.min(limit / SPARE_PART), own: own(shards) }
    }

    /// As many of these clients as there are files for, at least one.
    pub(super) fn clients_max(self, wanted: u32) -> u32 {
        let room = self.limit.saturating_sub(self.spare + self.own).max(1);
        u32::try_from(room).map_or(wanted, |room| room.min(wanted))
    }

    /// Connections that the admin door may take.
    pub(super) fn admins_max(self) -> usize {
        (self.spare / 4).max(2) as usize
    }

    /// Whether a client who has just come leaves enough. The system gives the lowest number that is
    /// free, so all below this one are taken, whoever has them.
    pub(super) fn has_room_for(self, client: &TcpStream) -> bool {
        self.has_room_at(u64::from(client.as_raw_fd().unsigned_abs()))
    }

    fn has_room_at(self, number: u64) -> bool {
        number < self.limit - self.spare
    }

    /// What the operator is told if there are files for fewer clients than asked for.
    pub(super) fn complaint(self, wanted: u32) -> Option<String> {
        let clients_max = self.clients_max(wanted);
        (clients_max < wanted).then(|| {
            format!(
                "--clients-max is {clients_max}, not {wanted}: this process may open {} files; \
                 for more raise the hard limit (`ulimit -Hn`, or LimitNOFILE of systemd)",
                self.limit
            )
        })
    }
}

fn own(shards: u16) -> u64 {
    OWN + OWN_EACH_SHARD * u64::from(shards)
}

/// The soft limit that so many clients need. The spare files count twice: links that are open take
/// numbers below those that are kept free for others.
fn needed(clients_max: u32, shards: u16) -> u64 {
    u64::from(clients_max) + 2 * SPARE_MAX + own(shards)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What a node with two shards has under this hard limit.
    fn under(hard: Option<u64>, clients_max: u32) -> Files {
        Files::of(needed(clients_max, 2).min(hard.unwrap_or(u64::MAX)), 2)
    }

    #[test]
    fn all_clients_find_room_where_the_hard_limit_allows_it() {
        for hard in [None, Some(1 << 20), Some(20_000)] {
            let files = under(hard, 10_000);
            assert_eq!(files.clients_max(10_000), 10_000, "{hard:?}");
            assert_eq!(files.complaint(10_000), None);
        }
        assert_eq!(Files::of(u64::MAX, 2).clients_max(1_000_000), 1_000_000);
    }

    #[test]
    fn a_low_limit_means_fewer_clients_and_some_files_for_others() {
        for (hard, clients) in [(1024, 868), (256, 196), (64, 28), (20, 1)] {
            let files = under(Some(hard), 10_000);
            assert_eq!(files.clients_max(10_000), clients, "{hard}");
            assert!(files.has_room_at(hard - hard / 8 - 1), "{hard}");
            assert!(!files.has_room_at(hard - hard / 8), "{hard}");
        }
    }

    #[test]
    fn who_gets_fewer_clients_is_told_what_to_raise() {
        let told = under(Some(1024), 10_000).complaint(10_000).unwrap();
        assert!(told.starts_with("--clients-max is 868, not 10000: "), "{told}");
        assert!(told.contains("1024 files") && told.contains("LimitNOFILE"), "{told}");
    }
}
