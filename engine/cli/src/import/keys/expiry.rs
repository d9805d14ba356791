//! Defers expiry at the target by adding a constant to every expiry time.
//!
//! A replica must not expire keys by its own clock: a `PERSIST` or `INCR` that the master executed
//! in time may still be on its way. The master sends a `DEL` instead. A deferred time moves with
//! its key through `RENAME`, `COPY` and `KEEPTTL`, and keeps its order for `GT` and `LT`.

use piccolo_schema::time::UnixMillis;

use crate::import::error::FollowError;

const DEFERRAL_MILLIS: i64 = UnixMillis::DEFERRAL as i64;

/// The time to store at the target. Fails for one that could not be told from a deferred time.
pub(crate) fn defer(time: i64) -> Result<i64, FollowError> {
    match original(time) {
        Some(_) => Err(FollowError::Unsupported(format!(
            "the expiry time {time}, which is between the years 5455 and 8941"
        ))),
        None if time < DEFERRAL_MILLIS => Ok(time.max(1) + DEFERRAL_MILLIS),
        None => Ok(time),
    }
}

/// The time at the source, if `time` is deferred.
pub(crate) fn original(time: i64) -> Option<i64> {
    is_deferred(time).then(|| time - DEFERRAL_MILLIS)
}

pub(crate) fn is_deferred(time: i64) -> bool {
    u64::try_from(time).is_ok_and(|time| UnixMillis(time).is_deferred())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_keep_their_order_and_are_restored_only_once() {
        let times = [1, 1_800_000_000_000, DEFERRAL_MILLIS - 1, 2 * DEFERRAL_MILLIS, i64::MAX];
        let deferred = times.map(|time| defer(time).unwrap());
        let restore = |time| original(time).unwrap_or(time);
        assert!(deferred.is_sorted());
        assert_eq!(deferred.map(restore).map(restore), times);
        assert!(defer(DEFERRAL_MILLIS).is_err());
    }
}
