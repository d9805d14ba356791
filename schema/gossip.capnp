@0xd48f03b7a1965ce2;

# The gossip protocol (gossip/ALGORITHM.md): UDP datagrams of at most 1400 bytes, in Cap'n Proto's
# packed encoding.

using Id = import "peer.capnp".Id;

struct Datagram {
  cluster @0 :Id;          # zero if the sender is in no cluster yet
  from @1 :Id;
  fromName @2 :Text;
  to @3 :Id;               # zero if the sender does not know the receiver's id
  updates @4 :List(Update);
  union {
    ping @5 :UInt32;
    ack @6 :Ack;
    pingRequest @7 :PingRequest;
    join @8 :Join;         # a request to join; the first update describes the sender
    welcome @9 :Void;      # the join is accepted; the updates are part of the member table
    refuse @10 :Refuse;    # the join is refused
    gossip @11 :Void;      # updates only
    mismatch @12 :Void;    # a ping had the wrong `to`; the first update describes the sender
    digest @13 :UInt64;    # starts anti-entropy: the digest of the sender's member table
    table @14 :Void;       # anti-entropy: the updates are part of the member table
    nack @15 :UInt32;      # Lifeguard's nack: the target of a ping-req has not replied yet
    ranges @16 :Ranges;    # anti-entropy: the reply to a digest that differs
    heartbeat @17 :Heartbeat;
    support @18 :Support;  # the reply to a heartbeat, with a lease grant if requested
    claimed @19 :UInt32;   # the sender's cluster lists the receiver, as in the first update; to a
                           # node without a cluster, it advertises the cluster. The value is how
                           # many members the sender reaches, or 0 without a quorum
    beat @20 :Beat;        # short `heartbeat` and `support` (feature bit 4); no other field is set
    # Versions without the next three read them as `gossip`, and so keep waiting for this cluster.
    nameReserved @21 :Void; # the receiver's name belongs to the data directory of the first update
    rolledBack @22 :Void;  # the receiver's start counter conflicts with that of the first update
    confirmRollback @23 :Void; # the reply to `rolledBack`, repeated while the sender runs
    reportRequest @25 :Id; # a member whose heartbeats do not reach the sender (feature bit 56)
    relayedReport @26 :RelayedReport; # the answer, only from a node that these heartbeats reach
    leaveRequest @27 :LeaveRequest; # `piccolo leave NAME` (feature bit 59)
    leaveAnswer @28 :LeaveAnswer;
  }
  locator @24 :Data;       # with `welcome`: the cluster's key groups and single-slot databases, as
                           # two lists with a space between them; absent for "none none"
  clusterName @29 :Text;   # the `--cluster-name` of the sender or of `namedBy`; absent if none
  namedBy @30 :Id;         # the live member that has that name; absent if it is the sender
  passwords @31 :PasswordProofs; # with `join`, and with `ping` and `ack` between members
  # From a member, in a datagram that is encrypted with its own key (feature bit 60).
  closed @32 :Bool;        # it accepts no other secret
  formerKey @33 :Data;     # it also accepts this key; if empty, also unsigned datagrams
}

# Lets the receiver test whether it has one of the sender's passwords.
struct PasswordProofs {
  salt @0 :UInt64;         # differs in each datagram of the sender
  tags @1 :List(UInt64);   # for each password: HMAC-SHA-256 of a label, the sender's id and the
                           # salt, truncated. The key is the password's SHA-256
}

# An encrypted datagram for a receiver that may lack feature bit 19. Such a receiver reads it as a
# `Datagram` with a ping, so the first five fields must match.
struct Envelope {
  cluster @0 :Id;          # not set
  from @1 :Id;             # "envelope" in ASCII, and a tag of the destination address
  fromName @2 :Text;       # "envelope"
  to @3 :Id;               # not set
  updates @4 :List(Update); # not set
  encrypted @5 :Data;
}

struct Ack {
  sequence @0 :UInt32;
  by @1 :Id;               # the member that was pinged; a helper may have forwarded the ack
}

struct Heartbeat {
  sent @0 :UInt64;         # the sender's time in microseconds, echoed in the reply
  asks @1 :Bool;           # requests a lease grant as well as a reply
  report @2 :Report;
}

# A node's status, shared so that an operator can query any node about all of them.
struct Report {
  pauses @0 :UInt32;       # times that rebalancing was paused or resumed; odd while paused
  ready @1 :Bool;          # the node has every slot that is assigned to it
  led @2 :UInt16;          # slots that it leads, with a majority of their voters
  short @3 :UInt16;        # led slots with fewer live replicas than configured
  stranded @4 :UInt16;     # slots without a majority that this node could recover
  strandedKeys @5 :UInt64;
  left @6 :UInt16;         # slots that still have to migrate from this node
  moved @7 :UInt32;        # slots migrated since the current rebalancing began
  movedBytes @8 :UInt64;
  secondsLeft @9 :UInt32;  # estimated time until the last migration ends; 0 if unknown
  keys @10 :UInt64;
  memory @11 :UInt64;      # bytes
  memoryMax @12 :UInt64;   # bytes; 0: no limit
  evicts @13 :Bool;        # at that limit it evicts instead of refusing writes
  loading @14 :Bool;       # it is replaying its WAL
  diskTrouble @15 :UInt8;  # 0: healthy, 1: slow, 2: full, 3: failing
  measured @16 :Bool;      # the next four fields are set; they cover the last second
  commandsPerSecond @17 :UInt32;
  p50Micros @18 :UInt32;
  p99Micros @19 :UInt32;
  connections @20 :UInt32;
  ails @21 :Bool;          # others should lead its slots: it is slow, or its disk or clock faulty
  databases @22 :List(UInt64); # three numbers for each non-empty single-slot database that it
                               # leads: database number minus 16, keys, bytes
  lasting @23 :UInt64;     # bytes of `memory` that are never evicted
  underReplicated @24 :UInt16; # slots of `short` that are known to lack a complete replica
  # Each list names up to 8 members by the upper 32 bits of their ids, with the lowest bit set.
  behind @25 :List(UInt32); # members whose replica of a led slot is incomplete or unreachable
  noTcp @26 :List(UInt32);  # running members to which the sender cannot open a link
  noUdp @27 :List(UInt32);  # running members that reply to none of the sender's heartbeats
  stalled @28 :Bool;       # one of its shards has not run for seconds
  version @29 :UInt64;     # 16 bits each, from the top: major, minor, patch, 1 for a prerelease
  settings @30 :UInt64;    # a byte for each setting that should be equal on all nodes; 0 if absent
  readOnly @31 :UInt16;    # led slots whose writes need a second voter that no node can provide
  outOfMemory @32 :Bool;   # it refuses writes because some node is full
  sharedSlotKeys @33 :UInt64; # of the single-slot databases below 16, if it leads their slot
  sharedSlotBytes @34 :UInt64;
  refusedSlots @35 :UInt16; # slots that the ring assigns to it, and for which it has no room
  refusedBytes @36 :UInt64;
  slowScore @37 :UInt8;    # how slow it is (docs/internals/membership.md); 0 if it is healthy
  slowCause @38 :UInt8;    # why it is slow: 1 network, 2 pauses, 3 stalls, 4 recovers, 5 disk
  ledAccesses @39 :UInt32; # accesses of keys per second in the slots that it leads
  # Each item has a slot in its upper 16 bits, and a number in the lower.
  hotSlotClaims @40 :List(UInt32); # slots that it should lead, and each claim's generation
  hotSlotOffers @41 :List(UInt32); # slots that another should claim, and a hash of that node's id
  worker @42 :Text;        # the machine that runs it; absent if unknown
  vetoesWorkers @43 :Bool; # some node lacks the memory to keep replicas on different workers
  unhealthyDisk @44 :Bool; # it ails because of its disk
  wrongClock @45 :Bool;    # it ails because of its clock
  unreadable @46 :UInt16;  # slots whose routes name it, and that it has not served for seconds
  lackingDisks @47 :UInt16; # other led slots, whose writes it refuses because of disk faults
  servesAll @48 :Bool;     # its clients can read every slot
  lagging @49 :Bool;       # in the last second, one of its shards had not run for 0.5 s
  fsyncMillis @50 :UInt16; # how long its recent fsyncs took; 0 if unknown
  lacksVoteSpace @51 :Bool; # its disk is too full even for votes and configs
  # The last second's work, which decides about a home node (docs/internals/leaders.md).
  keyCommands @52 :UInt32; # its clients' commands on keys
  routedPercent @53 :UInt8; # the share of them from clients that route by slot
  transactions @54 :UInt32; # its clients' transactions and scripts across slots
  conflicts @55 :UInt32;   # attempts that met a lock; only release 0.5.0 reports them
  busyPercent @56 :UInt8;  # of its busiest shard
  homeGeneration @57 :UInt16; # of its claim to lead all slots that it holds; 0 without a claim
  homeReason @58 :UInt8;   # 1 clients, 2 transactions, 3 conflicts
  vetoesHome @59 :Bool;    # its settings or its ring forbid any node to claim
  heldSlots @60 :UInt16;   # slots of which it has a replica, as leader or follower
  heldKeys @61 :UInt64;
  missingReplicas @62 :UInt32; # replicas of its led slots that it still has to copy to other nodes
  missingKibibytes @63 :UInt32;
  followed @64 :Bool;      # `piccolo import --follow` reads the changes of the slots that it leads
  rebalancingPace @65 :UInt8; # that its clients tolerate: 1 least to 4 full, 5 idle; 0 if unknown
  stopping @66 :Bool;      # its drain is half over, it stops during a leave, or it leaves urgently
  lostWrites @67 :Bool;    # it has found in the last 10 minutes that writes may have been lost
  certificateLacksName @68 :Bool; # clients cannot verify it under a name that it announces
}

struct RelayedReport {
  member @0 :Id;
  report @1 :Report;
}

# An operator's request, which the sender passes on to the member that it names.
struct LeaveRequest {
  number @0 :UInt64;       # random; echoed in the answer
  action @1 :Action;
  changeCount @2 :UInt64;  # `start` and `cancel` count only if the receiver has handled this many
  proof @3 :Data;          # an HMAC-SHA-256 with the sender's admin token, if it has one

  enum Action {
    query @0;
    watch @1;              # the receiver delays its exit until it has sent the outcome
    start @2;
    cancel @3;
    startUrgent @4;        # as `start`, and migrations do not yield to clients
  }
}

struct LeaveAnswer {
  number @0 :UInt64;
  outcome @1 :Outcome;
  changeCount @2 :UInt64;
  leaving @3 :Bool;        # the sender is leaving or stopping, and the other fields are set
  slotsLeft @4 :UInt32;
  slotsWithoutOtherReplica @5 :UInt32;
  staysMember @6 :Bool;
  finished @7 :Bool;
  blockedBecause @8 :Text;

  enum Outcome {
    done @0;
    stale @1;              # repeat the request with this `changeCount`
    denied @2;             # the request lacks proof of the admin token
  }
}

struct Support {
  sent @0 :UInt64;
  epoch @1 :UInt64;        # the epoch of the lease grant; 0 if none was requested
  clock @2 :Clock;
  longGrant @3 :Bool;      # the grant lasts 2 s, not 1 s (feature bit 52)
}

# The sender's clocks when it replied to a heartbeat (feature bit 33). Not in every reply.
struct Clock {
  clusterTime @0 :UInt64;  # the time that its shards use, in milliseconds since 1970
  systemAhead @1 :Int64;   # milliseconds by which its system clock is ahead of that
  jumped @2 :Bool;         # its system clock has jumped in the last seconds
  unchecked @3 :Bool;      # it has not compared its time with another node's since it started
  behindWal @4 :Bool;      # its time is unchecked, and earlier than the last block of its WAL
}

# The short form of a heartbeat request, a reply, or both. Every pair of nodes exchanges several per
# second, so size matters.
struct Beat {
  pair @0 :UInt64;         # the XOR of the upper halves of the sender, receiver and cluster ids,
                           # rotated left by 0, 21 and 42 bits
  sent @1 :UInt64;         # the sender's time in milliseconds; 0 if this is not a request
  answers @2 :UInt64;      # `sent` of the request that this answers; 0 if this is not a reply
  epoch @3 :UInt32;        # as in Support
  asks @4 :Bool;           # as in Heartbeat
  report @5 :Report;       # absent if the receiver already has the current report
  clock @6 :Clock;         # as in Support
  longGrant @7 :Bool;      # as in Support
}

struct PingRequest {
  sequence @0 :UInt32;
  target @1 :Id;
  address @2 :Address;
}

struct Join {
  expect @0 :UInt16;       # nodes needed to bootstrap; 0 if the sender does not take part
  answer @1 :Bool;         # this is a reply to a join, and gets no reply
  promised @2 :Ballot;     # Paxos: the sender accepts no lower ballot
  accepted @3 :Ballot;     # the ballot of its last acceptance; round 0 if none
  cluster @4 :Id;          # the cluster id that it accepted
  proposed @5 :Id;         # the cluster id that it proposes in ballot `promised`; zero if none
  wanted @6 :Id;           # the cluster that it wants to join; zero if it has found none
  request @7 :Data;        # the locator that it insists on, as in Datagram; a list is empty if any
                           # will do
  locator @8 :Data;        # the locator of `cluster` and `proposed`, as in Datagram
  hidden @9 :Join;         # with a `locator`, it holds all fields but `answer` and `wanted`:
                           # nodes without feature bit 37 would decide the id without its locator
}

struct Ballot {
  round @0 :UInt32;
  node @1 :Id;
}

struct Refuse {
  union {
    nameTaken @0 :Address; # a live node at this address has the newcomer's name
    stale @1 :UInt64;      # the name's previous generation, which the newcomer's must exceed
    version @2 :Versions;  # the versions that all members support; the newcomer supports none
    full @3 :UInt32;       # the cluster has reached this member limit
    unlisted @4 :Void;     # the newcomer has stored entries, but the cluster resumed without it
    locator @5 :Data;      # the cluster's locator, which does not satisfy the newcomer's request
    # The next two answer only a datagram with `clusterName` or `passwords`, which a version that
    # cannot read them does not send.
    clusterName @6 :Text;  # the sender's cluster name, which differs from the receiver's
    password @7 :Void;     # the newcomer shares no password with the sender
  }
  serving @8 :Bool;        # with the last two: the sender is a member that has become ready
}

struct Ranges {
  digests @0 :List(UInt64);  # one for each range of the sender's member table
  answer @1 :Bool;         # this is a reply to the receiver's ranges: do not send them again
}

struct Versions {
  oldest @0 :UInt16;
  newest @1 :UInt16;
}

struct Address {
  ip @0 :Data;             # 4 or 16 bytes
  port @1 :UInt16;
}

struct Update {
  name @0 :Text;
  id @1 :Id;
  generation @2 :UInt64;
  incarnation @3 :UInt32;
  state @4 :State;
  said @5 :State;          # the member's last announced state: joining, alive, leaving or left
  peer @6 :Address;
  client @7 :Address;
  admin @8 :Address;
  zone @9 :Text;
  weight @10 :UInt16;
  shards @11 :UInt16;
  protocolMin @12 :UInt16;
  protocolMax @13 :UInt16;
  features @14 :UInt64;
  clusterClient @15 :Address;  # the cluster port, for Redis Cluster clients
  accusers @16 :List(Id);  # while it is suspect: the members whose probes of it failed
  copies @17 :UInt8;       # the replication factor that it requests
  returns @18 :Bool;       # it is leaving, or has left, for a restart under the same name
}

enum State {
  joining @0;
  alive @1;
  leaving @2;
  suspect @3;
  dead @4;
  left @5;
}
