//! The file descriptor limit. Every client or node connection takes a descriptor, and clients must
//! not use up those needed for nodes. The usual soft limit is 1024 until it is raised.

use piccolo_program::open_files;

use super::users::sessions::SESSIONS_MAX;

/// Descriptors reserved for everything but HTTP connections and bodies: the shared connections to a
/// dozen nodes, and the process's own.
const RESERVED_DESCRIPTORS: u64 = 256;

/// Descriptors for the sessions of users. They are requested but not reserved, since most gateways
/// have few users.
const SESSION_DESCRIPTORS: u64 = 64 * SESSIONS_MAX as u64;

/// Raises the limit to what `connections_max` clients and `bodies_max` bodies in flight need.
/// Returns how many clients fit within the resulting limit.
pub(super) fn raise_open_file_limit(connections_max: u32, bodies_max: u32) -> u32 {
    let reserve = RESERVED_DESCRIPTORS + u64::from(bodies_max);
    let needed = u64::from(connections_max) + reserve + SESSION_DESCRIPTORS;
    let allowed = open_files::raise(needed).unwrap_or_else(|refused| refused.allowed);
    let fitting = connections_within_fd_limit(connections_max, reserve, allowed);
    if fitting < connections_max {
        tracing::warn!(
            "--connections-max {connections_max}: lowered to {fitting}, since the system allows \
             {allowed} open files (ulimit -n) and connections to nodes need some"
        );
    }
    fitting
}

/// How many of `wanted` connections fit into `allowed` descriptors besides `reserve`. If the limit
/// is very low, clients get half of it.
fn connections_within_fd_limit(wanted: u32, reserve: u64, allowed: u64) -> u32 {
    let available = allowed.saturating_sub(reserve).max(allowed / 2).max(1);
    u32::try_from(available).map_or(wanted, |available| wanted.min(available))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_leave_descriptors_for_nodes() {
        for (allowed, fitting_of_1000) in
            [(u64::MAX, 1000), (1320, 1000), (1319, 999), (1024, 704), (200, 100), (0, 1)]
        {
            assert_eq!(
                connections_within_fd_limit(1000, 320, allowed),
                fitting_of_1000,
                "{allowed}"
            );
        }
    }
}
