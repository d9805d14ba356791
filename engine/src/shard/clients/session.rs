//! What a client has said about itself, and what its connection is in the middle of.

use std::net::SocketAddr;

use piccolo_schema::database::Database;
use piccolo_schema::kv::PREFACE;
use piccolo_schema::time::Moment;

use super::batch::{BATCH_COMMANDS, Rejection};
use super::native::state::Native;
use super::reply_order::ReplyOrder;
use crate::command::Refuse;
use crate::command::run::discarded;
use crate::measures::calls::{CallResult, Number};
use crate::resp::parse::Parser;
use crate::shard::context::settings::Settings;
use crate::shard::task::{Transaction, WatchList};

/// By which door a client came in: what it takes the node for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Door {
    /// One big Redis: any key, and the whole cluster.
    Client,
    /// A node of a Redis Cluster: keys led elsewhere are answered with MOVED, and commands without
    /// a key mean this node.
    Cluster,
}

/// A client that has just connected.
#[derive(Clone, Copy, Debug)]
pub struct Newcomer {
    /// Where it comes from.
    pub address: SocketAddr,
    /// What it has connected to.
    pub local: SocketAddr,
    /// What that is to it.
    pub door: Door,
    /// The system's number for the connection.
    pub descriptor: i32,
}

/// What a client has said about replies (CLIENT REPLY).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum ReplyMode {
    #[default]
    On,
    Off,
    /// From the next command on, one is not answered.
    Skip,
    /// This command is not answered, the next one is.
    Skipping,
}

/// Why a connection's commands are not executed further just now.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Pause {
    #[default]
    No,
    /// Until everything asked is answered.
    UntilAnswered,
    /// Until no more than so many commands are unanswered.
    UntilAtMost(usize),
    /// Until CLIENT PAUSE is over.
    ByOperator,
}

/// What is known of one client.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    /// Of this node, as the client has it.
    pub(crate) local: SocketAddr,
    /// The system's number for the connection.
    pub(crate) descriptor: i32,
    pub(crate) door: Door,
    pub(crate) name: Vec<u8>,
    pub(crate) library: (Vec<u8>, Vec<u8>),
    pub(crate) resp3: bool,
    pub(crate) database: Database,
    /// The cluster has been asked for the text of the script that is next.
    pub(super) has_sought_script: bool,
    pub(crate) authenticated: bool,
    pub(crate) parser: Parser,
    /// Commands that are read at once at most. Those behind one that has to wait are read again
    /// later: few, where that has just happened.
    pub(crate) ahead: u8,
    /// Something has been read of it.
    began: bool,
    /// Of a client that speaks the native protocol.
    pub(crate) native: Option<Box<Native>>,
    pub(crate) reply_mode: ReplyMode,
    pub(crate) transaction: Option<Transaction>,
    pub(crate) watched: WatchList,
    pub(crate) pause: Pause,
    pub(crate) opened: Moment,
    pub(crate) active: Moment,
    pub(crate) last_command: &'static str,
    /// Bytes of the command about the connection that is being run.
    pub(crate) asking_bytes: usize,
    /// The number of the command being run, until it is known when it is counted.
    pub(crate) calling: Option<Number>,
    /// What the last reply said at once told.
    pub(crate) said: CallResult,
    /// When the client last took bytes while too many were waiting for it.
    pub(crate) stuck_since: Option<Moment>,
    pub(crate) replies: ReplyOrder,
}

impl Session {
    pub(crate) fn new(id: u64, newcomer: Newcomer, settings: &Settings, now: Moment) -> Self {
        let Newcomer { address, local, door, descriptor } = newcomer;
        Self {
            id,
            address,
            local,
            descriptor,
            door,
            name: Vec::new(),
            library: (Vec::new(), Vec::new()),
            resp3: false,
            database: Database::FIRST,
            has_sought_script: false,
            authenticated: settings.password.is_none(),
            parser: Parser::new(settings.limits),
            ahead: BATCH_COMMANDS as u8,
            began: false,
            native: None,
            reply_mode: ReplyMode::On,
            transaction: None,
            watched: WatchList::default(),
            pause: Pause::No,
            opened: now,
            active: now,
            last_command: "",
            asking_bytes: 0,
            calling: None,
            said: CallResult::Ok,
            stuck_since: None,
            replies: ReplyOrder::new(),
        }
    }

    /// A command did not have to wait: more are read at once.
    #[inline]
    pub(super) fn read_further(&mut self) {
        if self.ahead < BATCH_COMMANDS as u8 {
            self.ahead *= 2;
        }
    }

    /// Whether the client speaks the native protocol, which its first byte tells. It shares the
    /// client door.
    #[inline]
    pub(crate) fn is_native(&mut self, unread: &[u8]) -> bool {
        if let (false, Some(first)) = (self.began, unread.first()) {
            self.began = true;
            let native = self.door == Door::Client && *first == PREFACE[0];
            self.native = native.then(Box::default);
        }
        self.native.is_some()
    }

    /// Whether a reply can be told as soon as it is known.
    pub(super) fn is_next(&self, ticket: u64) -> bool {
        self.replies.is_first(ticket) && self.native.is_none()
    }

    /// Whether commands may go on being executed; clears a pause that is over.
    pub(super) fn resumes(&mut self) -> bool {
        let over = match self.pause {
            Pause::No => true,
            Pause::UntilAnswered => self.replies.is_empty(),
            Pause::UntilAtMost(count) => self.replies.len() <= count,
            Pause::ByOperator => false,
        };
        if over {
            self.pause = Pause::No;
        }
        over
    }

    /// The database of its next command, which may be queued behind a SELECT.
    pub(super) fn next_database(&self) -> Database {
        self.transaction.as_ref().and_then(|queued| queued.selected).unwrap_or(self.database)
    }

    /// Forgets what RESET forgets.
    pub(crate) fn reset(&mut self) {
        self.name.clear();
        self.resp3 = false;
        self.authenticated = false;
        self.transaction = None;
        self.watched = WatchList::default();
    }

    /// Whether nothing is out on the connection, and it wants each reply at once.
    #[inline]
    pub(super) fn is_open(&self) -> bool {
        self.authenticated
            && self.replies.is_empty()
            && self.transaction.is_none()
            && self.reply_mode == ReplyMode::On
    }

    /// Whether everything asked is answered. Either way nothing behind the present command is
    /// executed until that is so again.
    pub(crate) fn drain(&mut self) -> bool {
        self.pause = Pause::UntilAnswered;
        self.replies.is_empty()
    }

    /// Whether there is [room](ReplyOrder::has_room) for one command more. If not, the connection
    /// waits until half of what is out is answered.
    pub(super) fn admits(&mut self, unsent: usize, crowded: bool) -> bool {
        let has_room = self.replies.has_room(unsent, crowded);
        if !has_room {
            self.pause = Pause::UntilAtMost(self.replies.len() / 2);
        }
        has_room
    }

    /// CLIENT REPLY SKIP covers the one command after it, whatever becomes of that.
    pub(super) fn end_skip(&mut self) {
        self.reply_mode = match self.reply_mode {
            ReplyMode::Skip => ReplyMode::Skipping,
            ReplyMode::Skipping => ReplyMode::On,
            mode => mode,
        };
    }

    /// A command is refused for how it is called. A transaction that has begun will be, too; an
    /// EXEC that is refused ends it at once. Returns what to say.
    pub(crate) fn refuse(&mut self, rejection: &Rejection) -> String {
        let text = rejection.to_string();
        if matches!(rejection, Rejection::Command(Refuse::Arity("exec"))) {
            (self.transaction, self.watched) = (None, WatchList::default());
            return discarded(text.trim_start_matches("ERR "));
        }
        if let Some(transaction) = &mut self.transaction {
            transaction.failed = true;
        }
        text
    }
}

/// Whether a name may be given to a connection: it stands in a line of CLIENT LIST.
pub(crate) fn is_name(name: &[u8]) -> bool {
    name.iter().all(|byte| (b'!'..=b'~').contains(byte))
}
