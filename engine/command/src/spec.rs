//! Command metadata: flags, groups and where a command executes.

use piccolo_resp::{Args, Reply};
use piccolo_store::keyspace::Keyspace;

use super::executor::Executor;
pub use super::group::Group;
use super::key_spec::KeySpec;
use super::missing::subcommand_hint;

/// Executes a command on one slot and writes exactly one reply. If the arguments are invalid, the
/// reply is an error and nothing is changed.
pub type Handler = fn(&Args<'_>, &mut Keyspace<'_>, &mut Reply<'_>);

/// A command or subcommand of the command table.
#[derive(Clone, Copy, Debug)]
pub struct Command {
    /// In lowercase; `container|subcommand` for a subcommand.
    pub name: &'static str,
    /// Unique among all commands and subcommands. It indexes the command statistics.
    pub number: u16,
    /// The number of arguments, including the name; negative for "at least".
    pub arity: i8,
    /// The command's flags.
    pub flags: Flags,
    /// Which arguments are keys.
    pub keys: KeySpec,
    /// The group that clients see.
    pub group: Group,
    /// The version of Redis (or Valkey) that introduced the command.
    pub since: &'static str,
    /// A one-line description.
    pub summary: &'static str,
    /// What executes the command.
    pub executor: Executor,
}

/// How a client identifies a script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScriptGivenBy {
    /// By its source, as in EVAL.
    Text,
    /// By its SHA-1, as in EVALSHA.
    Name,
    /// By the name of a library's function, as in FCALL.
    Function,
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

/// How the per-slot replies of a [`Executor::Split`] command are merged.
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
    /// The subcommands of CLIENT.
    Client,
    Command,
    /// CONFIG GET.
    Config,
    /// CONFIG SET, RESETSTAT and REWRITE.
    Configure,
    /// The HELP subcommand of a container, such as CONFIG HELP.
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
    /// DBSIZE: `SLOT.COUNT`, summed.
    DbSize,
    /// `SLOT.SCAN`, slot after slot.
    Scan,
    /// `SLOT.KEYS`, concatenated.
    Keys,
    /// `SLOT.RANDOM` of a random slot that is not empty.
    RandomKey,
    /// FLUSHDB: `SLOT.CLEAR`, which empties the selected database.
    FlushDb,
    /// FLUSHALL: `SLOT.CLEARALL`.
    FlushAll,
}

bitflags::bitflags! {
    /// Properties of a command: the flags of Redis, and some of Piccolo's own.
    #[derive(Clone, Copy, PartialEq, Eq, Debug)]
    pub struct Flags: u64 {
        /// May change keys.
        const WRITE = 1;
        /// Changes no keys.
        const READONLY = 1 << 1;
        /// Refused when memory is full.
        const DENYOOM = 1 << 2;
        /// Not allowed in scripts.
        const NOSCRIPT = 1 << 3;
        /// Allowed while data is being loaded.
        const LOADING = 1 << 4;
        /// Allowed on a replica with stale data.
        const STALE = 1 << 5;
        /// Takes constant or logarithmic time.
        const FAST = 1 << 6;
        /// Allowed before authentication.
        const NO_AUTH = 1 << 7;
        /// An administrative command.
        const ADMIN = 1 << 8;
        /// Not allowed inside MULTI.
        const NO_MULTI = 1 << 9;
        /// Not shown by Redis' MONITOR.
        const SKIP_MONITOR = 1 << 10;
        /// May have no keys.
        const NO_MANDATORY_KEYS = 1 << 11;
        /// The key positions depend on the arguments.
        const MOVABLEKEYS = 1 << 12;
        /// The flags shared by EVAL and its variants.
        const SCRIPT = Self::NOSCRIPT.bits()
            | Self::STALE.bits()
            | Self::SKIP_MONITOR.bits()
            | Self::NO_MANDATORY_KEYS.bits()
            | Self::MOVABLEKEYS.bits();
        /// Can block a large server or reveal much about it. In Redis this is not a flag but the
        /// ACL category `@dangerous`.
        const DANGEROUS = 1 << 13;
        /// Treated as a write, although `COMMAND INFO` does not report it as one.
        const MAY_WRITE = 1 << 14;
        /// Has no effect but to delete keys, and so is allowed on a full disk.
        const ONLY_DELETES = 1 << 15;
        /// A script checks its time limit before the command. Implied for whole-keyspace commands,
        /// and for commands on collections and bitmaps that are not `FAST`.
        const MAY_TAKE_LONG = 1 << 16;
        /// With keys in several slots, tries one key at a time until one yields elements.
        const KEY_BY_KEY = 1 << 17;
        /// Empties a slot's part of the selected database. If that database holds the script texts,
        /// the shard also flushes its script cache.
        const CLEARS_DATABASE = 1 << 18;
        /// Left out of `docs/reference/commands.md`.
        const UNLISTED = 1 << 19;
        /// Refused inside MULTI, although Redis queues it: `COMMAND INFO` reports no `no_multi`.
        const NOQUEUE = 1 << 20;
        /// May wait for a key to get elements.
        const BLOCKING = 1 << 21;
        /// A Pub/Sub command.
        const PUBSUB = 1 << 22;
        /// Implies ASKING in Redis Cluster. It has no effect here.
        const ASKING = 1 << 23;
        /// Has no keys, and runs in the slot of the databases that it names.
        const SWAPS_DATABASES = 1 << 24;
    }
}

impl Flags {
    /// The names of the flags that are set and that `COMMAND INFO` reports.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        const NAMES: &[(Flags, &str)] = &[
            (Flags::WRITE, "write"),
            (Flags::READONLY, "readonly"),
            (Flags::DENYOOM, "denyoom"),
            (Flags::PUBSUB, "pubsub"),
            (Flags::NOSCRIPT, "noscript"),
            (Flags::BLOCKING, "blocking"),
            (Flags::LOADING, "loading"),
            (Flags::STALE, "stale"),
            (Flags::ASKING, "asking"),
            (Flags::FAST, "fast"),
            (Flags::NO_AUTH, "no_auth"),
            (Flags::ADMIN, "admin"),
            (Flags::NO_MULTI, "no_multi"),
            (Flags::SKIP_MONITOR, "skip_monitor"),
            (Flags::NO_MANDATORY_KEYS, "no_mandatory_keys"),
            (Flags::MOVABLEKEYS, "movablekeys"),
        ];
        NAMES.iter().filter(move |(flag, _)| self.contains(*flag)).map(|(_, name)| *name)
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
        match self.executor {
            Executor::Container(subcommands) => subcommands,
            _ => &[],
        }
    }

    /// Whether the command can be called without a subcommand. Among containers, only COMMAND can.
    pub fn is_callable(&self) -> bool {
        !matches!(self.executor, Executor::Container(_)) || self.arity_ok(1)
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
        self.flags.intersects(Flags::WRITE.union(Flags::MAY_WRITE))
    }

    /// Whether the command is refused inside MULTI, because it concerns the connection or the
    /// shards of the node.
    pub fn is_refused_in_multi(&self) -> bool {
        self.flags.intersects(Flags::NO_MULTI.union(Flags::NOQUEUE))
    }

    /// Whether the command's only effect is to delete keys.
    pub fn only_deletes(&self) -> bool {
        self.flags.contains(Flags::ONLY_DELETES)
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
    #[error(
        "ERR unknown subcommand '{name}'. Try {container} HELP.{}",
        subcommand_hint(container, name).map(|hint| format!(" {hint}")).unwrap_or_default()
    )]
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
