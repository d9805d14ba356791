//! Command metadata: the row type of the command table, with flags, groups and where a command
//! executes.

use piccolo_resp::{Args, Reply};
use piccolo_store::keyspace::Keyspace;

use super::key_spec::KeySpec;

/// Executes a command on one slot and writes exactly one reply. If the arguments are invalid, the
/// reply is an error and nothing is changed.
pub type Handler = fn(&Args<'_>, &mut Keyspace<'_>, &mut Reply<'_>);

/// A row of the command table.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// In lowercase; `container|subcommand` for a subcommand.
    pub name: &'static str,
    /// Unique among all commands and subcommands. It indexes the command statistics.
    pub number: u16,
    /// The number of arguments, including the name; negative for "at least".
    pub arity: i8,
    /// Redis' command flags.
    pub flags: Flags,
    /// Which arguments are keys.
    pub keys: KeySpec,
    /// Redis' command group.
    pub group: Group,
    /// The version of Redis (or Valkey) that introduced the command.
    pub since: &'static str,
    /// A one-line description.
    pub summary: &'static str,
    /// Where the command is executed, and by which handler.
    pub place: Place,
}

/// Where a command is executed.
#[derive(Clone, Copy, Debug)]
pub enum Place {
    /// At the leader of its keys' slot. Keys in several slots get CROSSSLOT, unless
    /// `combine::gathering` supports the command.
    Slot(Handler),
    /// The keys may be in several slots: the command is split into one command per slot, and the
    /// replies are merged.
    Split(Handler, Merge),
    /// Like [`Self::Slot`], but the command may also access another database in that slot.
    Across(Handler),
    /// A script: in the slot of its declared keys, or else of the first key that it uses.
    Script(ScriptGivenBy),
    /// A subcommand of SCRIPT, which manages the script cache or kills scripts.
    Texts(ScriptCommand),
    /// By the shard that holds the connection.
    Session(SessionCommand),
    /// A whole-keyspace command: sent to every slot.
    Sweep(Sweep),
    /// A container: its first argument names one of these subcommands. Only COMMAND can be called
    /// without a subcommand.
    Container(&'static [Command]),
}

/// How a client identifies a script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScriptGivenBy {
    /// By its source, as in EVAL.
    Text,
    /// By its SHA-1, as in EVALSHA.
    Name,
}

/// The subcommands of SCRIPT.
#[expect(missing_docs, reason = "each is the subcommand of the same name")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScriptCommand {
    Load,
    Exists,
    Flush,
    Kill,
}

/// How the per-slot replies of a [`Place::Split`] command are merged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Merge {
    /// Integers are added.
    Sum,
    /// `OK` if all replies are `OK`.
    Ok,
    /// Arrays of one value per key: the values are put in the order of the original keys.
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

/// The whole-keyspace commands. Each is sent to every slot as the internal command named here.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sweep {
    /// `SLOT.COUNT`, summed.
    DbSize,
    /// `SLOT.SCAN`, slot after slot.
    Scan,
    /// `SLOT.KEYS`, concatenated.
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
    /// Not allowed in scripts.
    pub const NOSCRIPT: Self = Self(1 << 3);
    /// Allowed while data is being loaded.
    pub const LOADING: Self = Self(1 << 4);
    /// Allowed on a replica with stale data.
    pub const STALE: Self = Self(1 << 5);
    /// Takes constant or logarithmic time.
    pub const FAST: Self = Self(1 << 6);
    /// Allowed before authentication.
    pub const NO_AUTH: Self = Self(1 << 7);
    /// An administrative command.
    pub const ADMIN: Self = Self(1 << 8);
    /// Not allowed inside MULTI.
    pub const NO_MULTI: Self = Self(1 << 9);
    /// Not shown by Redis' MONITOR.
    pub const SKIP_MONITOR: Self = Self(1 << 10);
    /// May have no keys.
    pub const NO_MANDATORY_KEYS: Self = Self(1 << 11);
    /// The key positions depend on the arguments.
    pub const MOVABLEKEYS: Self = Self(1 << 12);
    /// The flags shared by EVAL and its variants.
    pub const SCRIPT: Self = Self(
        Self::NOSCRIPT.0
            | Self::STALE.0
            | Self::SKIP_MONITOR.0
            | Self::NO_MANDATORY_KEYS.0
            | Self::MOVABLEKEYS.0,
    );
    /// Can block a large server or reveal much about it. In Redis this is not a flag but the ACL
    /// category `@dangerous`.
    pub const DANGEROUS: Self = Self(1 << 13);
    /// Treated as a write, although `COMMAND INFO` does not report it as one.
    pub const MAY_WRITE: Self = Self(1 << 14);

    /// Whether all of `flags` are set.
    #[inline]
    pub const fn contains(self, flags: Self) -> bool {
        self.0 & flags.0 == flags.0
    }

    /// The names of the flags that are set.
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

/// Redis' command group.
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
    /// Commands that only Redis Cluster clients use.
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
    /// Whether the command accepts this many arguments, including its name.
    #[inline]
    pub fn arity_ok(&self, arguments: usize) -> bool {
        let count = usize::from(self.arity.unsigned_abs());
        if self.arity < 0 { arguments >= count } else { arguments == count }
    }

    /// The argument indices of the keys. `args` must have a [valid arity](Self::arity_ok).
    #[inline]
    pub fn keys(&self, args: &Args<'_>) -> impl Iterator<Item = usize> + use<> {
        self.keys.key_indices(args)
    }

    /// The subcommands; empty unless the command is a container.
    pub fn subcommands(&self) -> &'static [Command] {
        match self.place {
            Place::Container(subcommands) => subcommands,
            _ => &[],
        }
    }

    /// Whether the command can be called without a subcommand. Among containers, only COMMAND can.
    pub fn is_callable(&self) -> bool {
        !matches!(self.place, Place::Container(_)) || self.name == "command"
    }

    /// Looks up a subcommand by `name`, ignoring case.
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static Command> {
        let prefix_len = self.name.len() + 1;
        self.subcommands()
            .iter()
            .find(|sub| sub.name.as_bytes()[prefix_len..].eq_ignore_ascii_case(name))
    }

    /// Whether the command may change keys.
    #[inline]
    pub fn is_write(&self) -> bool {
        self.flags.0 & (Flags::WRITE.0 | Flags::MAY_WRITE.0) != 0
    }

    /// Whether the command is refused inside MULTI, because it concerns the connection or the
    /// shards of the node.
    pub fn is_refused_in_multi(&self) -> bool {
        use SessionCommand as C;
        self.flags.contains(Flags::NO_MULTI)
            || matches!(self.place, Place::Texts(ScriptCommand::Flush | ScriptCommand::Kill))
            || matches!(
                self.place,
                Place::Session(
                    C::Client | C::Cluster | C::Configure | C::Hello | C::Auth | C::Slowlog
                )
            )
    }

    /// Whether the command works on a collection, a stream or a bitmap. Old versions support none
    /// of these commands.
    pub fn is_on_collections(&self) -> bool {
        use Group::{Bitmap, Hash, List, Set, SortedSet, Stream};
        matches!(self.group, Bitmap | Hash | List | Set | SortedSet | Stream)
            || self.is_sort()
            || self.name.starts_with("gather.")
    }

    /// Whether the command is SORT or `SORT_RO`, which belong to several data types.
    pub(super) fn is_sort(&self) -> bool {
        matches!(self.name, "sort" | "sort_ro")
    }

    /// Whether the command may need memory, and so is refused when memory is full.
    #[inline]
    pub fn needs_memory(&self) -> bool {
        self.flags.contains(Flags::DENYOOM)
    }
}

/// Why a command could not be resolved. The client gets this error, and its connection stays open.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ResolveError {
    /// No command has this name.
    #[error("ERR unknown command '{name}', with args beginning with: {arguments}")]
    Unknown {
        /// The first 128 bytes of the name.
        name: String,
        /// The first arguments, each quoted and followed by a space, about 128 bytes in total.
        arguments: String,
    },
    /// A Redis or Valkey command that Piccolo lacks. The text starts like that of `Unknown`.
    #[error("ERR unknown command '{name}'. {hint}")]
    Unsupported {
        /// The name as the client sent it.
        name: String,
        /// What to do instead.
        hint: &'static str,
    },
    /// The container has no such subcommand.
    #[error("ERR unknown subcommand '{name}'. Try {container} HELP.")]
    Subcommand {
        /// The first 128 bytes of the subcommand's name.
        name: String,
        /// The container's name, in uppercase.
        container: String,
    },
    /// The named command got the wrong number of arguments.
    #[error("ERR wrong number of arguments for '{0}' command")]
    Arity(&'static str),
    /// A key is too long.
    #[error("ERR key of {bytes} bytes exceeds the limit of {bytes_max}")]
    Key {
        /// The key's length in bytes.
        bytes: usize,
        /// The maximum key length in bytes.
        bytes_max: usize,
    },
}
