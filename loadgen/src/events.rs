//! What the system says of a worker's links, and in which order that is acted upon.

use std::io::ErrorKind;
use std::time::Duration;

use mio::event::Event;
use mio::{Events, Poll};

use crate::link::Broken;

/// A worker that has links, each with its place as its token.
pub(crate) trait LinkOwner {
    /// The link takes bytes: perhaps it has just been connected.
    fn writable(&mut self, link: usize) -> Result<(), Broken>;

    /// The link has something to read, or was closed.
    fn read(&mut self, link: usize) -> Result<(), Broken>;

    /// The link has failed. An error ends the run.
    fn broken(&mut self, link: usize, broken: &Broken) -> Result<(), String>;

    /// Acts upon events of links. Writing comes first, since that finds out whether a link stands.
    fn serve<'a>(&mut self, events: impl Iterator<Item = &'a Event>) -> Result<(), String> {
        for event in events {
            let link = event.token().0;
            let mut done = if event.is_writable() { self.writable(link) } else { Ok(()) };
            if done.is_ok() && (event.is_readable() || event.is_read_closed()) {
                done = self.read(link);
            }
            done.or_else(|broken| self.broken(link, &broken))?;
        }
        Ok(())
    }
}

/// Waits for events, `nanos` at most; a signal ends that early.
pub(crate) fn wait(poll: &mut Poll, events: &mut Events, nanos: u64) -> Result<(), String> {
    match poll.poll(events, Some(Duration::from_nanos(nanos))) {
        Err(error) if error.kind() != ErrorKind::Interrupted => Err(format!("epoll: {error}")),
        _ => Ok(()),
    }
}
