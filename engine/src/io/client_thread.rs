//! A thread that is a client of its own node. It reaches the shards over socket pairs, so it needs
//! no listener, password or certificate, and no other process can use its connections.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::{io, thread};

use mio::net::TcpStream;

use super::handoff::{ReactorQueues, ReactorToShardMessage};
use super::thread_waker::ThreadWaker;
use crate::config::ShardConnector;

/// The reactor's end. A node that stops does not wait for the thread.
#[derive(Debug)]
pub(super) struct ClientThread<T>(Receiver<Event<T>>);

enum Event<T> {
    Connected(UnixStream),
    Finished(T),
}

impl<T: Send + 'static> ClientThread<T> {
    pub(super) fn start(
        name: &str,
        reactor: Arc<ThreadWaker>,
        run: impl FnOnce(ShardConnector) -> T + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, receiver) = mpsc::sync_channel(1);
        let send = move |event| {
            // It fails only while the process exits.
            drop(sender.send(event));
            reactor.wake_unconditionally();
        };
        let send_connection = send.clone();
        let connect = move || {
            let (ours, theirs) = UnixStream::pair()?;
            theirs.set_nonblocking(true)?;
            send_connection(Event::Connected(theirs));
            Ok(ours)
        };
        let run = move || send(Event::Finished(run(Box::new(connect))));
        thread::Builder::new().name(name.into()).spawn(run).map(|_| Self(receiver))
    }

    /// Passes the thread's new connections to shards. Returns the outcome once there is one.
    pub(super) fn poll(&self, shards: &mut ReactorQueues) -> Option<T> {
        loop {
            match self.0.try_recv().ok()? {
                Event::Connected(stream) => {
                    let stream = TcpStream::from_std(OwnedFd::from(stream).into());
                    shards.assign_to_next_shard(ReactorToShardMessage::Loader(stream));
                }
                Event::Finished(outcome) => return Some(outcome),
            }
        }
    }
}
