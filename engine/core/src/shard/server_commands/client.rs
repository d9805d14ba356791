//! The CLIENT command.

use std::time::Duration;

use piccolo_resp::{Args, number};
use piccolo_schema::time::Moment;

use super::dispatch::ServerCommandCall;
use crate::shard::clients::backpressure::pause::PAUSE_MILLIS_MAX;
use crate::shard::clients::connection::Connection;
use crate::shard::clients::session::{Pause, ReplyMode, Session, is_valid_name};
use crate::shard::mesh::shard_request::{KillFilter, ShardRequest};
use crate::shard::task::AnswerMergeFormat;

pub(super) const INVALID_CLIENT_NAME_ERROR: &str =
    "ERR Client names cannot contain spaces, newlines or special characters.";

const INVALID_TIMEOUT_ERROR: &str = "ERR timeout is not an integer or out of range";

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
    Name,
    SetName(Vec<u8>),
    SetLibrary(Option<Vec<u8>>, Option<Vec<u8>>),
    Info,
    Reply(ReplyMode),
    FixedInteger(i64),
    FixedOk,
}

impl ServerCommandCall<'_> {
    /// Runs a CLIENT subcommand, on all shards if it concerns other connections. Returns false if
    /// it must wait for earlier commands.
    pub(super) fn client(&mut self, args: &Args<'_>) -> bool {
        match parse(args, self.env.context.now.moment) {
            Ok(ClientCommand::ThisConnection(own)) => self.run_connection_subcommand(own),
            Ok(ClientCommand::AllShards(mut request, format)) => {
                let own = self
                    .clients
                    .connections
                    .session(self.connection_id)
                    .map(|session| session.info.id);
                if let (ShardRequest::KillClients(filter), AnswerMergeFormat::Count) =
                    (&mut request, format)
                {
                    // Only the old form, with just an address, may close the caller's connection by
                    // default.
                    filter.skip_id = filter.skip_id.or(own);
                }
                return self.broadcast(&request, format);
            }
            Err(text) => self.send_error(&text),
        }
        true
    }

    /// Runs the subcommand and replies; CLIENT REPLY OFF and SKIP get no reply.
    fn run_connection_subcommand(&mut self, own: ThisConnection) {
        let now = self.env.context.now.moment;
        let Some(session) = self.clients.connections.session(self.connection_id) else { return };
        match own {
            ThisConnection::FixedInteger(number) => self.send_reply(|reply| reply.integer(number)),
            ThisConnection::FixedOk => self.send_ok(),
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

fn parse(args: &Args<'_>, now: Moment) -> Result<ClientCommand, String> {
    let sub = args.get(1).to_ascii_lowercase();
    let value = |index: usize| args.get(index).to_vec();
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
        (b"list", 2) => {
            ClientCommand::AllShards(ShardRequest::ListClients(None), AnswerMergeFormat::Text)
        }
        (b"list", 4) if args.get(2).eq_ignore_ascii_case(b"type") => {
            let no_ids = Some(Vec::new());
            let ids = if is_normal_client_type(args.get(3))? { None } else { no_ids };
            ClientCommand::AllShards(ShardRequest::ListClients(ids), AnswerMergeFormat::Text)
        }
        (b"list", 4..) if args.get(2).eq_ignore_ascii_case(b"id") => {
            let ids = args.iter().skip(3).map(number::parse_i64);
            // Redis accepts any number, and lists no client for ids below 1.
            let ids = ids.map(|id| id.map(|id| u64::try_from(id).unwrap_or(0)));
            let ids: Option<Vec<u64>> = ids.collect();
            let ids = ids.ok_or("ERR Invalid client ID")?;
            ClientCommand::AllShards(ShardRequest::ListClients(Some(ids)), AnswerMergeFormat::Text)
        }
        (b"kill", 3) => {
            let address = Some(String::from_utf8_lossy(args.get(2)).into_owned());
            let filter = KillFilter { address, ..KillFilter::default() };
            ClientCommand::AllShards(
                ShardRequest::KillClients(filter),
                AnswerMergeFormat::OkIfAnyClient,
            )
        }
        (b"kill", 4..) => ClientCommand::AllShards(
            ShardRequest::KillClients(filter(args)?),
            AnswerMergeFormat::Count,
        ),
        // Tracking, client eviction, NO-TOUCH and blocking do not exist here: the replies are
        // fixed.
        (b"getredir", _) => ClientCommand::ThisConnection(ThisConnection::FixedInteger(-1)),
        (b"no-evict" | b"no-touch", _) => {
            if !matches!(&args.get(2).to_ascii_lowercase()[..], b"on" | b"off") {
                return Err("ERR syntax error".into());
            }
            ClientCommand::ThisConnection(ThisConnection::FixedOk)
        }
        (b"tracking", _) if args.get(2).eq_ignore_ascii_case(b"off") => {
            ClientCommand::ThisConnection(ThisConnection::FixedOk)
        }
        (b"tracking", _) => return Err("ERR CLIENT TRACKING is not supported".into()),
        (b"unblock", _) => parse_unblock(args)?,
        (b"pause", 5..) => return Err(wrong_arguments(args, "CLIENT")),
        (b"pause", _) => {
            ClientCommand::AllShards(parse_client_pause(args, now)?, AnswerMergeFormat::Ok)
        }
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

/// Whether a client type is `normal`, the only type here: no client is a replica or a subscriber.
fn is_normal_client_type(name: &[u8]) -> Result<bool, String> {
    match &name.to_ascii_lowercase()[..] {
        b"normal" => Ok(true),
        b"master" | b"pubsub" | b"replica" | b"slave" => Ok(false),
        _ => Err(format!("ERR Unknown client type '{}'", String::from_utf8_lossy(name))),
    }
}

/// Only validates CLIENT UNBLOCK: no client ever blocks, so its reply is always 0.
fn parse_unblock(args: &Args<'_>) -> Result<ClientCommand, String> {
    let reason = args.iter().nth(3).map(<[u8]>::to_ascii_lowercase);
    if args.len() > 4 || !matches!(reason.as_deref(), None | Some(b"timeout" | b"error")) {
        return Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".into());
    }
    match number::parse_i64(args.get(2)) {
        Some(_) => Ok(ClientCommand::ThisConnection(ThisConnection::FixedInteger(0))),
        None => Err("ERR value is not an integer or out of range".into()),
    }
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

/// Parses the option-value pairs of CLIENT KILL.
fn filter(args: &Args<'_>) -> Result<KillFilter, String> {
    let mut filter = KillFilter::default();
    let mut rest = args.iter().skip(2);
    while let Some(option) = rest.next() {
        let value = String::from_utf8_lossy(rest.next().ok_or("ERR syntax error")?).into_owned();
        match &option.to_ascii_lowercase()[..] {
            b"id" => {
                let id = number::parse_i64(value.as_bytes()).and_then(|id| u64::try_from(id).ok());
                let id = id.filter(|id| *id > 0);
                filter.id = Some(id.ok_or("ERR client-id should be greater than 0")?);
            }
            b"addr" => filter.address = Some(value),
            b"laddr" => filter.local_address = Some(value),
            b"skipme" if value.eq_ignore_ascii_case("yes") => {}
            b"skipme" if value.eq_ignore_ascii_case("no") => filter.skip_id = Some(0),
            b"type" => filter.matches_none |= !is_normal_client_type(value.as_bytes())?,
            b"user" if value == "default" => {}
            b"user" => return Err(format!("ERR No such user '{value}'")),
            _ => return Err("ERR syntax error".into()),
        }
    }
    Ok(filter)
}

/// A line of CLIENT LIST.
pub(super) fn client_list_line(connection: &Connection, now: Moment) -> String {
    let Connection { inbox, outbox, session, .. } = connection;
    let input_len_and_capacity = (inbox.len(), inbox.capacity());
    format_client_list_line(
        session,
        &BufferSizes {
            input_len_and_capacity,
            output_len_and_capacity: (outbox.unsent_bytes(), outbox.bytes.capacity()),
        },
        now,
    )
}

/// The line of the calling connection, whose buffers hold only this command.
fn own_client_list_line(session: &Session, now: Moment) -> String {
    format_client_list_line(session, &BufferSizes::default(), now)
}

/// Length and capacity of a connection's buffers.
#[derive(Default)]
struct BufferSizes {
    input_len_and_capacity: (usize, usize),
    output_len_and_capacity: (usize, usize),
}

fn format_client_list_line(session: &Session, buffers: &BufferSizes, now: Moment) -> String {
    let text = String::from_utf8_lossy;
    let transaction = session.transaction.as_ref();
    // The running command has been taken out of the inbox.
    let (command_bytes, waiting) =
        (session.running_server_command_bytes, session.replies.ready_bytes());
    let BufferSizes {
        input_len_and_capacity: (unread, input_capacity),
        output_len_and_capacity: (unsent, output_capacity),
    } = *buffers;
    let queued = transaction.map_or(0, |queued| queued.queued_bytes);
    let fixed = size_of::<Connection>() + size_of::<Session>();
    format!(
        "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={} db={} sub=0 psub=0 ssub=0 \
         multi={} qbuf={} qbuf-free={} argv-mem=0 multi-mem={queued} rbs={output_capacity} \
         rbp={output_capacity} obl={unsent} oll={} omem={waiting} tot-mem={} events={} cmd={} \
         user=default redir=-1 resp={} lib-name={} lib-ver={} watch={}{}\n",
        session.info.id,
        session.info.address,
        session.info.local_address,
        session.info.descriptor,
        text(&session.info.name),
        now.since(session.info.opened_at).as_secs(),
        now.since(session.info.last_active_at).as_secs(),
        client_list_flags(session),
        session.database,
        transaction.map_or(-1, |queued| queued.commands.len() as i64),
        command_bytes + unread,
        input_capacity - unread,
        session.replies.ready_count(),
        fixed + input_capacity + command_bytes + output_capacity + waiting + queued,
        if unsent > 0 { "rw" } else { "r" },
        if session.info.last_command.is_empty() { "NULL" } else { session.info.last_command },
        if session.resp3 { 3 } else { 2 },
        text(&session.info.library_name_and_version.0),
        text(&session.info.library_name_and_version.1),
        session.watched.len(),
        if session.native.is_some() { " proto=native" } else { "" },
    )
}

/// The flags: in a transaction, paused by CLIENT PAUSE, or neither.
fn client_list_flags(session: &Session) -> &'static str {
    match (session.transaction.is_some(), session.pause == Pause::UntilUnpaused) {
        (true, true) => "xb",
        (true, false) => "x",
        (false, true) => "b",
        (false, false) => "N",
    }
}
