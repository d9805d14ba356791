//! Unix signals as pollable sockets (the self-pipe trick).

use std::io::{self, Read};
use std::os::unix::net::UnixStream as StdUnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use mio::net::UnixStream;
use mio::{Interest, Registry, Token};
use signal_hook::consts::{SIGALRM, SIGHUP, SIGINT, SIGTERM, SIGUSR1, SIGUSR2, SIGXFSZ};

/// A signal that stops the node.
#[derive(Clone, Copy, Debug)]
pub(super) enum StopSignal {
    Terminate,
    Interrupt,
}

/// The signals that a node handles.
#[derive(Debug)]
pub(super) struct Signals {
    /// Receives one byte for each SIGTERM or SIGINT.
    stops: UnixStream,
    was_interrupted: Arc<AtomicBool>,
    sighup_pipe: UnixStream,
}

impl Signals {
    /// Registers SIGTERM and SIGINT under the token `stops`, and SIGHUP under `hangups`. Also
    /// ignores SIGXFSZ.
    pub(super) fn watch(registry: &Registry, stops: Token, hangups: Token) -> io::Result<Self> {
        ignore_sigxfsz()?;
        // Scripts send these to make a server reopen its log or print its stacks, not to end it.
        for signal in [SIGUSR1, SIGUSR2, SIGALRM] {
            signal_hook::flag::register(signal, Arc::default())?;
        }
        let was_interrupted = Arc::default();
        signal_hook::flag::register(SIGINT, Arc::clone(&was_interrupted))?;
        Ok(Self {
            was_interrupted,
            stops: watch(&[SIGTERM, SIGINT], registry, stops)?,
            sighup_pipe: watch(&[SIGHUP], registry, hangups)?,
        })
    }

    /// A stop signal since the last call.
    pub(super) fn take_stop(&mut self) -> Option<StopSignal> {
        (drain_and_count(&mut self.stops) > 0).then(|| {
            if self.was_interrupted.swap(false, SeqCst) {
                StopSignal::Interrupt
            } else {
                StopSignal::Terminate
            }
        })
    }

    /// Discards the pending SIGHUPs.
    pub(super) fn clear_hangups(&mut self) {
        drain_and_count(&mut self.sighup_pipe);
    }
}

/// Makes a write past `ulimit -f` fail with EFBIG. By default SIGXFSZ kills the process without a
/// message, even for a log line if stderr goes to a file.
pub(super) fn ignore_sigxfsz() -> io::Result<()> {
    signal_hook::flag::register(SIGXFSZ, Arc::default()).map(drop)
}

/// Returns a socket that receives one byte for each of these signals.
fn watch(signals: &[i32], registry: &Registry, token: Token) -> io::Result<UnixStream> {
    let (reader, writer) = StdUnixStream::pair()?;
    reader.set_nonblocking(true)?;
    for signal in signals {
        signal_hook::low_level::pipe::register(*signal, writer.try_clone()?)?;
    }
    let mut reader = UnixStream::from_std(reader);
    registry.register(&mut reader, token, Interest::READABLE)?;
    Ok(reader)
}

/// Reads the socket until it is empty, and returns the number of bytes: one per signal.
fn drain_and_count(stream: &mut UnixStream) -> usize {
    let (mut buffer, mut all) = ([0; 16], 0);
    while let Ok(bytes @ 1..) = stream.read(&mut buffer) {
        all += bytes;
    }
    all
}
