//! What is known about a command without executing it.

use super::key_spec::KeySpec;
use crate::keyspace::Keyspace;
use crate::resp::{Args, Reply};

/// Executes a command on one slot and writes its one reply. Whatever is wrong with the arguments
/// is that reply; nothing was changed then.
pub type Handler = fn(&Args<'_>, &mut Keyspace<'_>, &mut Reply<'_>);

/// A command.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// In lower case; that of a subcommand begins with its container's and a bar.
    pub name: &'static str,
    /// Its own, among all commands and subcommands: what counts are kept by.
    pub number: u16,
    /// Arguments, the name included; negative for "at least".
    pub arity: i8,
    /// What it does and when it may.
    pub flags: Flags,
    /// Which arguments are keys.
    pub keys: KeySpec,
    /// What it is about.
    pub group: Group,
    /// Version of Redis (or Valkey) that had it first.
    pub since: &'static str,
    /// One line for people.
    pub summary: &'static str,
    /// Where it is executed, and by what.
    pub place: Place,
}

/// Where a command is executed.
#[derive(Clone, Copy, Debug)]
pub enum Place {
    /// Where the slot of its key, or of all its keys, is led. Keys of several slots are refused,
    /// unless `combine::gathering` has a way.
    Slot(Handler),
    /// Its keys may lie in several slots: it is cut into one command per slot, each executed
    /// there; the replies are merged.
    Split(Handler, Merge),
    /// As [`Self::Slot`], and it may reach into another database there.
    Across(Handler),
    /// A script: in the slot of the keys that it declares, or of the first that it uses.
    Script(Given),
    /// About the texts of scripts.
    Texts(TextCommand),
    /// By the shard that holds the connection.
    Session(SessionCommand),
    /// By asking every slot.
    Sweep(Sweep),
    /// Its first argument names one of these; COMMAND alone may stand without.
    Container(&'static [Command]),
}

/// How a client says which script it means.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Given {
    /// EVAL
    Text,
    /// EVALSHA
    Name,
}

/// The subcommands of SCRIPT.
#[expect(missing_docs, reason = "each is the subcommand of the same name")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TextCommand {
    Load,
    Exists,
    Flush,
    Kill,
}

/// How the replies to the parts of a [`Place::Split`] become one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Merge {
    /// Integers are added.
    Sum,
    /// All say `OK`.
    Ok,
    /// Arrays of one value per key: each value takes the place that its key had.
    Values,
}

/// Commands about the connection or the node.
#[expect(missing_docs, reason = "each is the command of the same name")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionCommand {
    Ping,
    Echo,
    Hello,
    Auth,
    Select,
    SwapDb,
    Quit,
    Reset,
    Client,
    Command,
    Config,
    Configure,
    Help,
    Info,
    Latency,
    Shutdown,
    Slowlog,
    Time,
    Wait,
    WaitAof,
    LastSave,
    Multi,
    Exec,
    Discard,
    Watch,
    Unwatch,
    Cluster,
    Readonly,
    Readwrite,
    Asking,
}

/// Questions to every slot, put by the internal command that each names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sweep {
    /// `SLOT.COUNT`, added.
    DbSize,
    /// `SLOT.SCAN`, slot after slot.
    Scan,
    /// `SLOT.KEYS`, joined.
    Keys,
    /// `SLOT.RANDOM` of a random slot that is not empty.
    RandomKey,
    /// `SLOT.CLEAR`.
    FlushDb,
    /// `SLOT.CLEARALL`.
    FlushAll,
}

/// Properties of a command, as `COMMAND INFO` names them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Flags(pub(super) u16);

impl Flags {
    /// May change keys.
    pub const WRITE: Self = Self(1);
    /// Changes no keys.
    pub const READONLY: Self = Self(1 << 1);
    /// Refused when memory is full.
    pub const DENYOOM: Self = Self(1 << 2);
    /// Not for scripts.
    pub const NOSCRIPT: Self = Self(1 << 3);
    /// Answered while data is being loaded.
    pub const LOADING: Self = Self(1 << 4);
    /// Answered by a copy that has lost touch.
    pub const STALE: Self = Self(1 << 5);
    /// Takes constant or logarithmic time.
    pub const FAST: Self = Self(1 << 6);
    /// Allowed before authentication.
    pub const NO_AUTH: Self = Self(1 << 7);
    /// For who runs the server.
    pub const ADMIN: Self = Self(1 << 8);
    /// Not in a transaction.
    pub const NO_MULTI: Self = Self(1 << 9);
    /// Not shown to who monitors a Redis.
    pub const SKIP_MONITOR: Self = Self(1 << 10);
    /// May have no keys.
    pub const NO_MANDATORY_KEYS: Self = Self(1 << 11);
    /// An argument says which others are keys.
    pub const MOVABLEKEYS: Self = Self(1 << 12);
    /// All that EVAL and its like have in common.
    pub const SCRIPT: Self = Self(
        Self::NOSCRIPT.0
            | Self::STALE.0
            | Self::SKIP_MONITOR.0
            | Self::NO_MANDATORY_KEYS.0
            | Self::MOVABLEKEYS.0,
    );
    /// Can block a server that holds much, or tells much about it. Not one of the flags, but the
    /// category `@dangerous`.
    pub const DANGEROUS: Self = Self(1 << 13);
    /// Is treated as a write, though clients are not told that it is one.
    pub const MAY_WRITE: Self = Self(1 << 14);

    /// Whether all of `flags` are among these.
    #[inline]
    pub const fn contains(self, flags: Self) -> bool {
        self.0 & flags.0 == flags.0
    }

    /// The names of these.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        const NAMES: [&str; 13] = [
            "write",
            "readonly",
            "denyoom",
            "noscript",
            "loading",
            "stale",
            "fast",
            "no_auth",
            "admin",
            "no_multi",
            "skip_monitor",
            "no_mandatory_keys",
            "movablekeys",
        ];
        NAMES.into_iter().enumerate().filter(move |(bit, _)| self.0 >> bit & 1 == 1).map(|(_, n)| n)
    }
}

/// What a command is about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Group {
    /// Keys of any type.
    Generic,
    /// Strings.
    String,
    /// The bits of strings.
    Bitmap,
    /// Hashes.
    Hash,
    /// Lists.
    List,
    /// Sets.
    Set,
    /// Sorted sets.
    SortedSet,
    /// Streams.
    Stream,
    /// The client's connection.
    Connection,
    /// The node.
    Server,
    /// MULTI and what belongs to it.
    Transactions,
    /// Scripts.
    Scripting,
    /// What only clients of Redis Cluster ask.
    Cluster,
    /// Commands between shards, which no client can send.
    Internal,
}

impl Group {
    /// As `COMMAND DOCS` names it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Generic => "generic",
            Self::String => "string",
            Self::Bitmap => "bitmap",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "sorted-set",
            Self::Stream => "stream",
            Self::Connection => "connection",
            Self::Server => "server",
            Self::Transactions => "transactions",
            Self::Scripting => "scripting",
            Self::Cluster => "cluster",
            Self::Internal => "internal",
        }
    }
}

impl Command {
    /// Whether it may be called with this many arguments, its name included.
    #[inline]
    pub fn arity_ok(&self, arguments: usize) -> bool {
        let least = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { arguments >= least } else { arguments == least }
    }

    /// The indices of the keys among arguments whose number is [right](Self::arity_ok).
    #[inline]
    pub fn keys(&self, args: &Args<'_>) -> impl Iterator<Item = usize> + use<> {
        self.keys.among(args)
    }

    /// Those that its first argument chooses from; none if it is not a container.
    pub fn subcommands(&self) -> &'static [Command] {
        match self.place {
            Place::Container(subcommands) => subcommands,
            _ => &[],
        }
    }

    /// Whether it does anything itself: of the containers, only COMMAND does.
    pub fn is_called(&self) -> bool {
        !matches!(self.place, Place::Container(_)) || self.name == "command"
    }

    /// The subcommand of this name, in capitals or not.
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static Command> {
        let behind_bar = self.name.len() + 1;
        self.subcommands()
            .iter()
            .find(|sub| sub.name.as_bytes()[behind_bar..].eq_ignore_ascii_case(name))
    }

    /// Whether it may change keys.
    #[inline]
    pub fn is_write(&self) -> bool {
        self.flags.0 & (Flags::WRITE.0 | Flags::MAY_WRITE.0) != 0
    }

    /// Whether a transaction refuses it when it is queued: it is about the connection, or about
    /// the shards of the node.
    pub fn stands_alone(&self) -> bool {
        use SessionCommand as C;
        self.flags.contains(Flags::NO_MULTI)
            || matches!(self.place, Place::Texts(TextCommand::Flush | TextCommand::Kill))
            || matches!(
                self.place,
                Place::Session(
                    C::Client | C::Cluster | C::Configure | C::Hello | C::Auth | C::Slowlog
                )
            )
    }

    /// Whether it is on the elements or the bits of a value. Old versions know none of these.
    pub fn is_on_collections(&self) -> bool {
        use Group::{Bitmap, Hash, List, Set, SortedSet, Stream};
        matches!(self.group, Bitmap | Hash | List | Set | SortedSet | Stream)
            || self.sorts()
            || self.name.starts_with("gather.")
    }

    /// Whether it is SORT or its sibling, which belong to several types.
    pub(super) fn sorts(&self) -> bool {
        matches!(self.name, "sort" | "sort_ro")
    }

    /// Whether it may need memory, and is refused when that is full.
    #[inline]
    pub fn needs_memory(&self) -> bool {
        self.flags.contains(Flags::DENYOOM)
    }
}

/// Why a command is not executed. The client is told so; its connection goes on.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refuse {
    /// No command has this name; how its arguments begin.
    #[error("ERR unknown command '{name}', with args beginning with: {arguments}")]
    Unknown {
        /// At most 128 bytes of it.
        name: String,
        /// Each in quotes and followed by a space, about 128 bytes in all.
        arguments: String,
    },
    /// Redis or Valkey has a command of this name. It begins as the error of an unknown one does.
    #[error("ERR unknown command '{name}'. {hint}")]
    Unsupported {
        /// As the client has spelled it.
        name: String,
        /// What to do instead.
        hint: &'static str,
    },
    /// The container of this name has no such subcommand; at most 128 bytes of what was asked for.
    #[error("ERR unknown subcommand '{name}'. Try {container} HELP.")]
    Subcommand {
        /// What was asked for.
        name: String,
        /// The container, in capitals.
        container: String,
    },
    /// The command of this name takes another number of arguments.
    #[error("ERR wrong number of arguments for '{0}' command")]
    Arity(&'static str),
    /// A key is longer than keys may be.
    #[error("ERR key of {bytes} bytes; at most {bytes_max} are taken")]
    Key {
        /// Bytes of the key.
        bytes: usize,
        /// Bytes of a key at most.
        bytes_max: usize,
    },
}
