//! The clients of a scenario: one connection to each node, which its shard 0 serves.

use std::collections::BTreeMap;

use super::resp;
use crate::network::{End, Segment};
use crate::world::World;

struct Client {
    host: usize,
    unanswered: usize,
    input: Vec<u8>,
    /// The replies to an unfinished pipeline, which are shown together.
    replies: Vec<String>,
}

#[derive(Default)]
pub(super) struct Clients {
    by_connection: BTreeMap<u64, Client>,
    pub(super) shows_bytes: bool,
}

impl Clients {
    /// Sends a pipeline, and returns its description.
    pub(super) fn send(
        &mut self,
        world: &mut World,
        host: usize,
        commands: &[Vec<String>],
    ) -> String {
        let open = self.by_connection.iter().find_map(|(id, it)| (it.host == host).then_some(*id));
        let id =
            open.unwrap_or_else(|| world.network.open(&mut world.time, End::Client(host), host));
        let new = Client { host, unanswered: 0, input: Vec::new(), replies: Vec::new() };
        self.by_connection.entry(id).or_insert(new).unanswered += commands.len();
        let encode = |words: &Vec<String>| {
            crate::reply::command(&words.iter().map(String::as_bytes).collect::<Vec<_>>())
        };
        let bytes: Vec<u8> = commands.iter().flat_map(encode).collect();
        world.network.write(&mut world.time, id, 1, &bytes);
        if self.shows_bytes { bytes.escape_ascii().to_string() } else { resp::pipeline(commands) }
    }

    pub(super) fn is_waiting(&self, host: usize) -> bool {
        self.by_connection.values().any(|it| it.host == host && it.unanswered > 0)
    }

    /// Takes the replies that each host has sent to an unfinished pipeline.
    pub(super) fn take_partial_replies(&mut self) -> Vec<(usize, String)> {
        let clients = self.by_connection.values_mut().filter(|it| !it.replies.is_empty());
        clients.map(|it| (it.host, std::mem::take(&mut it.replies).join("; "))).collect()
    }

    /// Returns a host and the description of its replies, once they are complete.
    pub(super) fn receive(&mut self, connection: u64, segment: Segment) -> Option<(usize, String)> {
        let Segment::Bytes(bytes) = segment else {
            let mut client = self.by_connection.remove(&connection)?;
            client.replies.push("(connection closed)".into());
            return (client.unanswered > 0).then(|| (client.host, client.replies.join("; ")));
        };
        let client = self.by_connection.get_mut(&connection)?;
        client.input.extend(bytes);
        loop {
            let mut rest = &client.input[..];
            let Some(text) = resp::take_reply(&mut rest) else { break };
            let length = client.input.len() - rest.len();
            let bytes = client.input.drain(..length).as_slice().escape_ascii().to_string();
            client.replies.push(if self.shows_bytes { bytes } else { text });
            // A subscriber also gets messages that answer no command.
            client.unanswered = client.unanswered.saturating_sub(1);
        }
        let is_complete = client.unanswered == 0 && !client.replies.is_empty();
        is_complete.then(|| (client.host, std::mem::take(&mut client.replies).join("; ")))
    }
}
