@0x9a5be1f7c0d26e43;

# The native protocol between a client and a node, over TCP on the client port.
#
# The client first sends an 8-byte preface: 0x00 "PICCOLO". No Redis client starts like that,
# because a RESP command starts with a printable character. Frames follow in both directions. The
# client's first frame is a hello, and the node's is a welcome or a refusal.
#
# A value longer than INLINE_BYTES_MAX (src/limits.rs) follows its frame as raw bytes. `valueBehind`
# is then its length, and the frame holds only that request or reply. So neither side builds a
# message of many MiB, and a proxy can forward the value in chunks.

struct Frame {
  union {
    hello @0 :Hello;
    welcome @1 :Welcome;
    refuse @2 :Refusal;        # replaces the welcome or any later frame; the connection closes
    requests @3 :List(Request);
    replies @4 :List(Reply);   # in the order of the requests
    poll @5 :Poll;
    news @6 :News;
    gets @7 :Gets;
    entries @8 :Entries;
  }
}

struct Id {
  high @0 :UInt64;
  low @1 :UInt64;
}

struct Hello {
  protocolMin @0 :UInt16;
  protocolMax @1 :UInt16;
  features @2 :UInt64;
  password @3 :Data;           # empty: none
  name @4 :Text;               # for CLIENT LIST
  user @5 :Data;               # empty: default. Ignored unless the welcome has feature bit 17
}

struct Welcome {
  protocol @0 :UInt16;
  features @1 :UInt64;
  cluster @2 :Id;
  node @3 :Text;               # the node's name
  valueBytesMax @4 :UInt32;
  clusterName @5 :Text;        # the node's --cluster-name. Empty: none, or a release before 0.7.0
}

struct Request {
  id @0 :UInt64;               # chosen by the client, and echoed in the reply
  key @1 :Data;                # unused by scan and topology
  union {
    get @2 :Get;
    set @3 :Set;
    delete @4 :Condition;
    increment @5 :Int64;       # the amount; a missing key counts as 0
    append @6 :Data;           # always inside the frame
    expire @7 :Expire;
    scan @8 :Scan;
    topology @9 :Void;
  }
  database @10 :UInt8;         # 0 to 31; must be 0 unless the welcome has feature bit 1
}

struct Get {
  union {
    whole @0 :Void;
    head @1 :Void;             # everything but the value
    upTo @2 :UInt32;           # `whole` if the value has at most this many bytes, else `head`
  }
}

struct Set {
  value @0 :Data;
  valueBehind @1 :UInt32;      # instead of `value`: the length of the value after the frame
  condition @2 :Condition;
  expiry @3 :Expiry;
  meta @4 :Data;               # metadata, at most 255 bytes; REST stores the content type here
}

struct Condition {
  union {
    always @0 :Void;
    absent @1 :Void;
    present @2 :Void;
    version @3 :UInt64;        # the key's current version equals this
  }
}

struct Expiry {
  union {
    never @0 :Void;
    keep @1 :Void;             # unchanged
    inMs @2 :UInt64;           # relative to when the leader executes the request
    atMs @3 :UInt64;           # Unix time
  }
}

struct Expire {
  expiry @0 :Expiry;
  condition @1 :Condition;
}

struct Scan {
  cursor @0 :UInt64;           # 0: from the start
  count @1 :UInt32;            # approximate number of keys to return
  prefix @2 :Data;
  match @3 :Data;              # glob pattern instead of a prefix; empty: every key
}

struct Reply {
  id @0 :UInt64;
  union {
    entry @1 :Entry;           # get
    absent @2 :Void;           # get, delete, expire: no such key
    written @3 :Written;       # set, delete, expire
    number @4 :Number;         # increment: the new value; append: the new length
    unmet @5 :UInt64;          # the condition failed; the current version, or 0 if no such key
    page @6 :Page;             # scan
    topology @7 :Topology;
    refused @8 :Refusal;       # nothing was changed
    unknown @9 :Text;          # the write may or may not have been executed; the text says why
  }
}

struct Entry {
  version @0 :UInt64;
  expiresAtMs @1 :UInt64;      # Unix time; 0: never
  meta @2 :Data;
  valueBytes @3 :UInt32;
  value @4 :Data;              # empty if `headOnly`, or if the value follows the frame
  valueBehind @5 :UInt32;
  headOnly @6 :Bool;           # the value has not been sent
}

struct Written {
  version @0 :UInt64;          # the new version; for delete, the deleted entry's version
  created @1 :Bool;            # the key did not exist before
}

struct Number {
  value @0 :Int64;
  version @1 :UInt64;
}

struct Page {
  cursor @0 :UInt64;           # 0 on the last page
  keys @1 :List(Data);
}

struct Topology {
  nodes @0 :List(Node);
  leaders @1 :List(Range);     # in slot order; slots without a leader are omitted
}

struct Node {
  name @0 :Text;
  client @1 :Text;             # advertised address
  state @2 :Text;              # alive, suspect, ...
  zone @3 :Text;
  weight @4 :UInt16;
  shards @5 :UInt16;
}

struct Range {
  first @0 :UInt16;
  last @1 :UInt16;
  node @2 :UInt16;             # index into `Topology.nodes`
}

struct Refusal {
  reason @0 :Reason;
  detail @1 :Text;             # human-readable
}

enum Reason {
  malformed @0;                # a protocol violation, or an argument out of range
  wrongType @1;                # increment of a non-integer; get, increment or append of a
                               # collection
  tooLarge @2;
  outOfMemory @3;
  notServed @4;                # the slot has no known leader; retry
  busy @5;                     # too many requests are waiting; retry
  unauthorised @6;
  leaving @7;                  # this node accepts no new connections
}

# Flat frames are a cheaper encoding of gets and their replies, for a reader whose welcome or hello
# has feature bit 10. They may be mixed with ordinary frames. A row has no pointers: its bytes start
# where the previous row's bytes end.

struct Gets {
  rows @0 :List(GetRow);
  keys @1 :Data;
}

struct GetRow {
  id @0 :UInt64;
  keyEnd @1 :UInt32;
  database @2 :UInt8;
  union {                      # as in Get
    whole @3 :Void;
    head @4 :Void;
    upTo @5 :UInt32;
  }
}

struct Entries {
  rows @0 :List(EntryRow);
  texts @1 :Data;              # for each row, its metadata and then its whole value
}

struct EntryRow {
  id @0 :UInt64;
  version @1 :UInt64;
  expiresAtMs @2 :UInt64;      # Unix time; 0: never
  textsEnd @3 :UInt32;
  metaBytes @4 :UInt8;
  absent @5 :Bool;             # no such key
}

# The change feed (docs/internals/delivery.md). If hello and welcome have feature bit 9, the client
# sends only polls. Every shard of the node answers each poll with one `news` frame, in any order.

struct Poll {
  database @0 :UInt8;
  prefix @1 :Data;
  cursors @2 :List(UInt64);    # by shard, from the last `news`; empty in the first poll
  fromNow @3 :Bool;            # without cursors: skip the steps that the node already has
  membersDigest @4 :UInt64;    # from the last `news` of shard 0
  mayWait @5 :Bool;            # the node may hold the poll for 1 s, until a shard has a new step
}

struct News {
  node @0 :Id;
  shard @1 :UInt16;
  shards @2 :UInt16;
  cursor @3 :UInt64;
  hasMore @4 :Bool;
  steps @5 :List(Step);
  membersDigest @6 :UInt64;
  members @7 :List(Member);    # from shard 0, if the digest differs from the poll's
}

struct Member {
  id @0 :Id;
  client @1 :Text;             # advertised address
}

# One committed change: these edits take the slot from version `from` to version `to`.
struct Step {
  slot @0 :UInt16;
  era @1 :UInt64;
  from @2 :UInt64;
  to @3 :UInt64;
  edits @4 :List(Edit);        # only those that match the poll
}

struct Edit {
  database @0 :UInt8;
  key @1 :Data;
  union {
    clear @2 :Void;            # all keys of the database in this slot were deleted
    delete @3 :Void;
    put @4 :Entry;
    untold @5 :Void;           # any key of the database in this slot may have changed
    collection @6 :Collection;
  }
}

struct Collection {
  kind @0 :UInt8;              # 1 hash, 2 list, 3 set, 4 sorted set, 5 stream, 6 JSON, 7 Bloom
  expiresAtMs @1 :UInt64;      # Unix time; 0: never
}
