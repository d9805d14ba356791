//! What `piccolo dev` waits for: signals, exits of its children and typed lines, in one queue.

use std::io::Read;
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use piccolo_cli::CliError;

/// Capacity of the event queue; senders block when it is full.
const EVENT_QUEUE_CAPACITY: usize = 64;

/// Something that `piccolo dev` must react to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Event {
    /// SIGINT, SIGTERM or SIGHUP.
    Signal,
    /// A child closed its output, which it does only by exiting.
    Exited {
        pid: u32,
        /// Whether there was any output.
        had_output: bool,
    },
    /// A line of standard input.
    Line(String),
}

/// The queue that brings the events of all threads to the main loop of `piccolo dev`.
#[derive(Debug)]
pub(super) struct Events {
    pub(super) sender: SyncSender<Event>,
    receiver: Receiver<Event>,
}

impl Events {
    /// Creates the queue. From now on, termination signals become events.
    pub(super) fn new() -> Result<Self, CliError> {
        let (sender, receiver) = sync_channel(EVENT_QUEUE_CAPACITY);
        watch_signals(sender.clone())
            .map_err(|error| CliError::System { what: "watch for signals", error })?;
        Ok(Self { sender, receiver })
    }

    /// The next event, if one arrives within `timeout`.
    pub(super) fn next(&self, timeout: Duration) -> Option<Event> {
        self.receiver.recv_timeout(timeout).ok()
    }
}

/// Starts a thread that sends `Event::Signal` for each SIGHUP, SIGINT and SIGTERM.
fn watch_signals(events: SyncSender<Event>) -> std::io::Result<()> {
    let (mut read, write) = UnixStream::pair()?;
    for signal in [SIGHUP, SIGINT, SIGTERM] {
        signal_hook::low_level::pipe::register(signal, write.try_clone()?)?;
    }
    let forward = move || {
        while read.read_exact(&mut [0]).is_ok() && events.send(Event::Signal).is_ok() {}
    };
    std::thread::Builder::new().name("signals".into()).spawn(forward).map(drop)
}
