//! A blocking connection to one target, which lists the members of its cluster.

use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_client::kv::{self, Op};
use piccolo_client::{Conversation, Event};
use piccolo_resp::client::Commands;
use piccolo_resp::value::bulk;
use piccolo_schema::identity::Identity;
use piccolo_tls::blocking::Stream;

use super::members::{self, Member};
use crate::link::{LinkError, admit};
use crate::protocol::{Answer, HandshakeSettings, Http, Protocol as _, new_conversation};
use crate::query::{self, Connection};
use crate::target::ProtocolKind;

/// After this time, another target is asked.
const REPLY_TIMEOUT: Duration = Duration::from_millis(700);

pub(super) enum Source {
    /// A node of Piccolo, whose client ports also speak the native protocol.
    Node(Stream, Box<Conversation>),
    Gateway(Stream, Http),
    RedisCluster(Connection),
}

impl Source {
    /// `None` if the target is a server that has no cluster.
    pub(super) fn open(
        protocol: ProtocolKind,
        address: SocketAddr,
        setup: &HandshakeSettings,
    ) -> Result<Option<Self>, LinkError> {
        if protocol.is_resp() {
            let mut connection = Connection::to(address, setup, REPLY_TIMEOUT)?;
            let identity = connection.identify()?;
            if let Some(guard) = &setup.guard {
                admit(guard, address, &identity)?;
            }
            if protocol == ProtocolKind::RespCluster && !matches!(identity, Identity::Node { .. }) {
                return Ok(Some(Self::RedisCluster(connection)));
            } else if !matches!(identity, Identity::Node { .. }) {
                return Ok(None);
            }
        }
        let stream = query::open_stream(address, setup, REPLY_TIMEOUT)?;
        Ok(Some(match protocol {
            ProtocolKind::Http => Self::Gateway(stream, Http::new(setup)),
            _ => Self::Node(stream, Box::new(new_conversation(setup))),
        }))
    }

    pub(super) fn members(&mut self) -> Result<Vec<Member>, LinkError> {
        let members = match self {
            Self::Node(stream, conversation) => ask_node(stream, conversation)?,
            Self::Gateway(stream, http) => ask_gateway(stream, http)?,
            Self::RedisCluster(connection) => {
                let reply = connection.call(&Commands::of(&["CLUSTER", "NODES"]))?;
                bulk(&reply).map(|text| members::of_cluster_nodes(&String::from_utf8_lossy(text)))
            }
        };
        let members = members.filter(|members| !members.is_empty());
        members.ok_or_else(|| io::Error::other("the target lists no members").into())
    }
}

fn ask_node(
    stream: &mut Stream,
    conversation: &mut Conversation,
) -> Result<Option<Vec<Member>>, LinkError> {
    conversation.ask(b"", Op::Topology).map_err(io::Error::other)?;
    let request = conversation.output().to_vec();
    conversation.sent(request.len());
    stream.write_all(&request)?;
    let mut members = None;
    while conversation.unanswered() > 0 {
        let on_event = |event: Event<'_>| {
            if let Event::Answer { answer: kv::Answer::Topology(topology), .. } = event {
                members = Some(members::of_topology(&topology));
            }
        };
        conversation.received(&read(stream)?, on_event).map_err(io::Error::other)?;
    }
    Ok(members)
}

fn ask_gateway(stream: &mut Stream, http: &mut Http) -> Result<Option<Vec<Member>>, LinkError> {
    stream.write_all(&http.get_request("/v1/cluster/members"))?;
    let (mut input, mut members) = (read(stream)?, None);
    let mut on_answer = |answer: Answer<'_>| {
        if let Answer::Value(body) = answer {
            members = members::of_json(body);
        }
    };
    while http.decode(&input, &mut on_answer)? == 0 {
        input.extend(read(stream)?);
    }
    Ok(members)
}

fn read(stream: &mut Stream) -> Result<Vec<u8>, LinkError> {
    let mut bytes = vec![0; 64 << 10];
    let length = stream.read(&mut bytes)?;
    bytes.truncate(length);
    if length == 0 { Err(LinkError::Closed) } else { Ok(bytes) }
}
