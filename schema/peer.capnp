@0xb6f1c2a0d3e84957;

# The protocol between two nodes over a link (TCP). One shard opens each link. The link carries that
# shard's messages to the other node, and only replies to its requests in the other direction.

struct Frame {
  union {
    hello @0 :Hello;      # the connecting node's first frame
    welcome @1 :Welcome;  # accepts the link
    refuse @2 :Text;      # instead of a welcome, with the reason; the link closes
    batch @3 :Batch;      # all frames after the handshake
    challenge @4 :Challenge; # precedes the welcome if the cluster has a key
    proof @5 :Id;         # the reply to a challenge: a MAC over hello and challenge
    clock @6 :UInt64;     # the accepting node's monotonic clock in microseconds: before the
                          # welcome, and later between replies (feature bit 57)
  }
}

struct Id {
  high @0 :UInt64;
  low @1 :UInt64;
}

struct Hello {
  cluster @0 :Id;
  from @1 :Id;
  to @2 :Id;
  shard @3 :UInt16;        # the connecting shard
  bulk @4 :Bool;
  protocolMin @5 :UInt16;
  protocolMax @6 :UInt16;
  features @7 :UInt64;
  nonce @8 :Id;            # used once; zero from a node without a key
  relayTo @9 :Id;          # if set, the receiver connects to this node after its welcome, and
                           # copies all further bytes in both directions (feature bit 50)
}

# Proves that the sender has the cluster key, and requests the same proof from the receiver.
struct Challenge {
  nonce @0 :Id;            # used once
  mac @1 :Id;              # over hello and this nonce
  formerMac @2 :Id;        # the same with the key that the cluster is replacing, or zero (bit 60)
}

struct Welcome {
  from @0 :Id;
  protocol @1 :UInt16;
  features @2 :UInt64;
}

# The messages from one turn of a shard's event loop.
struct Batch {
  requests @0 :List(Request);
  replies @1 :List(Reply);
  slots @2 :List(SlotMessage);
  routes @3 :List(Route);
  routeDigests @4 :List(UInt64);  # one for each of 64 ranges of 256 slots; may be empty
  offers @5 :List(Offer);
  fetches @6 :List(Fetch);
  parts @7 :List(Part);    # consecutive chunks of fetched replies
  packed @8 :Data;         # replaces the other fields: a frame in packed encoding (feature bit 27)
}

# A `sweep` request whose id has bit 31 set is a direct request (feature bit 15;
# docs/internals/delivery.md). The shard that owns `slot` handles it at once, may answer it several
# times, and never redirects.
struct Request {
  id @0 :UInt64;           # chosen by the requester, and echoed in the reply
  slot @1 :UInt16;
  kind @2 :Kind;
  resp3 @3 :Bool;          # encode the reply in RESP3
  body @4 :Data;           # complete commands in RESP, or a `ShardMessage`
  fence @5 :UInt32;        # the requester's redirect round for this slot, which preserves order
  patienceMs @6 :UInt16;   # the requester's remaining timeout; do not execute after it
  database @7 :UInt8;      # the initially selected database
  term @8 :UInt32;         # unless 0: do not execute in a later term of the slot (feature bit 57)
  deadline @9 :UInt64;     # with `term`: do not execute once the receiver's `clock` has reached it

  enum Kind {
    command @0;            # one client command
    unit @1;               # a transaction: several commands of one slot, executed as one change
    sweep @2;              # an internal request (docs/internals/protocol.md)
    followerRead @3;       # one read, executed under a permit or else bounced (feature bit 56)
  }
}

# A request between shards, or its answer (docs/internals/protocol.md). As the `body` of a `sweep`
# request and as the `done` of its reply, it follows the 8 bytes "*capnp\r\n".
struct ShardMessage {
  union {
    endRestore @0 :UInt64;   # the id of a restore that is complete (feature bit 56)
    restoreEnded @1 :Bool;   # the answer: whether a node with a replica of the slot is full
    commitStep @2 :CommitStep;
    checkBlockedClients :group { # from a batch, between two members (feature bit 56)
      slot @3 :UInt16;
      attempt @4 :Data;
    }
    blockedClients @5 :BlockedClients; # the answer
    renewLocks @6 :Data;     # the id of an attempt with many slots (feature bit 56)
    locksRenewed @7 :Void;   # the answer
    renewRequest @8 :UInt64; # the id of the receiver's forwarded transaction (feature bit 56)
    requestRenewed @9 :Bool; # the answer: whether the receiver still waits for it
    killScripts @10 :Bool;   # true for FUNCTION KILL, false for SCRIPT KILL (feature bit 56)
    scriptsKilled @11 :Bool; # the answer: whether there were any
    querySlots @12 :SlotQuery; # feature bit 56
    slotAnswers @13 :SlotAnswers; # the answer
    keyReady @14 :Data;      # an answer to `wait`: this key has elements
    slotsNotLed @15 :List(UInt16); # an answer to `wait`: it does not stand in these slots
    transfer @16 :Transfer;  # only inside a `Run` step, or the reply to it (feature bit 56)
    permitRequest @17 :PermitRequest; # unanswered (feature bit 56)
    permitGrant @18 :PermitGrant;     # unanswered (feature bit 56)
    keysUsed @19 :KeysUsed;  # from a follower; it has no answer (feature bit 56)
    cancelRequest @20 :UInt64; # the id of a write whose link has broken (feature bit 57)
    watchedKeys @21 :WatchedKeys; # unanswered (feature bit 57)
    sweep @22 :ShardSweep;   # feature bit 57
    swept @23 :SweptSlots;   # its answer
    replace @24 :Replace;    # a step of a transaction (feature bit 57)
    replaced @25 :Replaced;  # the answer
    submitInSequence @26 :SubmitInSequence; # answered like the step `Submit` (feature bit 57)
    cacheReport @27 :CacheReport; # a request, and its answer (feature bit 57)
    lostSlots @28 :LostSlots;     # a request, and its answer (feature bit 57)
    endResubscription @29 :UInt64; # the era of a recreated directory slot (feature bit 57)
    resubscriptionEnded @30 :Bool; # the answer: whether the sender has got all messages
    code @31 :CodeMessage;   # feature bit 57
    checkReadOnly :group {   # whether the setting `read-only` is in force (feature bit 57)
      changedAt @32 :UInt64; # the timestamp of that setting, in Unix milliseconds
      marks @33 :Bool;       # the receiver is to store markers in its slots
      absent @36 :List(Id);  # the members that the sender cannot ask (feature bit 59)
    }
    markedSlots @34 :Data;   # an answer: a bitmap of the led slots with a durable marker
    notReadOnly @35 :Void;   # an answer: the receiver has another setting, or unfinished writes
    popHolders @37 :List(Id); # an answer: the absent members that may hold popped elements (bit 59)
    quiesce @38 :List(Id);   # wait for earlier commands; cancel other nodes' writes (bit 59)
    quiesced @39 :Bool;      # the answer: whether those commands have ended in time
    missedMessages :group {  # subscribers may have missed messages (feature bit 59)
      channels @40 :List(ChannelName);
      ageMicros @41 :UInt64; # a subscriber that is younger is owed none of them
    }
    missedEvents @42 :UInt64; # the same age, for keyspace notifications (feature bit 59)
    pauseClients :group {    # CLIENT PAUSE; the answer is `heldUntil`, in RESP (feature bit 60)
      timeoutMillis @43 :UInt32;
      includesReads @44 :Bool;
    }
    restartPause :group {    # the reply to CLIENT PAUSE is due, so its timeout starts (bit 60)
      timeoutMillis @45 :UInt32;
      heldUntil @46 :UInt64; # the end of that pause's wait, by the receiver's clock
    }
    unpauseClients @47 :Void; # CLIENT UNPAUSE (feature bit 60)
  }
}

# A Pub/Sub channel, or all channels with a prefix.
struct ChannelName {
  name @0 :Data;
  isPrefix @1 :Bool;
  isShardChannel @2 :Bool;
}

# About the copy of libraries and scripts on each node of a cache (docs/internals/cache-state.md).
struct CodeMessage {
  union {
    fetch :group {           # what the sender has; answered with `copy`
      era @0 :UInt64;
      changedAt @1 :UInt64;
      scriptsDigest @2 :UInt64;
    }
    copy :group {            # either part may be absent
      libraries @3 :Libraries;
      scripts @4 :Scripts;
    }
    script @5 :Data;         # a text to add, or the answer to `findScript`
    findScript @6 :Data;     # a SHA-1 in hexadecimal
    flushScripts @7 :UInt64; # the sender's time in Unix milliseconds
  }

  struct Libraries {
    era @0 :UInt64;          # of slot 0
    changedAt @1 :UInt64;    # the packed version of the slot at their last change
    version @2 :UInt64;
    records @3 :List(Data);
  }

  struct Scripts {
    generation @0 :UInt64;   # rises with each SCRIPT FLUSH
    texts @1 :List(Data);
  }
}

# What a node of a cache knows about the list of active nodes (docs/internals/cache.md).
struct CacheReport {
  from @0 :Id;
  number @1 :UInt64;         # of the sender's list
  list @2 :ActiveList;       # that list, if the receiver may lack it
  promised @3 :Ballot;       # the sender's state in the vote on the next list
  acceptedIn @4 :Ballot;
  accepted @5 :ActiveList;
  suspects @6 :List(Id);     # the active nodes that the sender does not hear
  resigns @7 :Bool;          # the sender does not want to be active
  membersDigest @8 :UInt64;  # equal on nodes that know the same members
  leaseMicros @9 :UInt32;    # the rest of a lease that the sender shares with the receiver

  struct Ballot {
    round @0 :UInt64;
    proposer @1 :Id;
  }

  struct ActiveList {
    number @0 :UInt64;
    nodes @1 :List(ActiveNode);
  }

  struct ActiveNode {
    id @0 :Id;
    admittedIn @1 :UInt64;   # the number of the list that has added the node
  }
}

# Slots that a node of a cache wants to recreate. The answer has those that the receiver lacks.
struct LostSlots {
  listNumber @0 :UInt64;
  slots @1 :List(UInt16);
}

# Replaces an attempt's last calls in one slot (docs/internals/passes.md).
struct Replace {
  attempt @0 :Data;
  number @1 :UInt32;         # how many steps of the attempt the slot has executed
  undoneCount @2 :UInt32;    # how many earlier calls it rolls back first
  time @3 :UInt64;           # in Unix milliseconds; 0 for the leader's own
  calls @4 :List(Call);
  replyBytesMax @5 :UInt32;  # past so many bytes of replies, only certain calls run

  struct Call {
    body @0 :Data;           # RESP
    database @1 :UInt8;
    isUnit @2 :Bool;         # several commands of a MULTI, whose replies form an array
    resp3 @3 :Bool;
    isForScript @4 :Bool;
    ignoresMemory @5 :Bool;
    beginsMember @6 :Bool;   # blocked clients are served before it
    isCertain @7 :Bool;      # it depends on no guess
  }
}

struct Replaced {
  stepCount @0 :UInt32;      # 0 if the attempt has got no lock
  replies @1 :List(Reply);   # to the calls that were executed
  validCount @2 :UInt32;     # later replies lack the pops of blocked clients
  obstacle @3 :Obstacle;     # of the first call without a valid reply
  clock @4 :UInt64;          # the leader's clock, and the keys' nearest expiry times
  nextExpiry @5 :UInt64;
  lastExpiry @6 :UInt64;

  struct Reply {
    body @0 :Data;
    hasWritten @1 :Bool;
  }

  enum Obstacle {
    none @0;
    conflict @1;
    refusal @2;
    wokenClient @3;
    blockedClient @4;
  }
}

# One of a connection's pipelined transactions. It runs only after the previous one.
struct SubmitInSequence {
  sequence @0 :Data;
  index @1 :UInt32;
  count @2 :UInt32;
  body @3 :Data;             # RESP
  isUnit @4 :Bool;           # a MULTI, not one command
  resp3 @5 :Bool;
}

# A slot's WATCH records, from a leader that resigns to its successor.
struct WatchedKeys {
  era @0 :UInt64;
  last @1 :UInt64;         # the packed version of the last change in the sender's term
  records @2 :List(Record);

  struct Record {
    database @0 :UInt8;
    hash @1 :UInt64;       # of the key
    token @2 :UInt64;
  }
}

# Keys that were read under read permits, for the leader's use counts.
struct KeysUsed {
  database @0 :UInt8;
  keys @1 :List(Data);
}

# From a follower's shard to a leader's shard; see docs/internals/read-permits.md.
struct PermitRequest {
  epoch @0 :UInt64;        # the sender has ended its leases of all earlier epochs
  renewal @1 :UInt64;      # the sender's clock in microseconds; 0 if it requests no renewal
  ends @2 :Bool;           # the sender has ended this lease too
  wanted @3 :List(UInt16); # slots in which a read found no permit
  returned @4 :List(Permit);
}

# From a leader's shard to a follower's shard.
struct PermitGrant {
  epoch @0 :UInt64;
  renewal @1 :UInt64;      # echoes a request, from whose time the lease counts; or 0
  ends @2 :Bool;           # the lease will not be renewed, and the receiver should end it
  issued @3 :List(Permit);
  revoked @4 :List(Permit);
}

struct Permit {
  slot @0 :UInt16;
  revocations @1 :UInt32;  # tells the permit from a revoked one of the same version
  version @2 :UInt64;      # packed
}

# Parts of values, for a command whose keys are in several slots.
struct Transfer {
  union {
    reads @0 :List(Read);
    parts @1 :List(Part);  # the reply: one for each read
    write :group {
      key @2 :Data;
      records @3 :Data;    # without keys
      needsMemory @4 :Bool;
    }
  }

  struct Read {
    key @0 :Data;
    bytesMax @1 :UInt64;
    cursor @2 :UInt64;     # of a page
    union {
      whole @3 :Void;
      named @4 :Data;      # packed names of elements
      page @5 :Void;
      pageOfRange @6 :Data; # a ZRANGESTORE, in RESP
    }
    isLookup @7 :Bool;     # counts as a hit or miss
  }

  struct Part {
    record @0 :Data;       # without a key; empty if the key is absent
    len @1 :UInt64;        # of the whole value
    bytes @2 :UInt64;
    continues @3 :Bool;
    next @4 :UInt64;       # the next cursor, if it continues
  }
}

# One question about many slots of a shard; see schema/src/shard_message/slot_query.rs.
struct SlotQuery {
  database @0 :UInt8;
  slots @1 :List(UInt16);
  command @2 :Data;        # in RESP
  union {
    count @3 :Void;
    list @4 :Void;
    peek @5 :Void;
    checkEmpty @6 :Void;
    wait @7 :UInt64;       # how long the client has waited, in microseconds
    hold @8 :Void;
    lockRounds @9 :Void;
    confirmEmpty @10 :Void;
  }
}

# Each list is empty, or has an item for each slot of the query.
struct SlotAnswers {
  counts @0 :List(UInt32); # 0xffffffff: the slot needs a request of its own
  replies @1 :List(Data);
  versions @2 :List(UInt64);
}

# Reads a set of slots of a shard; see schema/src/shard_message/shard_sweep.rs.
struct ShardSweep {
  database @0 :UInt8;
  slots @1 :Data;          # a bitmap
  union {
    count @2 :Void;
    findEmpty @3 :Void;
    keys @4 :Data;         # a glob pattern
  }
}

struct SweptSlots {
  slots @0 :Data;          # a bitmap of the slots that need no further request
  keyCount @1 :UInt64;     # in those slots
  matchingSlots @2 :List(UInt16);
  matchingKeys @3 :List(Data); # a RESP array for each matching slot
  isPartial @4 :Bool;      # a further request would cover more slots
}

# The clients that are blocked on only one slot, after the uncommitted writes of an attempt.
enum BlockedClients {
  servable @0;             # the commit may end the wait of one
  waiting @1;
  none @2;
}

# A step of a parallel commit (feature bit 56); see docs/internals/two-phase-commit.md.
struct CommitStep {
  attempt @0 :Data;
  union {
    stage :group {
      stepCount @1 :UInt32;
      decisionSlot @2 :UInt16;
      otherSlots @3 :List(UInt16); # only for the decision slot
    }
    check @4 :Void;
    decide @5 :Void;
    cancel @6 :Void;
    install @7 :Void;
    checkEra @8 :UInt64;   # only in a cache (feature bit 57)
    deleteKeys @9 :Void;   # likewise
    writePage :group {     # feature bit 57
      stepCount @10 :UInt32;
      database @11 :UInt8;
      key @12 :Data;
      valueBytes @13 :UInt64;
      offset @14 :UInt64;  # the length of the earlier pages' records
      records @15 :Data;   # without keys; empty after the last page
    }
    keepLocks @16 :List(ChannelName); # the channels of the attempt's messages (feature bit 59)
    releaseUnconfirmed @17 :Void; # ends `keepLocks`; the messages may be lost (feature bit 60)
  }
}

struct Reply {
  id @0 :UInt64;
  union {
    done @1 :Data;         # in the requested RESP version
    bounced @2 :Route;     # a redirect: not executed, because the node does not lead the slot
    unknown @3 :Void;      # the request may or may not have been executed
  }
  source @4 :Source;       # who wrote `done`; a script can return any error text

  enum Source {
    unstated @0;           # from a release up to 0.3.0
    command @1;            # the command or script
    cluster @2;            # the node: an error in place of the command's reply
  }
}

# Replaces a long reply, which the replying node keeps until it is fetched.
struct Offer {
  id @0 :UInt64;           # the request's id
  bytes @1 :UInt32;        # the reply's length
}

# The requester's response to an offer.
struct Fetch {
  id @0 :UInt64;           # the request's id
  wanted @1 :Bool;         # true: send the reply; false: discard it
}

struct Part {
  id @0 :UInt64;           # the request's id
  bytes @1 :Data;          # in the requested RESP version
}

struct Route {
  slot @0 :UInt16;
  term @1 :UInt32;
  era @2 :UInt64;
  leader @3 :Id;           # zero if unknown
}

# A replication message for one slot (docs/internals/replication.md).
#
# No replica sends term 0. With term 0, `append` and `ack` are the query and the answer of a
# recovery poll (feature bit 7; engine/core/src/shard/maintenance/recovery/poll/messages.rs):
#
#   append.prev.term       0: report your replica; 1: confirm that I may drop my inactive replica
#   append.prev.seq        with 0, the digest of the requester's member list
#   append.committed.seq   the query number; `changes` is empty
#   ack.config             the number of the query that this answers
#   ack.epoch              0: no replica, 1: inactive, 2: follower, 3: leader; 4: confirmed
#   era, ack.last*         the replica's position
#
# A node without the bit answers with an ordinary `ack` or `absent`.
struct SlotMessage {
  slot @0 :UInt16;
  term @1 :UInt32;         # the sender's term, also in a rejection
  era @2 :UInt64;
  union {
    append @3 :Append;     # Raft's AppendEntries; usually sent as `follow`
    follow :group {        # a compact `append` of one data change from the sender's term
      prevTerm @4 :UInt32;
      prevSeq @5 :UInt64;
      committedTerm @6 :UInt32;
      committedSeq @7 :UInt64;
      seq @8 :UInt64;
      records @9 :Data;
    }
    ack :group {           # an acknowledgment with the sender's position
      lastTerm @10 :UInt32;
      lastSeq @11 :UInt64;
      epoch @12 :UInt64;   # the epoch of the sender's lease grant to the receiver's node
      config @13 :UInt32;  # the version of the sender's config
      durable @25 :UInt64; # with `disk`: the packed version of the sender's last durable change
    }
    absent @14 :Void;      # the sender holds no replica
    open @15 :Open;
    piece @16 :Piece;
    close @17 :Close;
    stand @18 :Version;    # Raft's TimeoutNow; the receiver's last version must equal this
    canvass @19 :Canvass;
    dismiss @20 :UInt32;   # the config of this version is committed, and omits the receiver
    vote @21 :Bool;        # a granted vote in this term; true: a granted pre-vote for the next
    inquire @22 :UInt32;   # requests `released` if the receiver no longer leads in this term
    released @23 :UInt32;  # the sender no longer leads in this term or any earlier one
  }
  disk @24 :DiskInfo;
}

# What durable voters add to a slot message (feature bit 31; docs/internals/replication.md).
enum DiskInfo {
  none @0;
  fsyncRequest @1;         # append: fsync the slot, and then acknowledge again
  appliedCounts @2;        # ack: both `last*` and `durable` count toward a commit
  onlyDurableCounts @3;    # ack: only `durable` counts
  mayHaveForgotten @4;     # vote: the sender has not caught up since it crashed
  votesSeparately @5;      # stand: this message is not the sender's vote
  electedAt @6;            # close: `electedAt` is set
  checksum @7;             # ack in a recovery poll: `durable` is the replica's first checksum
}

struct Version {
  term @0 :UInt32;
  seq @1 :UInt64;
}

struct Config {
  version @0 :UInt32;
  voters @1 :List(Id);
  learners @2 :List(Id);
}

struct Append {
  prev @0 :Version;
  committed @1 :Version;
  changes @2 :List(Change);
}

struct Change {
  version @0 :Version;
  union {
    empty @1 :Void;
    data @2 :Data;         # records (docs/internals/storage.md)
    config @3 :Config;
  }
}

# Raft's RequestVote.
struct Canvass {
  pre @0 :Bool;            # a pre-vote for the next term, which changes no state
  last @1 :Version;        # the candidate's last version
  givenUp @2 :UInt32;      # the term whose leader resigned in favor of the candidate; 0 if none
}

struct Open {              # starts a snapshot, and discards the slot's staged snapshot, if any
  snapshot @0 :UInt64;
  ring @1 :UInt64;         # the digest of the sender's ring; refused if the receiver's differs
}

struct Piece {             # a snapshot chunk: entries, or a change behind the snapshot's cursor
  snapshot @0 :UInt64;
  records @1 :Data;
}

struct Close {             # ends a snapshot
  snapshot @0 :UInt64;
  last @1 :Version;
  committed @2 :Version;
  config @3 :Config;
  electedAt @4 :UInt64;    # the packed version of the sender's last change before its term
}

# A message that compares two replicas (feature bit 26; docs/internals/rebalancing.md). It is the
# `records` of a `piece` of snapshot 0, which keeps it in order with the slot's other messages.
struct Comparison {
  id @0 :UInt64;             # the snapshot's id, or the number of a scrub query
  union {
    baseQuery @1 :Void;      # requests `base` again; an `open` whose id has bit 63 set implies it
    base :group {            # the replica to which the sender will apply the snapshot as a diff
      era @2 :UInt64;
      last @3 :UInt64;       # a packed version; 0 if the sender needs all entries
    }
    refused @4 :Void;        # the sender is not receiving this snapshot, or its base has changed
    rangeQuery :group {
      first @5 :UInt64;      # an inclusive range of key hashes
      last @6 :UInt64;
      digests @7 :List(UInt64);
    }
    range :group {           # may end before the queried range does
      first @8 :UInt64;
      last @9 :UInt64;
      differences @10 :Data;
    }
    expected @11 :UInt64;    # the slot's first checksum once the diff is applied
    checksumQuery @12 :ChecksumQuery;
    checksum @13 :UInt64;
    damaged @14 :Void;       # the receiver's checksum differs from that of the other replicas
    scrubRequest @15 :Void;  # the sender's checksum was not as `expected`
    roomRequest @16 :RoomRequest;
    roomAnswer @17 :RoomAnswer;
  }
}

# Asks a node to reserve memory before it gets a replica (feature bit 46;
# docs/internals/rebalancing.md).
struct RoomRequest {
  purpose @0 :Purpose;
  bytes @1 :UInt64;          # the size of the leader's replica, as 0.4.0 would store it
  unevictableBytes @2 :UInt64;
  # A later release needs less for streams and long members, and subtracts these from the sizes.
  savedBytes @3 :UInt64;
  savedUnevictableBytes @4 :UInt64;

  enum Purpose {
    placement @0;            # repair or rebalancing
    secondVoter @1;          # writes wait for this replica
    return @2;               # the receiver held it until it restarted or was cut off
  }
}

struct RoomAnswer {
  union {
    granted @0 :UInt64;      # the bytes that remain for other replicas
    refused @1 :Void;
    deferred @2 :Void;       # returning replicas come first: ask again
  }
}

# A step of a restore into a slot that has keys (feature bit 55; docs/internals/backup-protocol.md).
struct MergeRequest {
  id @0 :UInt64;             # of the restore
  union {
    stage :group {
      offset @1 :UInt64;     # in the slot's records
      records @2 :Data;
    }
    apply :group {
      length @3 :UInt64;     # of all the slot's records
      replaces @4 :Bool;
    }
    check @5 :Void;
    count @6 :Void;
    abort @7 :Void;
  }
}

# What a recorder adds to the time of its last stored changes (docs/internals/backup-protocol.md).
# Releases up to 0.4.0 ignore it.
struct RecorderReport {
  gaps @0 :List(UInt64);     # since the last report: each start and end, in Unix milliseconds
}

struct ChecksumQuery {
  last @0 :UInt64;           # a packed version; only a replica at exactly this version answers
  hash @1 :UInt64;           # where the checksum starts: a key's hash,
  place @2 :UInt64;          # a place in its collection,
  database @3 :UInt8;        # and its database
}
