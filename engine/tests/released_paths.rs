//! Names every public item of this crate in release 0.2.0. Most have moved to other crates, and
//! resolve through the globs of `src/deprecated.rs`, where a missing item is no error.
#![expect(deprecated, unused_imports, reason = "the test is that the paths resolve")]

const _: () = {
    use piccolo_engine::admin::{
        Access, AdminHandle, AdminRequest, Door, Limits, Metrics, Requests, Status, Token, View,
        start, start_with,
    };
};
const _: () = {
    use piccolo_engine::admin::health::{ClusterReply, MovesReply};
};
const _: () = {
    use piccolo_engine::admin::metrics::Metrics;
};
const _: () = {
    use piccolo_engine::admin::recovery::RecoveryReply;
};
const _: () = {
    use piccolo_engine::admin::reply::{
        Reply, json, last_words, method_not_allowed, problem, text,
    };
};
const _: () = {
    use piccolo_engine::admin::requests::{AdminRequest, REQUESTS_MAX, Requests};
};
const _: () = {
    use piccolo_engine::admin::routes::{BODY_BYTES_MAX, LocateReply, RingReply, answer};
};
const _: () = {
    use piccolo_engine::admin::status::{
        DiskState, DiskStatus, Founding, MemberState, MemberStatus, MovesHealth, NodeHealth,
        NodeLoad, RangeStatus, ReactorCounts, ShardStatus, SlotRangeStatus, Status, WholeDatabase,
    };
};
const _: () = {
    use piccolo_engine::admin::verdict::{Finding, Grade, Verdict};
};
const _: () = {
    use piccolo_engine::allocator::{Allocator, age_spares, give_back, is_sparse};
};
const _: () = {
    use piccolo_engine::cli::{AskFlags, Cli, CliError, Command, Output, help_of};
};
const _: () = {
    use piccolo_engine::cli::backup::{BackupFlags, run};
};
const _: () = {
    use piccolo_engine::cli::dev::{Cluster, DevFlags};
};
const _: () = {
    use piccolo_engine::cli::error::CliError;
};
const _: () = {
    use piccolo_engine::cli::http::{
        HttpResponse, PATIENCE, delete, exchange, get, percent_encoded, post,
    };
};
const _: () = {
    use piccolo_engine::cli::import::{ImportError, ImportFlags, run};
};
const _: () = {
    use piccolo_engine::cli::leave::{LeaveFlags, run};
};
const _: () = {
    use piccolo_engine::cli::locate::{LocateFlags, run};
};
const _: () = {
    use piccolo_engine::cli::members::run;
};
const _: () = {
    use piccolo_engine::cli::moves::{MovesChange, MovesFlags, run};
};
const _: () = {
    use piccolo_engine::cli::nodes::Nodes;
};
const _: () = {
    use piccolo_engine::cli::recover::{RecoverFlags, run};
};
const _: () = {
    use piccolo_engine::cli::remove::{RemoveFlags, run};
};
const _: () = {
    use piccolo_engine::cli::ring::{Picture, letter, run};
};
const _: () = {
    use piccolo_engine::cli::status::{StatusFlags, run};
};
const _: () = {
    use piccolo_engine::cli::terminal::{is_capable, is_coloured};
};
const _: () = {
    use piccolo_engine::cli::top::{TopFlags, run};
};
const _: () = {
    use piccolo_engine::command::{
        Command, Given, Handler, Merge, Place, Refuse, SessionCommand, Sweep, TextCommand, all,
        find, find_full, find_internal, is_told_by_name, missing, resolve, with_key,
    };
};
const _: () = {
    use piccolo_engine::command::docs::command;
};
const _: () = {
    use piccolo_engine::command::glob::matches;
};
const _: () = {
    use piccolo_engine::command::help::write;
};
const _: () = {
    use piccolo_engine::command::key_spec::{KeySpec, Movable};
};
const _: () = {
    use piccolo_engine::command::native::{NAMES, write_command};
};
const _: () = {
    use piccolo_engine::command::page::page;
};
const _: () = {
    use piccolo_engine::command::registry::{
        all, find, find_full, find_internal, is_told_by_name, resolve, with_key,
    };
};
const _: () = {
    use piccolo_engine::command::spec::{
        Command, Flags, Given, Group, Handler, Merge, Place, Refuse, SessionCommand, Sweep,
        TextCommand,
    };
};
const _: () = {
    use piccolo_engine::config::{
        Address, Config, ConfigError, Host, Pin, ServeFlags, Settings, Start, StartFlags,
    };
};
const _: () = {
    use piccolo_engine::config::error::ConfigError;
};
const _: () = {
    use piccolo_engine::config::file::read;
};
const _: () = {
    use piccolo_engine::config::flags::{ServeFlags, Settings};
};
const _: () = {
    use piccolo_engine::disk::{
        Block, Directory, DiskError, DiskNews, DiskSettings, Lot, Opening, SyncPolicy, Writer,
    };
};
const _: () = {
    use piccolo_engine::disk::simulated::Disk;
};
const _: () = {
    use piccolo_engine::io::{ServeError, serve};
};
const _: () = {
    use piccolo_engine::io::sleep_flag::SleepFlag;
};
const _: () = {
    use piccolo_engine::keyspace::{Changes, Key, Keyspace, Lookups};
};
const _: () = {
    use piccolo_engine::lender::Lender;
};
const _: () = {
    use piccolo_engine::long::{Long, Stored};
};
const _: () = {
    use piccolo_engine::node::{
        Keeps, Moved, Node, NodeAction, NodeConfig, Observed, Progress, Stop, ToMove,
    };
};
const _: () = {
    use piccolo_engine::rdb::{Content, Element, Entry, RdbError, Reader, Record};
};
const _: () = {
    use piccolo_engine::resp::{
        Args, Limits, OwnedArgs, Parsed, Parser, Piece, ProtocolError, Reply, Span, inline,
    };
};
const _: () = {
    use piccolo_engine::resp::number::{parse_i64, parse_u64};
};
const _: () = {
    use piccolo_engine::resp::opening::Opening;
};
const _: () = {
    use piccolo_engine::resp::parse::{Limits, Parsed, Parser, ProtocolError};
};
const _: () = {
    use piccolo_engine::resp::reply::{
        DOUBLE_BYTES_MAX, Piece, REPLY_BYTES_MAX, Reply, bulk_bytes, whole,
    };
};
const _: () = {
    use piccolo_engine::resp::value::{Items, NotAReply, array_items, bulk, integer, skip};
};
const _: () = {
    use piccolo_engine::shard::{
        Acks, Action, BOUNDS_MICROSECONDS, CallResult, Calls, ChangeListener, Control, DEADLINE,
        Delta, Door, Doors, Gauge, LEADER_WAIT_MAX, Members, MeshBatch, MoveBudget, NATIVE_SCAN,
        NATIVE_TOPOLOGY, Newcomer, NoSiblings, NodeView, OTHER, Path, PeerView, Probe, Proto, Roll,
        ScriptTime, Shard, ShardConfig, Shared, SharedCalls, SharedDurations, Sibling, Siblings,
        SlotChange, SlotProbe, StreamKey, Wish,
    };
};
const _: () = {
    use piccolo_engine::store::{
        Entry, HELD_BYTES_MIN, Hand, KeyHasher, Mover, Policy, SlotTable, Tables, Victims,
        WALK_BITS, prefetch,
    };
};
const _: () = {
    use piccolo_engine::store::apply::apply;
};
const _: () = {
    use piccolo_engine::store::collection::{
        Collection, Editor, Element, Kind, OwnedCollection, Unfit,
    };
};
const _: () = {
    use piccolo_engine::store::hash::KeyHasher;
};
const _: () = {
    use piccolo_engine::store::record::{
        Alter, NotARecord, Patch, Record, first_key, parting, read, take_next,
    };
};
const _: () = {
    use piccolo_engine::store::table::{SlotTable, WALK_BITS};
};
const _: () = {
    use piccolo_engine::support::{Bond, Bonds, BondsAt, LEASE, SUPPORT};
};
