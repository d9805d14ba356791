//! The command table. Names, arities, flags and key positions are those of Redis 7, since clients
//! route by them. The rows for collections, streams and bits are `ROWS` beside their handlers.

use piccolo_resp::{Args, Reply};
use piccolo_store::keyspace::Keyspace;

use super::acl::{self, AclCommand};
use super::bad_argument::BadArgument;
use super::blocking::{self, take};
use super::call::slot;
use super::collections::{field_expiry, hashes, lists, sets, sorted_sets};
use super::combine::{self, gathering};
use super::cross_slot::{self, CrossSlotPlan};
use super::events::Event;
use super::executor::Executor::{self, Across, Container, Script, Session, Slot, Split, Sweep};
use super::function::{self, stored::compare_and_swap};
use super::options::ExpiryUnit::{Millis, Seconds, UnixMillis, UnixSeconds};
use super::order::Order;
use super::plain_read::AtFollower;
use super::pubsub::{self, MessagingCommand, directory};
use super::row::{self, Row, commands, tip};
use super::sentinel::{self, SentinelCommand};
use super::server::{self, ServerCommand};
use super::spec::Command;
use super::spec::Merge::{Ok, Sum, Values};
use super::spec::ScriptGivenBy::{Name, Text};
use super::spec::SessionCommand::{
    Asking, Auth, Discard, Echo, Exec, Hello, Info, LastSave, Multi, Ping, Quit, Readonly,
    Readwrite, Reset, Select, Shutdown, Time, Unwatch, Wait, WaitAof, Watch,
};
use super::spec::Sweep::{DbSize, FlushAll, FlushDb, Keys, RandomKey, Scan};
use super::strings::{increx, lcs, msetex};
use super::{
    bits, bloom, containers, dump, expiry, geo, help, hyperloglog, json, migrate, multi_key,
    native, object, rename, streams, strings, swap, sweep, transaction,
};

/// The rows of each data type are defined next to its handlers.
const COMMAND_TABLES: &[&[Row]] = &[
    BASIC,
    strings::metadata::ROWS,
    bits::ROWS,
    hashes::ROWS,
    field_expiry::ROWS,
    lists::ROWS,
    sets::ROWS,
    sorted_sets::ROWS,
    combine::ROWS,
    streams::ROWS,
    hyperloglog::ROWS,
    geo::ROWS,
    json::ROWS,
    json::pointer::ROWS,
    bloom::ROWS,
    dump::ROWS,
    migrate::ROWS,
    blocking::ROWS,
    pubsub::ROWS,
    function::ROWS,
    sentinel::ROWS,
    server::ROWS,
    acl::ROWS,
    INTERNAL_ROWS,
];

/// The number of client and internal commands, without subcommands.
const TOP_LEVEL_COUNT: usize = row::count_rows_and_subcommands(COMMAND_TABLES).0;
const SUBCOMMAND_COUNT: usize = row::count_rows_and_subcommands(COMMAND_TABLES).1;
pub(super) const CLIENT_COMMAND_COUNT: usize = TOP_LEVEL_COUNT - INTERNAL_ROWS.len();
pub(super) const ROW_COUNT: usize = TOP_LEVEL_COUNT + SUBCOMMAND_COUNT;

/// Every row, at the index of its command's number: client commands, internal commands, and then
/// subcommands.
pub(super) static ROWS: [Row; ROW_COUNT] = row::flatten(COMMAND_TABLES);

/// The commands that clients can call.
pub(super) static CLIENT_COMMANDS: [Command; CLIENT_COMMAND_COUNT] =
    row::numbered_commands(&ROWS, 0, &SUBCOMMANDS);
pub(super) static INTERNAL_COMMANDS: [Command; INTERNAL_ROWS.len()] =
    row::numbered_commands(&ROWS, CLIENT_COMMAND_COUNT, &[]);
static SUBCOMMANDS: [Command; SUBCOMMAND_COUNT] =
    row::numbered_commands(&ROWS, TOP_LEVEL_COUNT, &[]);

impl Command {
    /// The command's row, with the columns that `Command` has no field for.
    #[inline]
    pub(crate) fn row(&self) -> &'static Row {
        &ROWS[usize::from(self.number)]
    }

    /// The [feature bits](piccolo_schema::features) that all members need for the command.
    pub fn requires(&self) -> u64 {
        self.row().requires
    }

    /// Whether the command is refused while members lack the feature bits `lacking`.
    #[inline]
    pub fn needs_upgrade(&self, lacking: u64) -> bool {
        lacking != 0 && lacking & self.requires() != 0
    }

    /// HEXPIRE and the related commands.
    pub fn of_field_expiry() -> impl Iterator<Item = &'static Self> {
        field_expiry::ROWS.iter().filter_map(|row| crate::find(row.command.name.as_bytes()))
    }

    /// What the client's shard does for a command of Pub/Sub or client tracking, or for
    /// CLIENT UNBLOCK.
    pub fn messaging(&self) -> Option<MessagingCommand> {
        if let Executor::Messaging(which) = self.executor { Some(which) } else { None }
    }

    /// How the command runs in a transaction if its keys are in several slots. A command with a
    /// plan always runs in a transaction then.
    pub fn cross_slot(&self) -> Option<CrossSlotPlan> {
        self.row().cross_slot
    }

    /// Whether the command always runs in a transaction if its keys are in several slots.
    pub fn is_atomic_across_slots(&self) -> bool {
        self.cross_slot().is_some()
    }

    /// What the client's shard answers for ROLE or a subcommand of SENTINEL.
    pub fn sentinel(&self) -> Option<SentinelCommand> {
        if let Executor::Sentinel(which) = self.executor { Some(which) } else { None }
    }

    /// What the client's shard does for a command of [`server`].
    pub fn server(&self) -> Option<ServerCommand> {
        if let Executor::Server(which) = self.executor { Some(which) } else { None }
    }

    /// Which subcommand of ACL this is.
    pub fn acl(&self) -> Option<AclCommand> {
        if let Executor::Acl(which) = self.executor { Some(which) } else { None }
    }

    /// The flags of each of the command's key specifications; never empty.
    pub(crate) fn key_flags(&self) -> &'static [&'static str] {
        match self.row().key_flags {
            [] if self.is_write() => &["RW access update"],
            [] => &["RO access"],
            stated => stated,
        }
    }

    /// The name of the command's group, as `COMMAND DOCS` reports it.
    pub fn group_name(&self) -> &'static str {
        self.group.name()
    }

    /// The arguments that are passwords: each keyword, and how many of them follow it.
    pub fn password_arguments(&self) -> &'static [(&'static str, usize)] {
        self.row().secrets
    }

    /// The words of a call of this command, with `(redacted)` for each password, as in Redis.
    pub fn redact<'a, Words: Iterator<Item = &'a [u8]>>(
        &self,
        words: Words,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a, Words> {
        let secrets = self.password_arguments();
        words.scan(0_usize, move |hidden_count, word| {
            let shown = if *hidden_count > 0 { b"(redacted)" } else { word };
            let keyword = secrets.iter().find(|(it, _)| word.eq_ignore_ascii_case(it.as_bytes()));
            *hidden_count = hidden_count.saturating_sub(1).max(keyword.map_or(0, |it| it.1));
            Some(shown)
        })
    }

    /// The name of the whole-keyspace command that this internal command runs on one slot.
    pub fn whole_keyspace_command(&self) -> Option<&'static str> {
        Some(self.row().part_of).filter(|name| !name.is_empty())
    }

    /// The name of the native operation that this internal command implements, as metrics and the
    /// slow log show it.
    pub fn native_op(&self) -> Option<&'static str> {
        Some(self.row().native_op).filter(|name| !name.is_empty())
    }
}

/// String commands, generic key commands, and commands without keys.
const BASIC: &[Row] = commands! {
    "get" 2 [READONLY FAST] (1 1 1) String "1.0.0" Slot(strings::get),
        "Get the value of a key";
    "set" -3 [WRITE DENYOOM] (1 1 1) String "1.0.0" Slot(strings::set),
        "Set the string value of a key",
        key_flags: &["RW access update variable_flags"],
        event: Event::SetWithOptions,
        note: "With all options of Redis 8.8.",
        order: Order::SET;
    "setnx" 3 [WRITE DENYOOM FAST] (1 1 1) String "1.0.0" Slot(strings::setnx),
        "Set the value of a key, only if the key does not exist",
        key_flags: &["OW insert"], event: Event::Set, order: Order::ACQUIRE;
    "setex" 4 [WRITE DENYOOM] (1 1 1) String "2.0.0" slot!(strings::setex, Seconds, "setex"),
        "Set the value and expiration of a key",
        key_flags: &["OW update"], event: Event::Set, order: Order::SETEX;
    "psetex" 4 [WRITE DENYOOM] (1 1 1) String "2.6.0" slot!(strings::setex, Millis, "psetex"),
        "Set the value and expiration in milliseconds of a key",
        key_flags: &["OW update"], event: Event::Set, order: Order::SETEX;
    "getset" 3 [WRITE DENYOOM FAST] (1 1 1) String "1.0.0" Slot(strings::getset),
        "Set the string value of a key and return its old value",
        event: Event::Set, keymiss: true, order: Order::ACQUIRE.returning_data();
    "getdel" 2 [WRITE FAST ONLY_DELETES] (1 1 1) String "6.2.0" Slot(strings::getdel),
        "Get the value of a key and delete the key",
        key_flags: &["RW access delete"], keymiss: true, order: Order::DELETION.returning_data();
    "getex" -2 [WRITE FAST] (1 1 1) String "6.2.0" slot!(strings::getex),
        "Get the value of a key and optionally set its expiration",
        event: Event::Expiry, keymiss: true;
    "strlen" 2 [READONLY FAST] (1 1 1) String "2.2.0" slot!(strings::strlen),
        "Get the length of the value stored in a key",
        key_flags: &["RO"];
    "append" 3 [WRITE DENYOOM FAST] (1 1 1) String "2.0.0" slot!(strings::append),
        "Append a value to a key",
        key_flags: &["RW insert"], order: Order::WRITE;
    "getrange" 4 [READONLY] (1 1 1) String "2.4.0" slot!(strings::getrange),
        "Get a substring of the string stored at a key";
    "substr" 4 [READONLY] (1 1 1) String "1.0.0" slot!(strings::getrange),
        "Get a substring of the string stored at a key";
    "setrange" 4 [WRITE DENYOOM] (1 1 1) String "2.2.0" slot!(strings::setrange),
        "Overwrite part of a string at key starting at the specified offset",
        key_flags: &["RW update"], order: Order::WRITE;
    "incr" 2 [WRITE DENYOOM FAST] (1 1 1) String "1.0.0" slot!(strings::incr, 1),
        "Increment the integer value of a key by one",
        event: Event::Edit("incrby"), order: Order::WRITE;
    "decr" 2 [WRITE DENYOOM FAST] (1 1 1) String "1.0.0" slot!(strings::incr, -1),
        "Decrement the integer value of a key by one",
        event: Event::Edit("incrby"), order: Order::WRITE;
    "incrby" 3 [WRITE DENYOOM FAST] (1 1 1) String "1.0.0" slot!(strings::incrby),
        "Increment the integer value of a key by the given amount",
        order: Order::WRITE;
    "decrby" 3 [WRITE DENYOOM FAST] (1 1 1) String "1.0.0" slot!(strings::decrby),
        "Decrement the integer value of a key by the given number",
        event: Event::Edit("incrby"), order: Order::WRITE;
    "incrbyfloat" 3 [WRITE DENYOOM FAST] (1 1 1) String "2.6.0" slot!(strings::incrbyfloat),
        "Increment the float value of a key by the given amount";
    "increx" -2 [WRITE DENYOOM FAST] (1 1 1) String "8.8.0" slot!(increx::increx),
        "Increment the value of a key within bounds, and set its expiration",
        event: Event::NewKey;
    "mget" -2 [READONLY FAST] (1 -1 1) String "1.0.0" Split(multi_key::mget, Values),
        "Get the values of all the given keys";
    "mset" -3 [WRITE DENYOOM] (1 -1 2) String "1.0.1" Split(multi_key::mset, Ok),
        "Set multiple keys to multiple values",
        key_flags: &["OW update"], event: Event::Set, order: Order::WRITE;
    "msetnx" -3 [WRITE DENYOOM] (1 -1 2) String "1.0.1" Slot(multi_key::msetnx),
        "Set multiple keys to multiple values, only if none of the keys exist",
        key_flags: &["OW insert"], event: Event::Set,
        cross_slot: Some(CrossSlotPlan::SetIfNoneExist),
        order: Order::ACQUIRE;
    "msetex" -4 [WRITE DENYOOM MOVABLEKEYS] (COUNTED_PAIRS) String "8.4.0" slot!(msetex::msetex),
        "Set multiple keys with one expiration, optionally only if all or none of them exist",
        key_flags: &["OW update"], event: Event::SetMany,
        cross_slot: Some(CrossSlotPlan::SetMany),
        order: Order::ACQUIRE_IF_NX;
    "delex" -2 [WRITE FAST ONLY_DELETES] (1 1 1) String "8.4.0" slot!(strings::delex),
        "Delete a key if its value equals, or differs from, the given value",
        key_flags: &["RW delete variable_flags"],
        order: Order::DELETION;
    "digest" 2 [READONLY FAST MAY_TAKE_LONG] (1 1 1) String "8.4.0" slot!(strings::digest),
        "Get the XXH3 hash of a value, for IFDEQ and IFDNE";
    "lcs" -3 [READONLY MAY_TAKE_LONG] (1 2 1) String "7.0.0" slot!(lcs::lcs),
        "Find the longest common subsequence of two strings",
        cross_slot: Some(CrossSlotPlan::ReadCopies),
        note: "The lengths of the strings are [limited](limits.md).";
    "delifeq" 3 [WRITE FAST ONLY_DELETES] (1 1 1) String "9.0.0" slot!(strings::delifeq),
        "Delete a key if its value equals the given value",
        key_flags: &["RM delete"],
        note: "A Valkey command.",
        order: Order::DELETION;
    "del" -2 [WRITE ONLY_DELETES] (1 -1 1) Generic "1.0.0" Split(multi_key::del, Sum),
        "Delete a key",
        key_flags: &["RM delete"], order: Order::DELETION;
    "unlink" -2 [WRITE FAST ONLY_DELETES] (1 -1 1) Generic "4.0.0" Split(multi_key::del, Sum),
        "Delete a key",
        key_flags: &["RM delete"], order: Order::DELETION;
    "exists" -2 [READONLY FAST] (1 -1 1) Generic "1.0.0" Split(multi_key::exists, Sum),
        "Determine if a key exists",
        key_flags: &["RO"];
    "touch" -2 [READONLY FAST] (1 -1 1) Generic "3.2.1" Split(multi_key::touch, Sum),
        "Count the keys that exist and mark them as used",
        key_flags: &["RO"],
        at_follower: AtFollower::Never;
    "expire" -3 [WRITE FAST] (1 1 1) Generic "1.0.0" slot!(expiry::expire, Seconds, "expire"),
        "Set a key's time to live in seconds",
        key_flags: &["RW update"], event: Event::Expiry, order: Order::EXPIRE;
    "pexpire" -3 [WRITE FAST] (1 1 1) Generic "2.6.0" slot!(expiry::expire, Millis, "pexpire"),
        "Set a key's time to live in milliseconds",
        key_flags: &["RW update"], event: Event::Expiry, order: Order::EXPIRE;
    "expireat" -3 [WRITE FAST] (1 1 1) Generic "1.2.0"
        slot!(expiry::expire, UnixSeconds, "expireat"),
        "Set the expiration for a key as a UNIX timestamp",
        key_flags: &["RW update"], event: Event::Expiry, order: Order::EXPIRE;
    "pexpireat" -3 [WRITE FAST] (1 1 1) Generic "2.6.0"
        slot!(expiry::expire, UnixMillis, "pexpireat"),
        "Set the expiration for a key as a UNIX timestamp specified in milliseconds",
        key_flags: &["RW update"], event: Event::Expiry, order: Order::EXPIRE;
    "ttl" 2 [READONLY FAST] (1 1 1) Generic "1.0.0" slot!(expiry::ttl, Seconds),
        "Get the time to live for a key in seconds",
        tips: &[tip::NONDETERMINISTIC];
    "pttl" 2 [READONLY FAST] (1 1 1) Generic "2.6.0" slot!(expiry::ttl, Millis),
        "Get the time to live for a key in milliseconds",
        tips: &[tip::NONDETERMINISTIC];
    "expiretime" 2 [READONLY FAST] (1 1 1) Generic "7.0.0" slot!(expiry::ttl, UnixSeconds),
        "Get the expiration Unix timestamp for a key";
    "pexpiretime" 2 [READONLY FAST] (1 1 1) Generic "7.0.0" slot!(expiry::ttl, UnixMillis),
        "Get the expiration Unix timestamp for a key in milliseconds";
    "persist" 2 [WRITE FAST] (1 1 1) Generic "2.2.0" Slot(expiry::persist),
        "Remove the expiration from a key",
        key_flags: &["RW update"], event: Event::Expiry, order: Order::WRITE;
    "rename" 3 [WRITE MAY_TAKE_LONG] (1 2 1) Generic "1.0.0" Slot(rename::rename),
        "Rename a key",
        key_flags: &["RW access delete", "OW update"], event: Event::Rename,
        cross_slot: Some(CrossSlotPlan::Rename { replaces: true }),
        order: Order::REMOVAL;
    "renamenx" 3 [WRITE FAST] (1 2 1) Generic "1.0.0" Slot(rename::renamenx),
        "Rename a key, only if the new key does not exist",
        key_flags: &["RW access delete", "OW insert"], event: Event::Rename,
        cross_slot: Some(CrossSlotPlan::Rename { replaces: false }),
        order: Order::BARRIER;
    "copy" -3 [WRITE DENYOOM MAY_TAKE_LONG] (1 2 1) Generic "6.2.0" Across(rename::copy),
        "Copy a key",
        key_flags: &["RO access", "OW update"],
        event: Event::ByHandler,
        note: "`DB` works only among databases 0 to 15.",
        cross_slot: Some(CrossSlotPlan::Copy);
    "move" 3 [WRITE FAST] (1 1 1) Generic "1.0.0" Across(rename::move_key),
        "Move a key to another database",
        event: Event::ByHandler,
        note: "Only among databases 0 to 15.",
        order: Order::REMOVAL;
    "object" -2 [] (0 0 0) Generic "2.2.3" Container(&[]),
        "A container for object introspection commands",
        subcommands: containers::OBJECT, help: help::OBJECT;
    "wait" 3 [] (0 0 0) Generic "3.0.0" Session(Wait),
        "Wait for the synchronous replication of all writes of the connection",
        tips: &[tip::ALL_SHARDS, tip::AGG_MIN], categories: "@connection @slow @blocking",
        note: "Returns immediately: 1 with three replicas, because a majority has every \
            acknowledged write.";
    "waitaof" 4 [] (0 0 0) Generic "7.2.0" Session(WaitAof),
        "Wait for all writes of the connection to be on disk",
        tips: &[tip::ALL_SHARDS, tip::AGG_MIN], categories: "@connection @slow @blocking",
        note: "Returns immediately. Without `--sync always`, counts above 0 are refused.";
    "type" 2 [READONLY FAST] (1 1 1) Generic "1.0.0" Slot(object::kind),
        "Determine the type stored at key",
        key_flags: &["RO"];
    "dbsize" 1 [READONLY FAST] (0 0 0) Server "1.0.0" Sweep(DbSize),
        "Return the number of keys",
        tips: &[tip::ALL_SHARDS, tip::AGG_SUM], categories: "@keyspace @read @fast",
        note: "Counts the whole cluster.";
    "scan" -2 [READONLY] (0 0 0) Generic "2.8.0" Sweep(Scan),
        "Incrementally iterate the keys space",
        tips: &[tip::NONDETERMINISTIC, tip::SPECIAL_REQUEST, tip::SPECIAL_RESPONSE],
        note: "A page holds at most about 256 KiB of keys, regardless of `COUNT`.";
    "keys" 2 [READONLY DANGEROUS] (0 0 0) Generic "1.0.0" Sweep(Keys),
        "Find all keys matching the given pattern",
        tips: &[tip::ALL_SHARDS, tip::UNORDERED],
        note: "Returns one reply of any length: use `SCAN` for many keys.";
    "randomkey" 1 [READONLY] (0 0 0) Generic "1.0.0" Sweep(RandomKey),
        "Return a random key from the keyspace",
        tips: &[tip::ALL_SHARDS, tip::SPECIAL_RESPONSE, tip::NONDETERMINISTIC];
    "flushall" -1 [WRITE DANGEROUS ONLY_DELETES] (0 0 0) Server "1.0.0" Sweep(FlushAll),
        "Remove all keys of all databases",
        tips: &[tip::ALL_SHARDS, tip::ALL_SUCCEEDED],
        categories: "@keyspace @write @slow @dangerous",
        note: "Flushes the whole cluster. `ASYNC` and `SYNC` behave the same.";
    "flushdb" -1 [WRITE DANGEROUS ONLY_DELETES] (0 0 0) Server "1.0.0" Sweep(FlushDb),
        "Remove all keys of the selected database",
        tips: &[tip::ALL_SHARDS, tip::ALL_SUCCEEDED],
        categories: "@keyspace @write @slow @dangerous",
        note: "Flushes the whole cluster. `ASYNC` and `SYNC` behave the same.";
    "swapdb" 3 [WRITE FAST DANGEROUS MAY_TAKE_LONG SWAPS_DATABASES] (0 0 0) Server "4.0.0"
        Across(swap::swapdb),
        "Swap the keys of two databases",
        event: Event::ByHandler,
        order: Order::BARRIER,
        note: "Only for [databases that share a slot](../applications/databases.md#swapdb).",
        categories: "@keyspace @write @fast @dangerous";
    "eval" -3 [SCRIPT MAY_WRITE] (0 0 0) Scripting "2.6.0" Script(Text),
        "Run a Lua script",
        note: "See [scripts](../applications/scripts.md).";
    "eval_ro" -3 [SCRIPT READONLY] (0 0 0) Scripting "7.0.0" Script(Text),
        "Run a read-only Lua script";
    "evalsha" -3 [SCRIPT MAY_WRITE] (0 0 0) Scripting "2.6.0" Script(Name),
        "Run a Lua script by its SHA-1";
    "evalsha_ro" -3 [SCRIPT READONLY] (0 0 0) Scripting "7.0.0" Script(Name),
        "Run a read-only Lua script by its SHA-1";
    "script" -2 [] (0 0 0) Scripting "2.6.0" Container(&[]),
        "A container for commands about Lua scripts",
        subcommands: containers::SCRIPT, help: help::SCRIPT;
    "ping" -1 [FAST] (0 0 0) Connection "1.0.0" Session(Ping),
        "Ping the server",
        tips: &[tip::ALL_SHARDS, tip::ALL_SUCCEEDED],
        note: "`-LOADING` until the node has joined a cluster.";
    "echo" 2 [LOADING STALE FAST] (0 0 0) Connection "1.0.0" Session(Echo),
        "Echo the given string";
    "hello" -1 [NOSCRIPT LOADING STALE FAST NO_AUTH NOQUEUE] (0 0 0) Connection "6.0.0"
        Session(Hello),
        "Choose the version of the protocol, authenticate and name the connection",
        allows_busy: true,
        secrets: &[("auth", 2)],
        note: "Versions 2 and 3; `AUTH` and `SETNAME`. `CLUSTERID` adds the cluster's id and name.";
    "auth" -2 [NOSCRIPT LOADING STALE FAST NO_AUTH NOQUEUE] (0 0 0) Connection "1.0.0"
        Session(Auth),
        "Authenticate to the server",
        allows_busy: true,
        secrets: &[("auth", usize::MAX)];
    "select" 2 [LOADING STALE FAST] (0 0 0) Connection "1.0.0" Session(Select),
        "Change the selected database for the current connection",
        allows_busy: true,
        note: "0 to 31, or 0 to 15 on the cluster port: see \
            [databases](../applications/databases.md).";
    "quit" -1 [NOSCRIPT LOADING STALE FAST NO_AUTH] (0 0 0) Connection "1.0.0" Session(Quit),
        "Close the connection",
        allows_busy: true;
    "reset" 1 [NOSCRIPT LOADING STALE FAST NO_AUTH] (0 0 0) Connection "6.2.0" Session(Reset),
        "Reset the connection",
        allows_busy: true;
    "client" -2 [] (0 0 0) Connection "2.4.0" Container(&[]),
        "A container for client connection commands",
        subcommands: containers::CLIENT, help: help::CLIENT;
    "command" -1 [LOADING STALE] (0 0 0) Server "2.8.13" Container(&[]),
        "Get array of command details",
        subcommands: containers::COMMAND, help: help::COMMAND, tips: &[tip::UNORDERED],
        categories: "@connection @slow";
    "config" -2 [] (0 0 0) Server "2.0.0" Container(&[]),
        "A container for server configuration commands",
        subcommands: containers::CONFIG, help: help::CONFIG;
    "latency" -2 [] (0 0 0) Server "2.8.13" Container(&[]),
        "A container for latency diagnostics commands",
        subcommands: containers::LATENCY, help: help::LATENCY;
    "memory" -2 [] (0 0 0) Server "4.0.0" Container(&[]),
        "A container for memory diagnostics commands",
        subcommands: containers::MEMORY, help: help::MEMORY;
    "slowlog" -2 [] (0 0 0) Server "2.2.12" Container(&[]),
        "A container for slow log commands",
        subcommands: containers::SLOWLOG, help: help::SLOWLOG;
    "shutdown" -1 [ADMIN NOSCRIPT LOADING STALE NO_MULTI] (0 0 0) Server "1.0.0" Session(Shutdown),
        "Transfer leadership of this node's slots, and stop the node",
        allows_busy: true,
        note: "The same as SIGTERM: other nodes lead this node's slots until it restarts. `ABORT` \
            is refused, as is `SAVE` on a node that keeps no keys on disk. `NOW` and `FAILOVER` \
            change nothing. `SAFE` \
            [checks the cluster](../operations/operating.md#before-you-stop-a-node), unless \
            `FORCE` is given.";
    "info" -1 [LOADING STALE DANGEROUS] (0 0 0) Server "1.0.0" Session(Info),
        "Get information and statistics about the server",
        tips: &[tip::NONDETERMINISTIC, tip::ALL_SHARDS, tip::SPECIAL_RESPONSE],
        note: "Describes this node, but `keyspace` counts the same keys as `DBSIZE`. Commands are \
            not timed individually, so their `usec` is 0. An error inside the reply to `EXEC` is \
            not counted, and one for a malformed command counts under no command. `loading` is 1 \
            until the node has joined a cluster. Omits the fields for forks, files, replicas and \
            lazy freeing.";
    "lastsave" 1 [LOADING STALE FAST DANGEROUS] (0 0 0) Server "1.0.0" Session(LastSave),
        "Return the Unix time up to which all writes are durable",
        tips: &[tip::NONDETERMINISTIC], categories: "@fast @admin @dangerous";
    "time" 1 [LOADING STALE FAST] (0 0 0) Server "2.6.0" Session(Time),
        "Return the current server time",
        tips: &[tip::NONDETERMINISTIC],
        note: "Cluster time. A connection never gets the same microsecond twice.";
    "multi" 1 [NOSCRIPT LOADING STALE FAST] (0 0 0) Transactions "1.2.0" Session(Multi),
        "Mark the start of a transaction block",
        allows_busy: true;
    "exec" 1 [NOSCRIPT LOADING STALE] (0 0 0) Transactions "1.2.0" Session(Exec),
        "Execute all commands issued after MULTI",
        note: "Atomic. See [transactions](../applications/transactions.md).";
    "discard" 1 [NOSCRIPT LOADING STALE FAST] (0 0 0) Transactions "2.0.0" Session(Discard),
        "Discard all commands issued after MULTI",
        allows_busy: true;
    "watch" -2 [NOSCRIPT LOADING STALE FAST] (1 -1 1) Transactions "2.2.0" Session(Watch),
        "Watch the given keys to determine execution of the MULTI/EXEC block",
        allows_busy: true,
        key_flags: &["RO"],
        note: "For an absent key or a stream, `EXEC` may also abort after a failover, \
            or after [very many other watched keys](limits.md).";
    "unwatch" 1 [NOSCRIPT LOADING STALE FAST] (0 0 0) Transactions "2.2.0" Session(Unwatch),
        "Forget about all watched keys",
        allows_busy: true;
    "cluster" -2 [] (0 0 0) Cluster "3.0.0" Container(&[]),
        "A container for cluster commands, on the cluster port",
        subcommands: containers::CLUSTER, help: help::CLUSTER;
    "readonly" 1 [LOADING STALE FAST] (0 0 0) Cluster "3.0.0" Session(Readonly),
        "Accepted and ignored: followers serve reads only with local-reads",
        categories: "@connection @fast";
    "readwrite" 1 [LOADING STALE FAST] (0 0 0) Cluster "3.0.0" Session(Readwrite),
        "Accepted and ignored, like READONLY",
        categories: "@connection @fast";
    "asking" 1 [FAST] (0 0 0) Cluster "3.0.0" Session(Asking),
        "Accepted and ignored: no node sends ASK redirects",
        categories: "@connection @fast";
};

/// Stands for the handler of a command that the shard runs itself: it has the waiters and locks.
fn needs_shard(_: &Args<'_>, _: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    BadArgument::Malformed.write(reply);
}

/// The internal commands, which only shards send to each other.
const INTERNAL_ROWS: &[Row] = commands! {
    "expect" 3 [READONLY FAST] (1 1 1) Internal "0.1.0" Slot(transaction::expect),
        "Whether a watched key is unmodified",
        keymiss: false;
    "version" 2 [READONLY FAST] (1 1 1) Internal "0.1.0" Slot(transaction::version),
        "Watch a key, and return the token for its state",
        keymiss: false;
    "slot.count" 1 [READONLY FAST] (0 0 0) Internal "0.1.0" Slot(sweep::count),
        "The number of keys of a slot",
        part_of: "dbsize";
    "slot.scan" -3 [READONLY] (0 0 0) Internal "0.1.0" Slot(sweep::scan),
        "A page of a slot's keys, and the hash to resume from",
        part_of: "scan";
    "slot.keys" 2 [READONLY] (0 0 0) Internal "0.1.0" Slot(sweep::keys),
        "The keys of a slot that match a pattern",
        part_of: "keys";
    "slot.random" 2 [READONLY] (0 0 0) Internal "0.1.0" Slot(sweep::random),
        "A random key of a slot",
        part_of: "randomkey";
    "slot.clear" 1 [WRITE ONLY_DELETES CLEARS_DATABASE] (0 0 0) Internal "0.1.0" Slot(sweep::clear),
        "Remove the keys of a slot in one database",
        part_of: "flushdb";
    "slot.clearall" 1 [WRITE ONLY_DELETES] (0 0 0) Internal "0.2.0" Slot(sweep::clear_all),
        "Remove the keys of a slot in all databases",
        part_of: "flushall";
    "in" 2 [READONLY FAST] (0 0 0) Internal "0.2.0" Slot(transaction::select),
        "Select the database for the following commands of a transaction";
    "gather.get" -4 [READONLY MAY_TAKE_LONG] (3 -1 1) Internal "0.2.0" slot!(gathering::get),
        "Sets and sorted sets, packed for another slot",
        at_follower: AtFollower::Keys;
    "gather.read" -4 [READONLY MAY_TAKE_LONG] (0 0 0) Internal "0.2.0"
        slot!(gathering::run_with_gathered_sources, false),
        "Combine operands from other slots with local keys, and return the result",
        at_follower: AtFollower::AnyArgument;
    "gather.store" -4 [WRITE DENYOOM MAY_TAKE_LONG] (0 0 0) Internal "0.2.0"
        slot!(gathering::run_with_gathered_sources, true),
        "Combine operands from other slots with local keys, and store the result";
    "gather.put" 3 [WRITE DENYOOM MAY_TAKE_LONG] (1 1 1) Internal "0.2.0" slot!(gathering::put),
        "Store a result computed in another slot",
        event: Event::ByHandler;
    "blocked.take" -7 [WRITE] (0 0 0) Internal "0.3.0" Slot(needs_shard),
        "One attempt of a blocking command that changes keys";
    "blocked.read" -7 [READONLY] (0 0 0) Internal "0.3.0" Slot(needs_shard),
        "One attempt of XREAD";
    "blocked.return" 5 [WRITE] (0 0 0) Internal "0.3.0" slot!(take::return_elements),
        "Put back the elements that were popped for a client that has gone";
    "blocked.forget" 3 [WRITE] (0 0 0) Internal "0.3.0" Slot(take::forget_answer),
        "Free the answer in a receipt";
    "value.get" -2 [READONLY MAY_TAKE_LONG] (1 -1 1) Internal "0.3.0" Slot(cross_slot::get_values),
        "Whole values, for another slot",
        keymiss: false;
    "value.put" 4 [WRITE DENYOOM] (1 1 1) Internal "0.3.0" Slot(cross_slot::put_value),
        "Store a value that was copied or computed",
        event: Event::ByHandler;
    "value.move" 4 [WRITE] (1 1 1) Internal "0.3.0" Slot(cross_slot::put_value),
        "Store or delete a value that is renamed",
        event: Event::ByHandler;
    "value.notify" -3 [READONLY] (1 -1 2) Internal "0.3.0" Slot(cross_slot::report_events),
        "Report the events of commands that ran on copies",
        keymiss: false;
    "txn.step" -3 [READONLY] (0 0 0) Internal "0.3.0" Slot(needs_shard),
        "A step of a transaction that is never refused for a disk fault";
    "txn.write" -3 [WRITE] (0 0 0) Internal "0.3.0" Slot(needs_shard),
        "A step of a transaction that adds data";
    "directory.add" -5 [WRITE] (0 0 0) Internal "0.3.0" slot!(directory::add),
        "Register a shard's subscriptions";
    "directory.remove" -5 [WRITE] (0 0 0) Internal "0.3.0" slot!(directory::remove),
        "Remove a shard's subscriptions";
    "directory.find" -3 [READONLY] (0 0 0) Internal "0.3.0" slot!(directory::find),
        "The shards that have subscribers for channels";
    "library.store" -4 [WRITE DENYOOM] (0 0 0) Internal "0.3.0" Slot(compare_and_swap),
        "Change the function libraries, if they have a certain version";
    "library.delete" -4 [WRITE ONLY_DELETES] (0 0 0) Internal "0.3.0" Slot(compare_and_swap),
        "Delete function libraries, if they have a certain version";
    "migrate.read" -3 [READONLY MAY_TAKE_LONG] (1 1 1) Internal "0.3.0" slot!(migrate::read),
        "Serialize a key, with its version and expiry";
    "migrate.delete" 3 [WRITE ONLY_DELETES] (1 1 1) Internal "0.3.0" slot!(migrate::delete),
        "Delete a key if it has this version",
        event: Event::ByHandler;
    "n.get" 3 [READONLY FAST] (1 1 1) Internal "0.1.0" Slot(native::get),
        "An entry, with or without its value",
        native_op: "get",
        at_follower: AtFollower::Keys;
    "n.set" 6 [WRITE DENYOOM FAST] (1 1 1) Internal "0.1.0" Slot(native::set),
        "Write an entry under a condition",
        native_op: "set", event: Event::NativeSet;
    "n.delete" 3 [WRITE FAST ONLY_DELETES] (1 1 1) Internal "0.1.0" slot!(native::delete),
        "Delete an entry under a condition",
        native_op: "delete";
    "n.incr" 3 [WRITE DENYOOM FAST] (1 1 1) Internal "0.1.0" slot!(native::incr),
        "Add to an integer",
        native_op: "increment", event: Event::Edit("incrby");
    "n.append" 3 [WRITE DENYOOM FAST] (1 1 1) Internal "0.1.0" slot!(native::append),
        "Add bytes at the end of a value",
        native_op: "append", event: Event::Edit("append");
    "n.expire" 4 [WRITE FAST] (1 1 1) Internal "0.1.0" slot!(native::expire),
        "Set an entry's expiry under a condition",
        native_op: "expire", event: Event::Expiry;
};

#[cfg(test)]
mod tests {
    use piccolo_schema::features::SUPPORTED;

    use super::*;
    use crate::spec::Flags;

    fn every_command() -> impl Iterator<Item = &'static Command> {
        CLIENT_COMMANDS
            .iter()
            .chain(&INTERNAL_COMMANDS)
            .chain(CLIENT_COMMANDS.iter().flat_map(Command::subcommands))
    }

    #[test]
    fn each_number_leads_to_the_row_of_its_command() {
        assert!(every_command().map(|command| usize::from(command.number)).eq(0..ROW_COUNT));
        for command in every_command() {
            assert_eq!(command.row().command.name, command.name);
            let prefix = format!("{}|", command.name);
            assert!(command.subcommands().iter().all(|sub| sub.name.starts_with(&prefix)));
        }
    }

    #[test]
    fn each_command_that_only_deletes_is_a_write() {
        for command in every_command().filter(|command| command.only_deletes()) {
            assert!(command.flags.contains(Flags::WRITE), "{}", command.name);
        }
    }

    #[test]
    fn this_build_advertises_every_feature_that_a_command_requires() {
        for command in every_command() {
            assert_eq!(command.requires() & !SUPPORTED, 0, "{}", command.name);
        }
    }
}
