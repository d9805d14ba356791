//! The queue of actions for the caller: datagrams to send, events, and requests to resolve seeds.

use std::collections::VecDeque;
use std::net::SocketAddr;

use crate::action::{Action, Event};
use crate::config::Config;
use crate::protocol::auth::{Authenticator, Protection};
use crate::protocol::message::Message;
use crate::protocol::wire::encode_fitting;
use crate::stats::Stats;

/// The pending actions, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    actions: VecDeque<Action>,
    datagrams_out: u64,
    bytes_out: u64,
    datagrams_dropped: u64,
}

impl Outbox {
    /// Encodes, protects and queues a message with as many of its updates, in order, as fit.
    /// Returns how many fit. Drops and counts the message if the queue is full.
    pub(crate) fn send(
        &mut self,
        to: SocketAddr,
        message: &Message,
        protection: Protection,
        authenticator: &mut Authenticator,
        config: &Config,
    ) -> usize {
        if self.actions.len() >= config.actions_max {
            self.datagrams_dropped += 1;
            return 0;
        }
        let bytes_max = config.datagram_bytes_max - authenticator.overhead_bytes(protection);
        let (payload, count) = encode_fitting(message, bytes_max);
        let datagram = authenticator.protect(payload, protection);
        self.datagrams_out += 1;
        self.bytes_out += datagram.len() as u64;
        self.actions.push_back(Action::Send { to, datagram });
        count
    }

    /// Queues an event, even if the queue is full.
    pub(crate) fn push_event(&mut self, push_event: Event) {
        self.actions.push_back(Action::Event(push_event));
    }

    /// Requests that the caller resolve the seeds, unless a request is pending.
    pub(crate) fn request_seed_resolution(&mut self) {
        if !self.actions.contains(&Action::Resolve) {
            self.actions.push_back(Action::Resolve);
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// `stats` with the counters of outgoing datagrams filled in.
    pub(crate) const fn with_send_counters(&self, stats: &Stats) -> Stats {
        let Self { datagrams_out, bytes_out, datagrams_dropped, .. } = *self;
        Stats { datagrams_out, bytes_out, datagrams_dropped, ..*stats }
    }
}
