//! A timer that wakes the poll at a deadline, more precisely than epoll's milliseconds.

use std::io;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use mio::event::Event;
use mio::unix::SourceFd;
use mio::{Events, Interest, Registry, Token};

/// A one-shot timer.
#[derive(Debug)]
pub(super) struct Timer {
    system: piccolo_os::Timer,
    /// The monotonic time, in nanoseconds, that the timer was last set for; 0 at first.
    armed_deadline: u64,
}

impl Timer {
    pub(super) fn new(registry: &Registry, token: Token) -> io::Result<Self> {
        let system = piccolo_os::Timer::new()?;
        if let Some(descriptor) = system.descriptor() {
            registry.register(&mut SourceFd(&descriptor.as_raw_fd()), token, Interest::READABLE)?;
        }
        Ok(Self { system, armed_deadline: 0 })
    }

    /// Fires at `deadline`, on the clock of [`crate::clock::monotonic_nanos`].
    pub(super) fn arm(&mut self, deadline: u64) -> io::Result<()> {
        if self.armed_deadline == deadline {
            return Ok(());
        }
        self.armed_deadline = deadline;
        self.system.arm(Duration::from_nanos(deadline))
    }

    /// The timeout that the next poll must use.
    pub(super) fn poll_timeout_nanos(&mut self, nanos_max: u64) -> u64 {
        self.system.poll_timeout().map_or(nanos_max, |left| nanos_max.min(left.as_nanos() as u64))
    }
}

/// Filters out the timer's events, which only wake the poll.
pub(super) fn link_events(events: &Events) -> impl Iterator<Item = &Event> {
    events.iter().filter(|event| event.token() != TIMER_TOKEN)
}

/// The timer's token. A link's token is its index.
pub(super) const TIMER_TOKEN: Token = Token(usize::MAX);
