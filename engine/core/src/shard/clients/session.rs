//! The session: a client's settings and the state of its connection.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use piccolo_command::number::CommandNumber;
use piccolo_command::run::execabort_error;
use piccolo_command::{Command, Executor, OrderClass, Pipelining, ResolveError, SessionCommand};
use piccolo_resp::Args;
use piccolo_resp::parse::Parser;
use piccolo_schema::database::Database;
use piccolo_schema::kv::PREFACE;
use piccolo_schema::time::Moment;

use super::batch::{BATCH_COMMANDS_MAX, Rejection};
use super::failure::PipelineFailure;
use super::idle::Idleness;
use super::monitors::Shown;
use super::native::session::NativeSession;
use super::reply_order::ReplyOrder;
use crate::rdb::downloads::Content;
use crate::shard::context::settings::output_limits::ClientClass;
use crate::shard::context::settings::{PipelineOrder, Settings};
use crate::shard::features::blocking::returns::UnsentPops;
use crate::shard::features::messaging::PushState;
use crate::shard::features::tracking::options::TrackingOptions;
use crate::shard::features::transactions::pipeline::PipelineBatch;
use crate::shard::features::transactions::queue::{Transaction, WatchList};
use crate::shard::features::users::login::Login;
use crate::stats::calls::CallResult;

/// The port on which a client connected, which decides how the node behaves towards it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ListenerKind {
    /// The client port: like one standalone Redis that serves every key of the cluster.
    Client,
    /// The cluster port: like a Redis Cluster node. Keys led elsewhere are answered with MOVED, and
    /// commands without a key apply to this node.
    Cluster,
}

/// A client that has just connected.
#[derive(Clone, Copy, Debug)]
pub struct NewClient {
    /// The client's address.
    pub address: SocketAddr,
    /// The local address that it connected to.
    pub local: SocketAddr,
    /// The kind of listener (port) that accepted it.
    pub door: ListenerKind,
    /// The socket's file descriptor.
    pub descriptor: i32,
}

/// The mode set by CLIENT REPLY.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum ReplyMode {
    #[default]
    On,
    Off,
    /// The next command gets no reply.
    SkipNext,
    /// The current command gets no reply; the next one does.
    SkipCurrent,
}

/// Why a connection's commands are not being executed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Pause {
    #[default]
    No,
    /// Until all pending replies have arrived.
    UntilAnswered,
    /// Until at most this many commands are unanswered.
    UntilPendingAtMost(usize),
    /// Until CLIENT PAUSE or a write pause for the WAL is over, or the users are confirmed.
    UntilUnpaused,
}

/// What CLIENT LIST and the slow log report about a client. It does not affect its commands.
#[derive(Debug)]
pub(crate) struct ClientInfo {
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    /// The local address that the client connected to.
    pub(crate) local_address: SocketAddr,
    /// The path that is shown in place of both addresses.
    pub(crate) unix_socket: Option<Arc<str>>,
    /// The socket's file descriptor.
    pub(crate) descriptor: i32,
    pub(crate) name: Vec<u8>,
    /// The name and version from CLIENT SETINFO.
    pub(crate) library_name_and_version: (Vec<u8>, Vec<u8>),
    pub(crate) opened_at: Moment,
    /// When the client last sent a command.
    pub(crate) last_active_at: Moment,
    /// The name of the client's latest command; empty before the first.
    pub(crate) last_command: &'static str,
    /// The flags for the modes that the client has turned on: `O` for MONITOR, `r` for READONLY,
    /// `e` for CLIENT NO-EVICT and `T` for CLIENT NO-TOUCH.
    pub(crate) mode_flags: BTreeSet<u8>,
    /// The letters for the capabilities from CLIENT CAPA.
    pub(crate) capabilities: &'static str,
}

impl ClientInfo {
    /// `addr` in CLIENT LIST.
    pub(crate) fn shown_address(&self) -> String {
        self.show(self.address)
    }

    /// `laddr` in CLIENT LIST.
    pub(crate) fn shown_local_address(&self) -> String {
        self.show(self.local_address)
    }

    /// The client in a line of MONITOR.
    pub(crate) fn monitored_address(&self) -> impl fmt::Display {
        fmt::from_fn(|f| match &self.unix_socket {
            Some(path) => write!(f, "unix:{path}"),
            None => write!(f, "{}", self.address),
        })
    }

    fn show(&self, address: SocketAddr) -> String {
        self.unix_socket.as_ref().map_or_else(|| address.to_string(), |path| format!("{path}:0"))
    }
}

/// The state of one client.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) info: ClientInfo,
    pub(crate) listener_kind: ListenerKind,
    pub(crate) pipeline_order: PipelineOrder,
    /// The client has only the commands of a Sentinel.
    pub(crate) is_at_sentinel_port: bool,
    pub(crate) resp3: bool,
    pub(crate) database: Database,
    /// The cluster was already asked for the source of the script that the next EVALSHA names.
    pub(crate) has_looked_up_script: bool,
    pub(crate) authenticated: bool,
    pub(crate) login: Login,
    pub(crate) parser: Parser,
    /// Maximum commands parsed at once. Commands after one that must wait are parsed again later,
    /// so this shrinks when that happens.
    pub(crate) read_ahead_commands: u8,
    /// The first byte has arrived, so the protocol is known.
    is_protocol_known: bool,
    /// Set if the client speaks the native protocol.
    pub(crate) native: Option<Box<NativeSession>>,
    pub(crate) reply_mode: ReplyMode,
    /// The commands queued since MULTI; `None` outside MULTI.
    pub(crate) transaction: Option<Transaction>,
    pub(crate) watched: WatchList,
    /// Set while pipelined transactions or scripts run in batches.
    pub(crate) batch: Option<Box<PipelineBatch>>,
    /// The client's subscriptions and tracking options; `None` while it has neither.
    pub(crate) pushes: Option<Box<PushState>>,
    /// While the client is in a blocking command: the index of its waiter.
    pub(crate) blocked: Option<usize>,
    /// The blocking pops whose replies are not sent yet, to be undone if the client disconnects.
    pub(crate) unsent_pops: Option<Box<UnsentPops>>,
    pub(crate) pause: Pause,
    pub(super) shown: Shown,
    /// Size of the server command that is running; zero if none is.
    pub(crate) running_server_command_bytes: usize,
    /// The number of the running command, until it is counted or moved to its pending reply.
    pub(crate) running_command: Option<CommandNumber>,
    /// The result of the last immediate reply.
    pub(crate) last_result: CallResult,
    /// Since when the client has read nothing although its output is over the limit.
    pub(crate) not_reading_since: Option<Moment>,
    /// The client was cut off for not reading, and its last reply says so.
    pub(crate) is_stalled_reader: bool,
    /// `None` restarts the time for `timeout`.
    pub(crate) idleness: Option<Idleness>,
    /// The client has sent a request of a backup or a restore.
    pub(crate) is_backup_tool: bool,
    /// Set by `REPLCONF rdb-only`: the client is no replica.
    pub(crate) wants_only_rdb: bool,
    pub(crate) rdb_content: Content,
    /// The replies that cannot go to the outbox yet, in the order of their commands.
    pub(crate) replies: ReplyOrder,
    /// Bytes of all input so far.
    pub(super) received_bytes: u64,
    /// The latest failure, while it may cover commands in the inbox.
    pub(super) failure: Option<Box<PipelineFailure>>,
}

impl Session {
    pub(crate) fn new(id: u64, new_client: NewClient, settings: &Settings, now: Moment) -> Self {
        let NewClient { address, local: local_address, door: listener_kind, descriptor } =
            new_client;
        let info = ClientInfo {
            id,
            address,
            local_address,
            unix_socket: None,
            descriptor,
            name: Vec::new(),
            library_name_and_version: (Vec::new(), Vec::new()),
            opened_at: now,
            last_active_at: now,
            last_command: "",
            mode_flags: BTreeSet::new(),
            capabilities: "",
        };
        let pipeline_order = match (settings.pipeline_order, listener_kind) {
            // A cluster client splits its pipelines among the nodes, and so expects no more.
            (PipelineOrder::AcquireRelease, ListenerKind::Cluster) => PipelineOrder::Slot,
            (order, _) => order,
        };
        Self {
            info,
            listener_kind,
            pipeline_order,
            is_at_sentinel_port: false,
            resp3: false,
            database: Database::FIRST,
            has_looked_up_script: false,
            authenticated: false,
            login: Login::default(),
            parser: Parser::new(settings.limits),
            read_ahead_commands: BATCH_COMMANDS_MAX as u8,
            is_protocol_known: false,
            native: None,
            reply_mode: ReplyMode::On,
            transaction: None,
            watched: WatchList::default(),
            batch: None,
            pushes: None,
            blocked: None,
            unsent_pops: None,
            pause: Pause::No,
            shown: Shown::No,
            running_server_command_bytes: 0,
            running_command: None,
            last_result: CallResult::Ok,
            not_reading_since: None,
            is_stalled_reader: false,
            idleness: None,
            is_backup_tool: false,
            wants_only_rdb: false,
            rdb_content: Content::All,
            replies: ReplyOrder::new(),
            received_bytes: 0,
            failure: None,
        }
    }

    /// How a command of this client is pipelined.
    #[inline]
    pub(crate) fn pipelining(&self, command: &Command, args: &Args<'_>) -> Pipelining {
        let mut pipelining = command.pipelining(args);
        match self.pipeline_order {
            PipelineOrder::AcquireRelease => {}
            PipelineOrder::Slot => pipelining.class = OrderClass::Plain,
            PipelineOrder::Strict => pipelining.class = OrderClass::Barrier,
        }
        pipelining
    }

    /// Doubles the read-ahead after a command that did not have to wait.
    #[inline]
    pub(super) fn grow_read_ahead(&mut self) {
        if self.read_ahead_commands < BATCH_COMMANDS_MAX as u8 {
            self.read_ahead_commands *= 2;
        }
    }

    /// Whether the client speaks the native protocol, detected from its first byte. That protocol
    /// shares the client port. The first call with input decides, and creates the native session.
    #[inline]
    pub(crate) fn is_native(&mut self, unread: &[u8]) -> bool {
        if let (false, Some(first)) = (self.is_protocol_known, unread.first()) {
            self.is_protocol_known = true;
            let native = self.listener_kind == ListenerKind::Client
                && !self.is_at_sentinel_port
                && *first == PREFACE[0];
            self.native = native.then(Box::default);
        }
        self.native.is_some()
    }

    /// The kind of server that HELLO and INFO report.
    pub(crate) fn server_mode(&self) -> &'static str {
        match self.listener_kind {
            _ if self.is_at_sentinel_port => "sentinel",
            ListenerKind::Client => "standalone",
            ListenerKind::Cluster => "cluster",
        }
    }

    /// Whether this is a native client whose hello was accepted.
    pub(crate) fn has_native_hello(&self) -> bool {
        self.native.as_ref().is_some_and(|native| native.has_hello)
    }

    /// Whether a reply can go directly to the outbox when it arrives.
    pub(super) fn can_send_reply_directly(&self, reply_seq: u64) -> bool {
        self.replies.is_first(reply_seq) && self.native.is_none()
    }

    /// Whether commands may execute. Clears a pause that is over.
    pub(super) fn try_resume(&mut self) -> bool {
        let over = match self.pause {
            Pause::No => true,
            Pause::UntilAnswered => self.replies.is_empty(),
            Pause::UntilPendingAtMost(count) => self.replies.len() <= count,
            Pause::UntilUnpaused => false,
        };
        if over {
            self.pause = Pause::No;
        }
        over
    }

    /// The database of its next command, which may be queued behind a SELECT.
    pub(crate) fn database_for_next_command(&self) -> Database {
        self.transaction
            .as_ref()
            .and_then(|queued| queued.selected_database)
            .unwrap_or(self.database)
    }

    /// Clears the name, modes, RESP3, transaction and watched keys. This is only part of RESET: the
    /// user, the database and the reply mode are not touched here.
    pub(crate) fn reset(&mut self) {
        self.info.name.clear();
        self.info.mode_flags.clear();
        self.resp3 = false;
        self.transaction = None;
        self.watched = WatchList::default();
    }

    /// Turns one of [`ClientInfo::mode_flags`] on or off.
    pub(crate) fn set_mode_flag(&mut self, flag: u8, is_on: bool) {
        self.info.mode_flags.remove(&flag);
        self.info.mode_flags.extend(is_on.then_some(flag));
    }

    pub(super) fn is_monitor(&self) -> bool {
        self.info.mode_flags.contains(&b'O')
    }

    /// Whether the client is logged in as a default user that may do everything.
    #[inline]
    pub(super) fn is_unrestricted(&self) -> bool {
        self.authenticated && self.login.user.is_none() && !self.is_at_sentinel_port
    }

    /// Whether the command would be queued for EXEC.
    #[inline]
    pub(super) fn queues(&self, command: &Command) -> bool {
        self.transaction.is_some() && !is_never_queued(command)
    }

    /// Whether the keys that the client's current command reads are tracked.
    pub(crate) fn tracks_reads(&self) -> bool {
        self.tracking().is_some_and(TrackingOptions::tracks_reads)
    }

    /// Whether followers may answer its plain reads. Only leaders track and watch keys, and a
    /// cluster client expects MOVED.
    #[inline]
    pub(crate) fn allows_follower_reads(&self) -> bool {
        self.listener_kind == ListenerKind::Client
            && self.tracking().is_none()
            && self.watched.len() == 0
    }

    /// Whether a command may write its reply straight to the outbox.
    #[inline]
    pub(crate) fn allows_fast_path(&self) -> bool {
        self.is_in_plain_mode() && self.replies.is_empty()
    }

    /// Whether the client is authenticated, may use keys at its port, has no open transaction, gets
    /// no pushes, wants replies, and has no commands to be refused.
    #[inline]
    pub(super) fn is_in_plain_mode(&self) -> bool {
        self.authenticated
            && !self.is_at_sentinel_port
            && self.transaction.is_none()
            && self.pushes.is_none()
            && self.reply_mode == ReplyMode::On
            && self.failure.is_none()
    }

    /// Whether this is an ordinary RESP client for which no other part of the shard keeps state.
    pub(crate) fn is_self_contained(&self) -> bool {
        self.native.is_none()
            && self.pushes.is_none()
            && self.replies.is_empty()
            && self.blocked.is_none()
            && self.unsent_pops.is_none()
            && self.batch.is_none()
            && self.pause != Pause::UntilUnpaused
            && !self.is_monitor()
            && !self.is_backup_tool
            && !self.login.is_loader
    }

    /// Whether no reply is pending. In either case, pauses the commands after the current one until
    /// no reply is pending.
    pub(crate) fn pause_until_answered(&mut self) -> bool {
        self.pause = Pause::UntilAnswered;
        self.replies.is_empty()
    }

    /// Whether there is [capacity](ReplyOrder::has_capacity) for one more command. If not, the
    /// connection pauses until half of its pending replies have arrived.
    pub(super) fn admit_or_pause(&mut self, unsent: usize, shard_is_full: bool) -> bool {
        let has_capacity = self.replies.has_capacity(unsent, shard_is_full);
        if !has_capacity {
            self.pause = Pause::UntilPendingAtMost(self.replies.len() / 2);
        }
        has_capacity
    }

    /// The client's numbers of channels, patterns and shard channels.
    pub(crate) fn subscription_counts(&self) -> [usize; 3] {
        self.pushes.as_ref().map_or([0; 3], |pushes| pushes.topics.each_ref().map(BTreeSet::len))
    }

    pub(crate) fn is_subscribed(&self) -> bool {
        self.subscription_counts() != [0; 3]
    }

    pub(crate) fn class(&self) -> ClientClass {
        if self.is_subscribed() {
            ClientClass::Subscriber
        } else if self.is_backup_tool {
            ClientClass::Replica
        } else {
            ClientClass::Normal
        }
    }

    pub(crate) fn tracking(&self) -> Option<&TrackingOptions> {
        self.pushes.as_ref()?.tracking.as_ref()
    }

    /// Whether the client tracks keys, or is subscribed to the invalidations of another client.
    pub(crate) fn gets_invalidations(&self) -> bool {
        let has_channel = |it: &PushState| it.topics[0].contains(&b"__redis__:invalidate"[..]);
        self.tracking().is_some() || self.pushes.as_deref().is_some_and(has_channel)
    }

    pub(crate) fn tracking_mut(&mut self) -> Option<&mut TrackingOptions> {
        self.pushes.as_mut()?.tracking.as_mut()
    }

    /// Frees `pushes` if the client neither subscribes nor tracks. That allows the fast path again.
    pub(crate) fn drop_unused_push_state(&mut self) {
        if !self.is_subscribed() && self.tracking().is_none() {
            self.pushes = None;
        }
    }

    /// Clears the CLIENT CACHING flag after a command, unless it still applies.
    /// CLIENT CACHING covers the next command or transaction, apart from CLIENT itself.
    pub(super) fn end_client_caching(&mut self) {
        let goes_on =
            || self.transaction.is_some() || self.info.last_command.starts_with("client|");
        if self.pushes.is_some()
            && !goes_on()
            && let Some(tracking) = self.tracking_mut()
        {
            tracking.is_caching_set = false;
        }
    }

    /// Moves the reply mode on after a command: from `SkipNext` to `SkipCurrent`, then to `On`.
    /// CLIENT REPLY SKIP covers exactly the next command, whatever its result.
    pub(super) fn advance_reply_skip(&mut self) {
        self.reply_mode = match self.reply_mode {
            ReplyMode::SkipNext => ReplyMode::SkipCurrent,
            ReplyMode::SkipCurrent => ReplyMode::On,
            mode => mode,
        };
    }

    /// Handles a malformed command and returns the error text. An open transaction will fail; a
    /// malformed EXEC discards it at once.
    pub(crate) fn reject_malformed_command(&mut self, rejection: &Rejection) -> String {
        let text = rejection.to_string();
        if matches!(rejection, Rejection::Command(ResolveError::Arity("exec"))) {
            (self.transaction, self.watched) = (None, WatchList::default());
            return execabort_error(text.trim_start_matches("ERR "));
        }
        if let Some(transaction) = &mut self.transaction {
            transaction.has_queueing_error = true;
        }
        text
    }
}

/// Whether a client name is valid. It must fit into a line of CLIENT LIST.
pub(crate) fn is_valid_name(name: &[u8]) -> bool {
    name.iter().all(|byte| (b'!'..=b'~').contains(byte))
}

/// Commands that MULTI does not queue.
fn is_never_queued(command: &Command) -> bool {
    use SessionCommand as C;
    matches!(
        command.executor,
        Executor::Session(C::Multi | C::Exec | C::Discard | C::Watch | C::Reset | C::Quit)
    )
}
