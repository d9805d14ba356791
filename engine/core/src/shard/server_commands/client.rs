//! The CLIENT command.

use std::time::Duration;

use piccolo_resp::{Args, number};
use piccolo_schema::features::CLIENT_LISTS;
use piccolo_schema::time::Moment;

use super::dispatch::ServerCommandCall;
use crate::shard::clients::backpressure::pause::PAUSE_MILLIS_MAX;
use crate::shard::clients::client_list::own_client_list_line;
use crate::shard::clients::session::{ListenerKind, ReplyMode, is_valid_name};
use crate::shard::context::Context;
use crate::shard::context::settings::PipelineOrder;
use crate::shard::mesh::client_filter::{ClientFilter, FilterUse};
use crate::shard::mesh::shard_request::ShardRequest;
use crate::shard::protocol::direct::Direct;
use crate::shard::runtime::broadcast::{AnswerMergeFormat, PeerQuery};

pub(super) const INVALID_CLIENT_NAME_ERROR: &str =
    "ERR Client names cannot contain spaces, newlines or special characters.";

const INVALID_TIMEOUT_ERROR: &str = "ERR timeout is not an integer or out of range";

/// The most bytes of filters that are copied to each shard of the other nodes.
const FILTER_BYTES_MAX: usize = 1 << 20;

/// A parsed CLIENT command.
enum ClientCommand {
    /// About the calling connection.
    ThisConnection(ThisConnection),
    /// About all connections of the node.
    AllShards(ShardRequest, AnswerMergeFormat),
}

/// A subcommand about the calling connection.
enum ThisConnection {
    Id,
    /// CLIENT GETNAME.
    Name,
    SetName(Vec<u8>),
    /// CLIENT SETINFO, with the library's name or its version.
    SetLibrary(Option<Vec<u8>>, Option<Vec<u8>>),
    /// CLIENT INFO: the connection's own line of CLIENT LIST.
    Info,
    /// CLIENT REPLY ON, OFF or SKIP.
    Reply(ReplyMode),
    /// CLIENT NO-EVICT and NO-TOUCH, which change only a flag in CLIENT LIST.
    SetFlag(u8, bool),
    /// CLIENT CAPA. Unknown capabilities are ignored, as in Valkey.
    Capabilities {
        follows_redirects: bool,
        needs_only_slot_order: bool,
    },
}

impl ServerCommandCall<'_> {
    /// Runs a CLIENT subcommand, on all shards if it concerns other connections. Returns false if
    /// it must wait for earlier commands.
    pub(super) fn client(&mut self, args: &Args<'_>) -> bool {
        let Some(session) = self.session() else { return true };
        match parse(args, &self.env.context, session.info.id) {
            Ok(ClientCommand::ThisConnection(own)) => self.run_connection_subcommand(own),
            Ok(ClientCommand::AllShards(request, format)) => {
                let peers = self.peer_query(&request, args);
                if peers.as_ref().is_some_and(|it| it.body.len() > FILTER_BYTES_MAX) {
                    return self.refuse("ERR the filters exceed 1 MiB: use several commands");
                }
                let is_begun = self.broadcast_with_peers(&request, peers, format);
                let event = match request {
                    ShardRequest::KillClients(_) if is_begun => "client-kill",
                    ShardRequest::PauseClients { .. } if is_begun => "client-pause",
                    _ => return is_begun,
                };
                self.audit(
                    event,
                    &args
                        .iter()
                        .skip(2)
                        .take(16)
                        .map(|it| &it[..it.len().min(128)])
                        .collect::<Vec<_>>()
                        .join(&b' '),
                );
            }
            Err(text) => self.send_error(&text),
        }
        true
    }

    /// At the client port, CLIENT LIST and CLIENT KILL ID cover the other nodes. Cluster clients
    /// ask each node themselves.
    fn peer_query(&mut self, request: &ShardRequest, args: &Args<'_>) -> Option<PeerQuery> {
        if self.session()?.listener_kind != ListenerKind::Client || self.is_at_sentinel_port() {
            return None;
        }
        let filter = args.iter().skip(2).collect();
        let (direct, kills_max) = match request {
            ShardRequest::ListClients(_) => (Direct::ListClients { filter }, None),
            ShardRequest::KillClients(parsed) => {
                (Direct::KillClients { filter }, Some(parsed.id_count()?))
            }
            _ => return None,
        };
        let (_, io) = self.clients.messaging_with_io(self.slots, self.env);
        let shards = io.peer_shards(|it| io.is_live(it) && !io.env.peers.lacks(it, CLIENT_LISTS));
        (!shards.is_empty()).then(|| PeerQuery { shards, body: direct.encode(), kills_max })
    }

    /// Runs the subcommand and replies; CLIENT REPLY OFF and SKIP get no reply.
    fn run_connection_subcommand(&mut self, own: ThisConnection) {
        let now = self.env.context.now.moment;
        let Some(session) = self.clients.connections.session(self.connection_id) else { return };
        match own {
            ThisConnection::SetFlag(flag, is_on) => {
                session.set_mode_flag(flag, is_on);
                self.send_ok();
            }
            ThisConnection::Capabilities { follows_redirects, needs_only_slot_order } => {
                if needs_only_slot_order {
                    session.pipeline_order = PipelineOrder::Slot;
                }
                if follows_redirects {
                    session.info.capabilities = "r";
                }
                self.send_ok();
            }
            ThisConnection::Id => {
                let id = session.info.id;
                self.send_reply(|reply| reply.integer(id as i64));
            }
            ThisConnection::Name => {
                let name = session.info.name.clone();
                self.send_reply(|reply| match &name[..] {
                    b"" => reply.null(),
                    name => reply.bulk(name),
                });
            }
            ThisConnection::SetName(name) => {
                session.info.name = name;
                self.send_ok();
            }
            ThisConnection::SetLibrary(name, version) => {
                session.info.library_name_and_version.0 =
                    name.unwrap_or(std::mem::take(&mut session.info.library_name_and_version.0));
                session.info.library_name_and_version.1 =
                    version.unwrap_or(std::mem::take(&mut session.info.library_name_and_version.1));
                self.send_ok();
            }
            ThisConnection::Info => {
                let line = own_client_list_line(session, now);
                self.send_reply(|reply| reply.verbatim(*b"txt", &line));
            }
            ThisConnection::Reply(ReplyMode::SkipNext) if session.reply_mode == ReplyMode::Off => {}
            ThisConnection::Reply(mode) => {
                session.reply_mode = mode;
                if mode == ReplyMode::On {
                    self.send_ok();
                }
            }
        }
    }
}

fn parse(args: &Args<'_>, context: &Context, caller_id: u64) -> Result<ClientCommand, String> {
    let sub = args.get(1).to_ascii_lowercase();
    let value = |index: usize| args.get(index).to_vec();
    let filter = |words: &mut dyn Iterator<Item = &[u8]>, purpose| {
        ClientFilter::parse(words, (purpose, caller_id), |it| {
            context.users.table.user(it).is_some()
        })
    };
    Ok(match (&sub[..], args.len()) {
        (b"id", 2) => ClientCommand::ThisConnection(ThisConnection::Id),
        (b"getname", 2) => ClientCommand::ThisConnection(ThisConnection::Name),
        (b"info", 2) => ClientCommand::ThisConnection(ThisConnection::Info),
        (b"setname", 3) if is_valid_name(args.get(2)) => {
            ClientCommand::ThisConnection(ThisConnection::SetName(value(2)))
        }
        (b"setname", 3) => return Err(INVALID_CLIENT_NAME_ERROR.into()),
        (b"setinfo", 4) => ClientCommand::ThisConnection(parse_set_info(args.get(2), args.get(3))?),
        (b"reply", 3) => ClientCommand::ThisConnection(ThisConnection::Reply(
            match &args.get(2).to_ascii_lowercase()[..] {
                b"on" => ReplyMode::On,
                b"off" => ReplyMode::Off,
                b"skip" => ReplyMode::SkipNext,
                _ => return Err("ERR syntax error".into()),
            },
        )),
        (b"list", 2 | 4..) => ClientCommand::AllShards(
            ShardRequest::ListClients(filter(&mut args.iter().skip(2), FilterUse::List)?),
            AnswerMergeFormat::Text,
        ),
        (b"kill", 3) => {
            let options = [b"ADDR", args.get(2), b"SKIPME", b"no"];
            ClientCommand::AllShards(
                ShardRequest::KillClients(filter(&mut options.into_iter(), FilterUse::Kill)?),
                AnswerMergeFormat::OkIfAnyClient,
            )
        }
        (b"kill", 4..) => ClientCommand::AllShards(
            ShardRequest::KillClients(filter(&mut args.iter().skip(2), FilterUse::Kill)?),
            AnswerMergeFormat::Count,
        ),
        (b"capa", _) => ClientCommand::ThisConnection(ThisConnection::Capabilities {
            follows_redirects: args.iter().skip(2).any(|it| it.eq_ignore_ascii_case(b"redirect")),
            needs_only_slot_order: args.iter().any(|it| it.eq_ignore_ascii_case(b"slot-order")),
        }),
        (b"no-evict" | b"no-touch", _) => {
            let is_on = args.get(2).eq_ignore_ascii_case(b"on");
            if !is_on && !args.get(2).eq_ignore_ascii_case(b"off") {
                return Err("ERR syntax error".into());
            }
            let flag = if sub == b"no-evict" { b'e' } else { b'T' };
            ClientCommand::ThisConnection(ThisConnection::SetFlag(flag, is_on))
        }
        (b"pause", 5..) => return Err(wrong_arguments(args, "CLIENT")),
        (b"pause", _) => ClientCommand::AllShards(
            parse_client_pause(args, context.now.moment)?,
            AnswerMergeFormat::Ok,
        ),
        (b"unpause", _) => {
            ClientCommand::AllShards(ShardRequest::UnpauseClients, AnswerMergeFormat::Ok)
        }
        _ => return Err("ERR syntax error".into()),
    })
}

/// The error for a known subcommand with the wrong number of arguments.
pub(super) fn wrong_arguments(args: &Args<'_>, container: &str) -> String {
    let given = String::from_utf8_lossy(args.get(1));
    format!(
        "ERR unknown subcommand or wrong number of arguments for '{given}'. Try {container} HELP."
    )
}

fn parse_client_pause(args: &Args<'_>, now: Moment) -> Result<ShardRequest, String> {
    let all = match args.iter().nth(3).map(<[u8]>::to_ascii_lowercase).as_deref() {
        None | Some(b"all") => true,
        Some(b"write") => false,
        Some(_) => return Err("ERR CLIENT PAUSE mode must be WRITE or ALL".into()),
    };
    let millis = number::parse_i64(args.get(2)).ok_or(INVALID_TIMEOUT_ERROR)?;
    let millis = u64::try_from(millis).map_err(|_| "ERR timeout is negative")?;
    if millis > PAUSE_MILLIS_MAX {
        return Err(format!("ERR timeout of {millis} ms exceeds the limit of {PAUSE_MILLIS_MAX}"));
    }
    Ok(ShardRequest::PauseClients { until: now + Duration::from_millis(millis), all })
}

fn parse_set_info(option: &[u8], value: &[u8]) -> Result<ThisConnection, String> {
    let option = String::from_utf8_lossy(option).to_ascii_lowercase();
    if !is_valid_name(value) {
        return Err(format!("ERR {option} cannot contain spaces, newlines or special characters."));
    }
    match &option[..] {
        "lib-name" => Ok(ThisConnection::SetLibrary(Some(value.to_vec()), None)),
        "lib-ver" => Ok(ThisConnection::SetLibrary(None, Some(value.to_vec()))),
        _ => Err(format!("ERR Unrecognized option '{option}'")),
    }
}
