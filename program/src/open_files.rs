//! The limit of open files: every connection takes one, and usual shells allow 1024 until asked for
//! more.

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The system refused a limit that the hard one allows.
#[derive(Debug, thiserror::Error)]
#[error("the limit of open files cannot be raised to {wanted}: {error}")]
pub struct NotRaised {
    /// Files that the process may have open all the same.
    pub allowed: u64,
    wanted: u64,
    error: Errno,
}

/// Raises the soft limit of this process to `needed`, as far as the hard one allows, and never
/// lowers it. Returns how many files may be open then, `u64::MAX` if there is no limit.
///
/// # Errors
///
/// The system refuses; the limit is as it was.
pub fn raise(needed: u64) -> Result<u64, NotRaised> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let allowed = current.unwrap_or(u64::MAX);
    let Some(wanted) = higher(allowed, needed, maximum) else { return Ok(allowed) };
    match setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }) {
        Ok(()) => Ok(wanted),
        Err(error) => Err(NotRaised { allowed, wanted, error }),
    }
}

/// The soft limit to ask for, if that is above the one there is.
fn higher(soft: u64, needed: u64, hard: Option<u64>) -> Option<u64> {
    let wanted = hard.map_or(needed, |hard| hard.min(needed));
    (wanted > soft).then_some(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_rises_as_far_as_needed_and_allowed_and_never_falls() {
        assert_eq!(higher(1024, 5000, None), Some(5000));
        assert_eq!(higher(1024, 5000, Some(8192)), Some(5000));
        assert_eq!(higher(1024, 5000, Some(4096)), Some(4096));
        assert_eq!(higher(1024, 5000, Some(1024)), None);
        assert_eq!(higher(1024, 100, None), None);
    }
}
