//! The CLIENT command.

use std::time::Duration;

use piccolo_resp::{Args, number};
use piccolo_schema::shard_message::ShardMessage;
use piccolo_schema::time::Moment;

use super::dispatch::ServerCommandCall;
use crate::shard::clients::backpressure::pause::PAUSE_MILLIS_MAX;
use crate::shard::clients::client_list::own_client_list_line;
use crate::shard::clients::session::{ListenerKind, ReplyMode, Session, is_valid_name};
use crate::shard::context::settings::PipelineOrder;
use crate::shard::mesh::client_filter::{ClientFilter, FilterUse};
use crate::shard::mesh::shard_request::{PauseTimes, ShardRequest};
use crate::shard::protocol::direct::Direct;
use crate::shard::runtime::broadcast::{AnswerMergeFormat, PeerCommand, PeerQuery};

pub(super) const INVALID_CLIENT_NAME_ERROR: &str =
    "ERR Client names cannot contain spaces, newlines or special characters.";

const INVALID_TIMEOUT_ERROR: &str = "ERR timeout is not an integer or out of range";

/// The most bytes of filters that are copied to each shard of the other nodes.
const FILTER_BYTES_MAX: usize = 1 << 20;

impl ServerCommandCall<'_> {
    /// Runs a CLIENT subcommand, on all shards if it concerns other connections. Returns false if
    /// it must wait for earlier commands.
    pub(super) fn client(&mut self, args: &Args<'_>) -> bool {
        self.run_client_subcommand(args).unwrap_or_else(|text| self.refuse(&text))
    }

    fn run_client_subcommand(&mut self, args: &Args<'_>) -> Result<bool, String> {
        let now = self.env.context.now.moment;
        let Some(session) = self.session_mut() else { return Ok(true) };
        let (sub, id) = (args.get(1).to_ascii_lowercase(), session.info.id);
        match (&sub[..], args.len()) {
            (b"id", 2) => self.send_reply(|reply| reply.integer(id as i64)),
            (b"getname", 2) => {
                let name = Some(session.info.name.clone()).filter(|it| !it.is_empty());
                self.send_reply(|reply| reply.bulk_or_null(name.as_deref()));
            }
            (b"info", 2) => {
                let line = own_client_list_line(session, now);
                self.send_reply(|reply| reply.verbatim(*b"txt", &line));
            }
            (b"reply", 3) => match &args.get(2).to_ascii_lowercase()[..] {
                b"on" => {
                    session.reply_mode = ReplyMode::On;
                    self.send_ok();
                }
                b"off" => session.reply_mode = ReplyMode::Off,
                b"skip" if session.reply_mode == ReplyMode::Off => {}
                b"skip" => session.reply_mode = ReplyMode::SkipNext,
                _ => return Err("ERR syntax error".into()),
            },
            (b"list" | b"kill" | b"pause" | b"unpause", _) => {
                return self.ask_all_shards(&sub, args, id);
            }
            _ => {
                change_session(session, &sub, args)?;
                self.send_ok();
            }
        }
        Ok(true)
    }

    /// Runs a subcommand about all connections, for the client with this id.
    fn ask_all_shards(&mut self, sub: &[u8], args: &Args<'_>, id: u64) -> Result<bool, String> {
        use AnswerMergeFormat as Format;
        use ShardRequest::{KillClients, ListClients, PauseClients, UnpauseClients};
        let (context, options) = (&self.env.context, &mut args.iter().skip(2));
        let filter = |words: &mut dyn Iterator<Item = &[u8]>, purpose| {
            ClientFilter::parse(words, (purpose, id), |it| context.users.table.user(it).is_some())
        };
        let by_address = || [b"ADDR", args.get(2), b"SKIPME", b"no"];
        let (request, format) = match (sub, args.len()) {
            (b"list", 2 | 4..) => (ListClients(filter(options, FilterUse::List)?), Format::Text),
            (b"kill", 3) => {
                let options = &mut by_address().into_iter();
                (KillClients(filter(options, FilterUse::Kill)?), Format::OkIfAnyClient)
            }
            (b"kill", 4..) => (KillClients(filter(options, FilterUse::Kill)?), Format::Count),
            (b"pause", 5..) => return Err(wrong_arguments(args, "CLIENT")),
            (b"pause", _) => (parse_client_pause(args, context.now.moment)?, Format::Ok),
            (b"unpause", _) => (UnpauseClients, Format::Ok),
            _ => return Err("ERR syntax error".into()),
        };
        let is_by_address = format == Format::OkIfAnyClient;
        let words = if is_by_address { by_address().into() } else { args.iter().skip(2).collect() };
        let peers = self.peer_query(&request, words);
        if peers.as_ref().is_some_and(|it| it.body.len() > FILTER_BYTES_MAX) {
            return Err("ERR the filters exceed 1 MiB: use several commands".into());
        }
        let is_begun = self.broadcast_with_peers(&request, peers, format);
        let event = match request {
            KillClients(_) if is_begun => "client-kill",
            PauseClients { .. } if is_begun => "client-pause",
            _ => return Ok(is_begun),
        };
        let words = args.iter().skip(2).take(16).map(|it| &it[..it.len().min(128)]);
        self.audit(event, &words.collect::<Vec<_>>().join(&b' '));
        Ok(true)
    }

    /// At the client port, a subcommand covers the other nodes. Cluster clients ask each node
    /// themselves.
    fn peer_query(&mut self, request: &ShardRequest, words: Vec<&[u8]>) -> Option<PeerQuery> {
        if self.listener_kind() != ListenerKind::Client || self.is_at_sentinel_port() {
            return None;
        }
        let (context, filter) = (&self.env.context, words.into_iter().collect());
        let pause = |message: ShardMessage| {
            context
                .members
                .supports(message.feature())
                .then(|| (message.encode(), PeerCommand::Pause))
        };
        let (body, command) = match request {
            ShardRequest::ListClients(_) => {
                (Direct::ListClients { filter }.encode(), PeerCommand::List)
            }
            ShardRequest::KillClients(parsed) => {
                (Direct::KillClients { filter }.encode(), PeerCommand::Kill(parsed.id_count()))
            }
            ShardRequest::PauseClients { times, all } => pause(ShardMessage::PauseClients {
                timeout: times.until.since(context.now.moment),
                includes_reads: *all,
            })?,
            ShardRequest::UnpauseClients => pause(ShardMessage::UnpauseClients)?,
            _ => return None,
        };
        let io = self.clients.io(self.slots, self.env);
        let shards = io.peer_shards(|it| io.is_live(it));
        (!shards.is_empty()).then_some(PeerQuery { shards, body, command })
    }
}

/// Runs a subcommand that sets a property of the calling connection.
fn change_session(session: &mut Session, sub: &[u8], args: &Args<'_>) -> Result<(), String> {
    match (sub, args.len()) {
        (b"setname", 3) if is_valid_name(args.get(2)) => session.info.name = args.get(2).to_vec(),
        (b"setname", 3) => return Err(INVALID_CLIENT_NAME_ERROR.into()),
        (b"setinfo", 4) => set_info(session, args.get(2), args.get(3))?,
        // Unknown capabilities are ignored, as in Valkey.
        (b"capa", _) => {
            if args.iter().any(|it| it.eq_ignore_ascii_case(b"slot-order")) {
                session.pipeline_order = PipelineOrder::Slot;
            }
            if args.iter().any(|it| it.eq_ignore_ascii_case(b"redirect")) {
                session.info.capabilities = "r";
            }
        }
        // These change only a flag in CLIENT LIST.
        (b"no-evict" | b"no-touch", _) => {
            let is_on = args.get(2).eq_ignore_ascii_case(b"on");
            if !is_on && !args.get(2).eq_ignore_ascii_case(b"off") {
                return Err("ERR syntax error".into());
            }
            session.set_mode_flag(if sub == b"no-evict" { b'e' } else { b'T' }, is_on);
        }
        _ => return Err("ERR syntax error".into()),
    }
    Ok(())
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
    let times = PauseTimes::new(now, Duration::from_millis(millis));
    Ok(ShardRequest::PauseClients { times, all })
}

fn set_info(session: &mut Session, option: &[u8], value: &[u8]) -> Result<(), String> {
    let option = String::from_utf8_lossy(option).to_ascii_lowercase();
    if !is_valid_name(value) {
        return Err(format!("ERR {option} cannot contain spaces, newlines or special characters."));
    }
    match &option[..] {
        "lib-name" => session.info.library_name_and_version.0 = value.to_vec(),
        "lib-ver" => session.info.library_name_and_version.1 = value.to_vec(),
        _ => return Err(format!("ERR Unrecognized option '{option}'")),
    }
    Ok(())
}
