//! Publishers and subscribers.

use super::checks::Fate;
use super::checks::messages::Message;
use super::clients::Request;
use crate::reply::Value;
use crate::world::World;

/// Names that begin with `shard` are shard channels.
const CHANNELS: [&str; 5] = ["news.a", "news.b", "jobs.a", "jobs.b", "shard"];
const PATTERNS: [&str; 2] = ["news.*", "j*"];
/// The lists that record the writes before messages, in commit order.
pub(super) const LOGS: [&str; 2] = ["log0", "log1"];

const SCRIPT: &str =
    "redis.call('RPUSH',KEYS[1],ARGV[3]);return(redis.call(ARGV[1],ARGV[2],ARGV[3]))";

/// A command of a publisher or subscriber. The numbers are those of messages.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ChannelRequest {
    /// The write before a plain PUBLISH.
    Log(usize),
    Publish(usize),
    Subscribe(&'static str),
    /// A subscriber looks for the write of a message that it has received.
    FindInLog(usize),
}

/// The letter before the name of a command for this channel or pattern.
fn command_prefix(name: &str) -> &'static str {
    match name {
        "shard" => "S",
        _ if PATTERNS.contains(&name) => "P",
        _ => "",
    }
}

impl World {
    /// Sends a pipeline of messages.
    pub(super) fn publish(&mut self, index: usize) {
        for _ in 0..self.pick(&[1, 1, 2, 5]) {
            let (number, kind) = (self.messaging.messages.sent.len(), self.time.random_below(8));
            let (channel, log) = (self.pick(&CHANNELS), self.pick(&LOGS));
            let publish = format!("{}PUBLISH {channel} #{number}", command_prefix(channel));
            let write = format!("RPUSH {log} #{number}");
            // With a key in a second slot, publishers compete for locks, and form batches.
            let is_across = self.is_multi_atomic() && self.time.chance(0.5);
            let last = match kind {
                0 if self.messaging.uses_scripts && is_across => {
                    format!("EVAL redis.call('INCR',KEYS[2]){SCRIPT} 2 {log} pushes {publish}")
                }
                0 if self.messaging.uses_scripts => format!("EVAL {SCRIPT} 1 {log} {publish}"),
                0 | 1 => {
                    let increment = is_across.then_some("INCR pushes");
                    for words in ["MULTI", &write, &publish].into_iter().chain(increment) {
                        self.send(index, words, Request::Other);
                    }
                    "EXEC".to_owned()
                }
                2 => {
                    self.send(index, &write, Request::Channel(ChannelRequest::Log(number)));
                    publish
                }
                _ => publish,
            };
            self.send(index, &last, Request::Channel(ChannelRequest::Publish(number)));
            let (connection, sent_at) = (self.connection(index).id, self.time.now);
            let (is_atomic, log) = (kind < 2, (kind < 3).then_some(log));
            let message =
                Message { channel, connection, is_atomic, log, sent_at, ..Message::default() };
            self.messaging.messages.sent.push(message);
        }
    }

    /// Subscribes or unsubscribes. The first subscription stays, since only a subscriber is closed
    /// after a missed message.
    pub(super) fn change_subscriptions(&mut self, index: usize) {
        let id = self.connection(index).id;
        let names = self.messaging.messages.names(id);
        if names.len() > 1 && self.time.chance(0.6) {
            return;
        }
        let name = self.pick(&[&CHANNELS[..], &PATTERNS].concat());
        let prefix = command_prefix(name);
        if !names.contains(&name) {
            self.subscribe(index, name);
        } else if name != names[0] {
            self.messaging.messages.on_unsubscribing(id, name, self.time.now);
            self.send(index, &format!("{prefix}UNSUBSCRIBE {name}"), Request::Other);
        }
    }

    fn subscribe(&mut self, index: usize, name: &'static str) {
        let request = Request::Channel(ChannelRequest::Subscribe(name));
        self.send(index, &format!("{}SUBSCRIBE {name}", command_prefix(name)), request);
    }

    /// Reconnects at once with the names of the `closed` connection, as client libraries do. A
    /// second notice of the same loss can then find the subscriber.
    pub(super) fn resubscribe(&mut self, index: usize, closed: u64) {
        self.connect_messaging_client(index);
        if self.messaging.all[index].connection.is_some() {
            for name in self.messaging.messages.names(closed) {
                self.subscribe(index, name);
            }
            self.flush_commands(index);
        }
    }

    pub(super) fn on_message(&mut self, index: usize, name: &str, payload: &str) {
        let number = payload[1..].parse().expect("a payload has the number of its message");
        let connection = self.connection(index);
        let (id, may_read) = (connection.id, connection.is_resp3 && connection.requests.is_empty());
        let clients = &mut self.messaging;
        clients.messages.on_received((id, name), number, &mut clients.findings);
        if let Some(log) = clients.messages.sent[number].log.filter(|_| may_read) {
            let request = Request::Channel(ChannelRequest::FindInLog(number));
            self.send(index, &format!("LPOS {log} {payload}"), request);
        }
    }

    pub(super) fn on_channel_reply(
        &mut self,
        index: usize,
        request: ChannelRequest,
        fate: Fate,
        reply: &Value,
    ) {
        let (id, now) = (self.connection(index).id, self.time.now);
        let (messages, findings) = (&mut self.messaging.messages, &mut self.messaging.findings);
        let is_done = fate == Fate::Acknowledged;
        match request {
            // A message that reaches its node after the write has failed is still published.
            ChannelRequest::Log(number) if !is_done => messages.sent[number].log = None,
            ChannelRequest::Publish(number) => {
                findings.count("messages acknowledged", is_done.into());
                let message = &mut messages.sent[number];
                (message.fate, message.acknowledged_at) = (fate, is_done.then_some(now));
            }
            ChannelRequest::Subscribe(name) if is_done => messages.on_subscribed(id, name, now),
            ChannelRequest::FindInLog(number) if is_done => {
                findings.count("P2: writes read after their message", 1);
                messages.sent[number].was_early |= reply.number().is_none();
            }
            _ => {}
        }
    }
}
