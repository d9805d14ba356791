//! Connections: from the doors to the shards, or away.

use std::io::{self, Write};
use std::net::SocketAddr;

use mio::net::TcpStream;
use piccolo_schema::kv::Reason;
use piccolo_schema::time::Moment;

use super::super::handoff::Handoff;
use super::super::listeners::{LISTENERS, Visitor};
use super::super::refusal::last_words;
use super::Reactor;
use crate::seldom::Seldom;
use crate::shard::Door;

/// Connections taken in at once at most, so that datagrams get their turn.
const ACCEPT_MAX: usize = 256;

/// When a listener that has given no connection is asked again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Retry {
    /// Nobody waits, and the system will say when somebody does.
    OnEvent,
    /// Only this one try has failed.
    AtOnce,
    /// Files or memory are lacking, and no event says when there are some.
    Later,
}

impl Reactor {
    /// Takes in who waits at the doors.
    pub(super) fn accept(&mut self, now: Moment) {
        for place in 0..LISTENERS {
            for _ in 0..ACCEPT_MAX {
                let listener = &mut self.sockets.listeners[place];
                if !listener.more {
                    break;
                }
                match listener.socket.accept() {
                    Ok((stream, address)) => match listener.visitor {
                        Visitor::Client(door) => self.take_client(stream, address, door),
                        Visitor::Peer => self.hand_to_next(Handoff::Link(stream)),
                    },
                    Err(error) => {
                        let told = &mut self.told_of_accepts;
                        let retry = Self::accept_failed(told, now, &error);
                        listener.more = retry == Retry::AtOnce;
                        listener.starved = retry == Retry::Later;
                        break;
                    }
                }
            }
        }
    }

    /// Hands a connection to the shard whose turn it is: it stays there for its life, and every
    /// shard gets as many as the next.
    fn hand_to_next(&mut self, handoff: Handoff) {
        self.accepted += 1;
        let shard = (self.accepted % self.wiring.shards.len() as u64) as usize;
        self.waiting[shard].push_back(handoff);
    }

    /// When it is worth trying again.
    fn accept_failed(told: &mut Seldom, now: Moment, error: &io::Error) -> Retry {
        match error.kind() {
            io::ErrorKind::WouldBlock => return Retry::OnEvent,
            io::ErrorKind::ConnectionAborted | io::ErrorKind::Interrupted => return Retry::AtOnce,
            _ => {}
        }
        if told.may(now) {
            log::warn!("a connection cannot be taken in: {error} (see `ulimit -n`)");
        }
        Retry::Later
    }

    fn take_client(&mut self, mut stream: TcpStream, address: SocketAddr, door: Door) {
        let refusal = match door {
            // A cluster's clients open a connection when they first need one, which may be while
            // this node still leads slots, or can say who does. At the very end they find it
            // closed, and so read the map anew; an error reply would reach the user.
            Door::Cluster if self.stop.is_some() => {
                self.counts.clients_refused_leaving += 1;
                return;
            }
            Door::Client if self.drain_until.is_some() || self.stop.is_some() => {
                self.counts.clients_refused_leaving += 1;
                Some((Reason::Leaving, "this node is leaving"))
            }
            _ if self.clients() >= self.clients_max
                || !self.sockets.files.has_room_for(&stream) =>
            {
                self.counts.clients_refused_full += 1;
                Some((Reason::Busy, "max number of clients reached"))
            }
            _ => None,
        };
        if let Some((reason, detail)) = refusal {
            let words = last_words(&stream, reason, detail);
            if !words.is_empty() {
                // A courtesy: the connection is closed either way.
                drop(stream.write(&words));
            }
            return;
        }
        self.visited |= door == Door::Cluster;
        self.clients_taken += 1;
        self.hand_to_next(Handoff::Client(stream, address, door));
    }

    /// Connections of clients, with those that the shards have not counted yet.
    fn clients(&self) -> u64 {
        let counted = self.shared.iter().map(|shared| shared.accepted.get()).sum();
        self.connections() + self.clients_taken.saturating_sub(counted)
    }
}
