//! A rate limit for log lines whose cause is outside of the node's control.

use std::time::Duration;

use piccolo_schema::time::Moment;

/// The minimum time between two log lines of one kind.
pub const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// Limits one kind of log line to one per [`LOG_INTERVAL`].
#[derive(Clone, Copy, Debug, Default)]
pub struct LogLimiter {
    last_logged: Option<Moment>,
}

impl LogLimiter {
    /// Whether the line may be logged now. If so, the next interval starts.
    pub fn allow(&mut self, now: Moment) -> bool {
        let allow =
            self.last_logged.is_none_or(|last_logged| now.since(last_logged) >= LOG_INTERVAL);
        if allow {
            self.last_logged = Some(now);
        }
        allow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_logged_once_a_minute() {
        let (mut limiter, start) = (LogLimiter::default(), Moment(5));
        let logged = (0..180).filter(|second| limiter.allow(start + Duration::from_secs(*second)));
        assert_eq!(logged.collect::<Vec<_>>(), [0, 60, 120]);
    }
}
