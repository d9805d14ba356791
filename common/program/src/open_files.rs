//! Raising the open file limit (`RLIMIT_NOFILE`). Every connection takes a descriptor, and the
//! usual soft limit is 1024, or 256 on macOS.

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// macOS reports no hard limit, but may refuse more than its `OPEN_MAX` (source: setrlimit(2)).
const MACOS_OPEN_MAX: u64 = 10_240;

/// The system refused a soft limit that the hard limit allows.
#[derive(Debug, thiserror::Error)]
#[error("the limit of open files cannot be raised to {wanted_soft_limit}: {error}")]
pub struct NotRaised {
    /// The soft limit of open files that remains in effect.
    pub allowed: u64,
    wanted_soft_limit: u64,
    error: Errno,
}

/// Raises the soft limit of this process to `needed`, as far as the hard one allows, and never
/// lowers it. Returns how many files may be open then, `u64::MAX` if there is no limit.
///
/// # Errors
///
/// The system refused. The limit is unchanged.
pub fn raise(needed: u64) -> Result<u64, NotRaised> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let allowed = current.unwrap_or(u64::MAX);
    let Some(wanted_soft_limit) = raised_soft_limit(allowed, needed, maximum) else {
        return Ok(allowed);
    };
    match setrlimit(Resource::Nofile, Rlimit { current: Some(wanted_soft_limit), maximum }) {
        Ok(()) => Ok(wanted_soft_limit),
        Err(Errno::INVAL) if wanted_soft_limit > MACOS_OPEN_MAX => raise(MACOS_OPEN_MAX),
        Err(error) => Err(NotRaised { allowed, wanted_soft_limit, error }),
    }
}

/// The soft limit to request, if it is above the current one.
fn raised_soft_limit(soft: u64, needed: u64, hard: Option<u64>) -> Option<u64> {
    let wanted = hard.map_or(needed, |hard| hard.min(needed));
    (wanted > soft).then_some(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_rises_as_far_as_needed_and_allowed_and_never_falls() {
        assert_eq!(raised_soft_limit(1024, 5000, None), Some(5000));
        assert_eq!(raised_soft_limit(1024, 5000, Some(8192)), Some(5000));
        assert_eq!(raised_soft_limit(1024, 5000, Some(4096)), Some(4096));
        assert_eq!(raised_soft_limit(1024, 5000, Some(1024)), None);
        assert_eq!(raised_soft_limit(1024, 100, None), None);
    }
}
