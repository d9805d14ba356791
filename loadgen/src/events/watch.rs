//! The thread that asks the targets for the members during a run.

use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use super::members::Member;
use super::source::Source;
use crate::clock;
use crate::protocol::HandshakeSettings;
use crate::target::ProtocolKind;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The members at a monotonic time; `None` if no target has answered.
type Observation = (u64, Option<Vec<Member>>);

/// Where to ask for the members.
#[derive(Clone, Debug)]
pub(crate) struct WatchedCluster {
    pub(crate) protocol: ProtocolKind,
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) handshake: HandshakeSettings,
}

/// Dropping it ends the thread, without waiting for a target that hangs.
#[derive(Debug)]
pub(crate) struct Watch(Receiver<Observation>);

impl Watch {
    pub(crate) fn start(cluster: WatchedCluster) -> Self {
        let (sender, receiver) = channel();
        thread::spawn(move || cluster.poll(&sender));
        Self(receiver)
    }

    /// The lists of members since the last call, each with its monotonic time.
    pub(crate) fn take(&self) -> impl Iterator<Item = (u64, Vec<Member>)> {
        self.0.try_iter().filter_map(|(at, members)| Some((at, members?)))
    }
}

impl WatchedCluster {
    /// Stays with one target as long as it answers, since nodes learn of a change one by one.
    fn poll(mut self, observations: &Sender<Observation>) {
        let mut source = None;
        loop {
            let mut members = None;
            for _ in 0..self.addresses.len() {
                let opened = source.take().map_or_else(
                    || Source::open(self.protocol, self.addresses[0], &self.handshake),
                    |open| Ok(Some(open)),
                );
                match opened {
                    Ok(None) => return,
                    Ok(Some(mut open)) => {
                        members = open.members().ok();
                        source = members.is_some().then_some(open);
                    }
                    Err(_) => {}
                }
                if members.is_some() {
                    break;
                }
                self.addresses.rotate_left(1);
            }
            if observations.send((clock::monotonic_nanos(), members)).is_err() {
                return;
            }
            #[expect(clippy::disallowed_methods, reason = "this thread does nothing else")]
            thread::sleep(POLL_INTERVAL);
        }
    }
}
