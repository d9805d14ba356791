//! The HELP subcommand of the container commands.

use piccolo_resp::{Args, Reply};

use super::lookup::find;

pub(super) const ACL: &[&str] = &[
    "CAT [<category>]",
    "    List the categories, or the commands of a category.",
    "DELUSER <username> [<username> ...]",
    "    Delete users, and close their connections.",
    "DRYRUN <username> <command> [<arg> ...]",
    "    Check whether a user may run a command.",
    "GENPASS [<bits>]",
    "    Generate a random password.",
    "GETUSER <username>",
    "    Return the rules of a user.",
    "LIST",
    "    List all users with their rules.",
    "LOAD",
    "    Replace all users with those of the ACL file.",
    "LOG [<count> | RESET]",
    "    List or clear the latest failed logins and refused commands.",
    "SAVE",
    "    Write all users to the ACL file.",
    "SETUSER <username> [<rule> ...]",
    "    Create or change a user.",
    "USERS",
    "    List the names of all users.",
    "WHOAMI",
    "    Return the user of the connection.",
];

pub(super) const CLIENT: &[&str] = &[
    "CACHING (YES|NO)",
    "    Track, or do not track, the keys of the next command in OPTIN or OPTOUT mode.",
    "CAPA <capability> [<capability> ...]",
    "    Declare what the client supports.",
    "GETNAME",
    "    Return the name of the current connection.",
    "GETREDIR",
    "    Return the ID of the client that gets the invalidation messages.",
    "ID",
    "    Return the ID of the current connection.",
    "INFO",
    "    Return information about the current client connection.",
    "KILL <ip:port>",
    "    Kill connection made from <ip:port>.",
    "KILL <option> <value> [<option> <value> [...]]",
    "    Kill the connections that match all options:",
    "    * ID <id> [<id> ...], TYPE (NORMAL|PUBSUB), USER <username>, NAME <name>, DB <number>,",
    "      ADDR <ip:port>, LADDR <ip:port>, IP <ip>, FLAGS <letters>, CAPA <letters>,",
    "      LIB-NAME <name>, LIB-VER <version>",
    "      The prefix NOT- negates each of these.",
    "    * MAXAGE <seconds>, IDLE <seconds>",
    "      Open, or idle, for at least this long.",
    "    * SKIPME (YES|NO)",
    "      Skip the current connection (default: yes for KILL, no for LIST).",
    "LIST [<option> <value> [...]]",
    "    Return information about client connections of this node. The options are those of KILL.",
    "NO-EVICT (ON|OFF)",
    "    Accepted and ignored.",
    "NO-TOUCH (ON|OFF)",
    "    Accepted and ignored: accesses still count for eviction.",
    "PAUSE <timeout> [WRITE|ALL]",
    "    Suspend all, or just write, clients of this node for <timeout> milliseconds.",
    "REPLY (ON|OFF|SKIP)",
    "    Control the replies sent to the current connection.",
    "SETINFO <option> <value>",
    "    Set client meta attr. Options are:",
    "    * LIB-NAME: the client lib name.",
    "    * LIB-VER: the client lib version.",
    "SETNAME <name>",
    "    Assign the name <name> to the current connection.",
    "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]] [OPTIN] [OPTOUT] [NOLOOP]",
    "    Control server-assisted client-side caching.",
    "TRACKINGINFO",
    "    Report the tracking status of the current connection.",
    "UNBLOCK <clientid> [TIMEOUT|ERROR]",
    "    Unblock the specified blocked client.",
    "UNPAUSE",
    "    Stop the current client pause, resuming traffic.",
];

pub(super) const PUBSUB: &[&str] = &[
    "CHANNELS [<pattern>]",
    "    Return the channels that have subscribers and match <pattern> (default: '*').",
    "NUMPAT",
    "    Return the number of patterns that have subscribers.",
    "NUMSUB [<channel> ...]",
    "    Return the number of subscribers of each channel, without those of patterns.",
    "SHARDCHANNELS [<pattern>]",
    "    Return the shard channels that have subscribers and match <pattern> (default: '*').",
    "SHARDNUMSUB [<shardchannel> ...]",
    "    Return the number of subscribers of each shard channel.",
];

pub(super) const CLUSTER: &[&str] = &[
    "COUNTKEYSINSLOT <slot>",
    "    Return the number of keys in <slot>, 0 if another node leads it.",
    "GETKEYSINSLOT <slot> <count>",
    "    Return key names stored by this node in a slot.",
    "INFO",
    "    Return information about the cluster.",
    "KEYSLOT <key>",
    "    Return the hash slot for <key>.",
    "MYID",
    "    Return the node id.",
    "NODES",
    "    Return cluster configuration seen by this node, in the text format of Redis.",
    "REPLICAS <node-id>",
    "    Return <node-id> replicas.",
    "SHARDS",
    "    Return information about slot ranges and the nodes that hold them.",
    "SLOT-STATS SLOTSRANGE <first> <last>",
    "    Return the number of keys in each of these slots that this node leads.",
    "SLOT-STATS ORDERBY <KEY-COUNT|ACCESSES-PER-SECOND> [LIMIT <count>] [ASC|DESC]",
    "    Return the slots that this node leads, sorted by a metric.",
    "SLOTS",
    "    Return information about slots range mappings.",
];

pub(super) const COMMAND: &[&str] = &[
    "(no subcommand)",
    "    Return details about all commands.",
    "COUNT",
    "    Return the total number of commands in this server.",
    "LIST [FILTERBY <ACLCAT|PATTERN> <value>]",
    "    Return the names of all commands, or of those that match the filter.",
    "INFO [<command-name> ...]",
    "    Return details about multiple commands.",
    "DOCS [<command-name> ...]",
    "    Return documentation details about multiple commands.",
    "GETKEYS <full-command>",
    "    Return the keys from a full command.",
    "GETKEYSANDFLAGS <full-command>",
    "    Like GETKEYS, with the flags of each key.",
];

pub(super) const CONFIG: &[&str] = &[
    "GET <pattern>",
    "    Return parameters matching the glob-like <pattern> and their values.",
    "SET <directive> <value>",
    "    Set the configuration <directive> to <value> on this node, until it restarts.",
    "RESETSTAT",
    "    Reset statistics reported by the INFO command.",
];

pub(super) const LATENCY: &[&str] = &[
    "DOCTOR",
    "    Return a human readable latency analysis report.",
    "HISTORY <event>",
    "    Return time-latency samples for the <event> class: there are none.",
    "LATEST",
    "    Return the latest latency samples for all events: there are none.",
    "RESET [<event> ...]",
    "    Reset latency data of one or more <event> classes.",
    "HISTOGRAM [COMMAND ...]",
    "    Return histograms for the specified command names: none are kept.",
];

pub(super) const MEMORY: &[&str] = &[
    "DOCTOR",
    "    Report memory problems of this node.",
    "PURGE",
    "    Return this node's freed memory to the kernel.",
    "STATS",
    "    Return the memory usage of this node.",
    "USAGE <key> [SAMPLES <count>]",
    "    Return memory in bytes used by <key> and its value.",
];

pub(super) const MODULE: &[&str] = &["LIST", "    Return the modules that are built in."];

pub(super) const OBJECT: &[&str] = &[
    "ENCODING <key>",
    "    Return the kind of internal representation that Redis would use in order to",
    "    store the value associated with a <key>.",
    "FREQ <key>",
    "    Return the recent accesses of <key>, 3 at most. Needs an LFU eviction policy.",
    "IDLETIME <key>",
    "    Refused: no idle time is tracked.",
    "REFCOUNT <key>",
    "    Return the number of references of the value associated with the specified",
    "    <key>.",
];

pub(super) const SCRIPT: &[&str] = &[
    "EXISTS <sha1> [<sha1> ...]",
    "    Return whether each script is in the script cache.",
    "FLUSH [ASYNC|SYNC]",
    "    Clear the script cache on every node.",
    "KILL",
    "    Abort the scripts running on this node's other shards, and roll back their writes.",
    "LOAD <script>",
    "    Load a script into the script cache on every node, and return its SHA-1.",
    "SHOW <sha1>",
    "    Return the source of a script in the script cache.",
];

pub(super) const SENTINEL: &[&str] = &[
    "CKQUORUM <master-name>",
    "    Check whether this node reaches a quorum of the members.",
    "GET-MASTER-ADDR-BY-NAME <master-name>",
    "    Return the host and port of the live node that all nodes name as the master.",
    "GET-PRIMARY-ADDR-BY-NAME <master-name>",
    "    The same as GET-MASTER-ADDR-BY-NAME.",
    "MASTER <master-name>",
    "    Describe that node.",
    "MASTERS",
    "    Describe that node once for each master name.",
    "MYID",
    "    Return the ID of this node.",
    "PRIMARIES",
    "    The same as MASTERS.",
    "PRIMARY <master-name>",
    "    The same as MASTER.",
    "REPLICAS <master-name>",
    "    Return an empty list: every node accepts writes.",
    "SENTINELS <master-name>",
    "    List the other live nodes.",
];

pub(super) const SLOWLOG: &[&str] = &[
    "GET [<count>]",
    "    Return top <count> entries from the slowlog (default: 10, -1 mean all).",
    "    Entries are made of:",
    "    id, timestamp, time in microseconds, arguments array, client IP and port,",
    "    client name",
    "    The time covers one event-loop turn of a shard; the command is its last one.",
    "LEN",
    "    Return the length of the slowlog.",
    "RESET",
    "    Reset the slowlog.",
];

pub(super) const XGROUP: &[&str] = &[
    "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
    "    Create a group that reads entries after <id>. MKSTREAM creates a missing stream.",
    "CREATECONSUMER <key> <group> <consumer>",
    "    Add a consumer to the group.",
    "DELCONSUMER <key> <group> <consumer>",
    "    Remove the consumer and its pending entries from the group.",
    "DESTROY <key> <group>",
    "    Remove the group.",
    "SETID <key> <group> <id|$> [ENTRIESREAD <count>]",
    "    Set the last delivered ID of the group.",
];

pub(super) const XINFO: &[&str] = &[
    "CONSUMERS <key> <group>",
    "    List the consumers of the group.",
    "GROUPS <key>",
    "    List the groups of the stream.",
    "STREAM <key> [FULL [COUNT <count>]]",
    "    Describe the stream.",
];

/// Writes the HELP reply for the container named by the first argument.
pub fn write(args: &Args<'_>, reply: &mut Reply<'_>) {
    let name = String::from_utf8_lossy(args.get(0)).to_uppercase();
    let lines = find(args.get(0)).map_or(&[][..], |container| container.row().help);
    reply.array(lines.len() + 3);
    let head = "<subcommand> [<arg> [value] [opt] ...]. Subcommands are:";
    reply.status(&format!("{name} {head}"));
    for line in lines {
        reply.status(line);
    }
    reply.status("HELP");
    reply.status("    Prints this help.");
}
