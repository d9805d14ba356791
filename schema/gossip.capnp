@0xd48f03b7a1965ce2;

# What nodes say to each other in datagrams of at most 1400 bytes, in Cap'n Proto's packed encoding.

using Id = import "peer.capnp".Id;

struct Datagram {
  cluster @0 :Id;          # zero: the sender has none yet
  from @1 :Id;
  fromName @2 :Text;
  to @3 :Id;               # zero: the sender does not know who lives at the address
  updates @4 :List(Update);
  union {
    ping @5 :UInt32;
    ack @6 :Ack;
    pingRequest @7 :PingRequest;
    join @8 :Join;         # may I come in; the first update is the sender itself
    welcome @9 :Void;      # you are in; updates are a part of the members
    refuse @10 :Refuse;    # you are not
    gossip @11 :Void;      # updates only
    mismatch @12 :Void;    # I am not the one that you think; the first update says who I am
    digest @13 :UInt64;    # of the sender's members: do we hold the same
    table @14 :Void;       # updates are a part of the members
    nack @15 :UInt32;      # the ping that you asked for is not answered so far
    ranges @16 :Ranges;    # we do not hold the same: where do we differ
    heartbeat @17 :Heartbeat;
    support @18 :Support;  # answers a heartbeat
    claimed @19 :UInt32;   # we count you as ours, see the first update, or, if you have no cluster:
                           # this is ours; of us we hear so many, 0: less than half
    beat @20 :Beat;        # the short form of heartbeat and support, for who has that feature:
                           # nothing outside of it is set
  }
}

struct Ack {
  sequence @0 :UInt32;
  by @1 :Id;               # who answered: a ping may have been relayed
}

struct Heartbeat {
  sent @0 :UInt64;         # the sender's time in microseconds, which the answer repeats
  asks @1 :Bool;           # for support; false: only for an answer
  report @2 :Report;
}

# How the sender is, for operators, who may ask any node about all of them.
struct Report {
  pauses @0 :UInt32;       # how often moves were paused or went on, as far as heard; odd: paused
  ready @1 :Bool;          # it has every slot that is meant for it
  led @2 :UInt16;          # slots that it leads, with a majority of their voters
  short @3 :UInt16;        # those of them with fewer live copies than asked for
  stranded @4 :UInt16;     # slots without a majority that would go on here
  strandedKeys @5 :UInt64;
  left @6 :UInt16;         # slots still to be moved from here
  moved @7 :UInt32;        # slots moved since the first of these
  movedBytes @8 :UInt64;
  secondsLeft @9 :UInt32;  # until the last of them is, about; 0: not known
  keys @10 :UInt64;
  memory @11 :UInt64;      # bytes
  memoryMax @12 :UInt64;   # bytes; 0: no limit
  evicts @13 :Bool;        # at that limit it makes room, and refuses no write
  loading @14 :Bool;       # it reads its log
  diskTrouble @15 :UInt8;  # 0: none, 1: late, 2: full, 3: failing
  measured @16 :Bool;      # it tells the four below, each of the last second
  commandsPerSecond @17 :UInt32;
  p50Micros @18 :UInt32;
  p99Micros @19 :UInt32;
  connections @20 :UInt32;
  ails @21 :Bool;          # its disk is so bad that others are to lead its slots
  databases @22 :List(UInt64); # of each whole one with keys that it leads: number less 16, keys,
                           # bytes
  lasting @23 :UInt64;     # bytes of `memory` that are never evicted
  underReplicated @24 :UInt16; # those of `short` that are known to lack a complete replica
  # Each list names up to 8 members by the upper 32 bits of their ids, with the lowest bit set.
  behind @25 :List(UInt32); # their replica of a slot led here is incomplete or out of reach
  noTcp @26 :List(UInt32);  # the sender cannot open a link to them, though they run
  noUdp @27 :List(UInt32);  # they answer no heartbeat of the sender, though they run
  stalled @28 :Bool;       # one of its shards has not run for seconds
}

struct Support {
  sent @0 :UInt64;
  epoch @1 :UInt64;        # under which the receiver is supported; 0: it did not ask for that
}

# A heartbeat, the answer to one, or both at once: every node says this to each other one several
# times a second, so that each byte counts.
struct Beat {
  pair @0 :UInt64;         # who speaks to whom: the upper halves of the ids of sender, receiver and
                           # cluster, rotated left by 0, 21 and 42 bits, combined by exclusive or
  sent @1 :UInt64;         # of a heartbeat: the sender's time in milliseconds; 0: it is none
  answers @2 :UInt64;      # `sent` of the heartbeat that this answers; 0: it answers none
  epoch @3 :UInt32;        # as in Support
  asks @4 :Bool;           # as in Heartbeat
  report @5 :Report;       # absent: as the receiver has it
}

struct PingRequest {
  sequence @0 :UInt32;
  target @1 :Id;
  address @2 :Address;
}

struct Join {
  expect @0 :UInt16;       # nodes that make a cluster; 0: takes no part in making one
  answer @1 :Bool;         # answers a join: do not answer again
  promised @2 :Ballot;     # the sender supports nothing below this ballot
  accepted @3 :Ballot;     # the ballot in which it last accepted a cluster; round 0: none
  cluster @4 :Id;          # the cluster that it accepted
  proposed @5 :Id;         # the cluster that it proposes in the ballot it promised; zero: none
  wanted @6 :Id;           # the cluster that it wants into; zero: it has heard of none
}

struct Ballot {
  round @0 :UInt32;
  node @1 :Id;
}

struct Refuse {
  union {
    nameTaken @0 :Address; # a live node at that address has your name
    stale @1 :UInt64;      # your name was here with this generation: yours must be higher
    version @2 :Versions;  # what all members speak; you speak none of it
    full @3 :UInt32;       # the cluster has so many members and takes no more
    unlisted @4 :Void;     # you come back with entries, and the cluster went on without knowing you
  }
}

struct Ranges {
  digests @0 :List(UInt64);  # of each range of the sender's members
  answer @1 :Bool;         # answers the ranges of the receiver: do not answer with yours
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
  said @5 :State;          # what the member last said of itself: joining, alive, leaving or left
  peer @6 :Address;
  client @7 :Address;
  admin @8 :Address;
  zone @9 :Text;
  weight @10 :UInt16;
  shards @11 :UInt16;
  protocolMin @12 :UInt16;
  protocolMax @13 :UInt16;
  features @14 :UInt64;
  clusterClient @15 :Address;  # where cluster clients reach it
  accusers @16 :List(Id);  # who found it silent, while it is suspect
  copies @17 :UInt8;       # of each slot, as it asks for
  returns @18 :Bool;       # it leaves, or has left, to be started anew under its name
}

enum State {
  joining @0;
  alive @1;
  leaving @2;
  suspect @3;
  dead @4;
  left @5;
}
