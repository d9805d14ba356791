//! How many connections the admin listener takes, and how long it waits for them.

use std::time::Duration;

/// What a client of the admin listener may take.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Connections at most; more are answered 503 and closed. Default 256: health checks and a
    /// few people, and far below any limit on open files.
    pub connections_max: usize,
    /// How long a connection may send nothing at first. Default 10 s.
    pub first_byte: Duration,
    /// How long a request's head may take from its first byte. Default 10 s.
    pub head: Duration,
    /// How long nothing may move on a connection after that. Default 60 s: longer than the
    /// interval of usual health checks, which then keep their connection.
    pub idle: Duration,
    /// How long stopping waits for answers under way. Default 1 s: answers are ready at once.
    pub stop: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 256,
            first_byte: Duration::from_secs(10),
            head: Duration::from_secs(10),
            idle: Duration::from_mins(1),
            stop: Duration::from_secs(1),
        }
    }
}
