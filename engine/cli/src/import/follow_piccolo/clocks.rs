//! Compares the clocks of both sides and of this machine. Keys are copied with their absolute
//! expiry times, and this process skips expired ones.

use crate::import::error::FollowError;
use crate::import::verify::CLOCK_SKEW_MILLIS_MAX;
use crate::transfer::error::ImportError;
use crate::transfer::progress::unix_millis;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::info::Info;

/// The start of a sentence, if the clocks are certain to differ by too much.
pub(super) fn describe_skew(
    source: &mut RetryingConnection,
    target: &mut RetryingConnection,
) -> Result<Option<String>, ImportError> {
    // How far a clock is ahead of this machine's: the greatest lower and the least upper bound.
    let (mut latest, mut earliest) = (0, 0);
    for server in [source, target] {
        let (before, time, after) =
            (unix_millis(), Info::fetch_server(server)?.unix_millis(), unix_millis());
        if let Some(time) = time {
            (latest, earliest) = (latest.max(time - after), earliest.min(time - before));
        }
    }
    let millis = latest - earliest;
    Ok((millis > CLOCK_SKEW_MILLIS_MAX).then(|| {
        format!("the clocks of the source, the target and this machine are {millis} ms apart,")
    }))
}

/// Fails a running move. A target drops a key that it takes for expired without any report.
pub(super) fn check(
    source: &mut RetryingConnection,
    target: &mut RetryingConnection,
) -> Result<(), FollowError> {
    describe_skew(source, target)?.map_or(Ok(()), |clocks| {
        Err(FollowError::Diverged(clocks + " so keys may have expired too early: synchronize them"))
    })
}
