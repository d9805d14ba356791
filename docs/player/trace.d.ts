// The format of a trace, which tests/sim/scenario/recording.rs writes, and the player's own types.
// Nodes are named by one letter. Times count from the moment at which the cluster had formed.

interface Trace {
  format: 1;
  /** The lines of the scenario. */
  source: string[];
  events: TraceEvent[];
  failure: { line: number; cause: string } | null;
  /** The edit that made the bug. Only the stories' own traces have it. */
  bug?: { file: string; diff: string };
}

/** Has exactly one of the optional fields. */
interface TraceEvent {
  micros: number;
  /** The scenario has reached this line. */
  line?: Line;
  message?: Message;
  /** The parts of the state that have changed. */
  state?: Partial<State>;
}

interface Line {
  number: number;
  text: string;
}

interface Message {
  /** Such as `A`, `A.shard1`, `A.disk` or `client`. */
  from: string;
  to: string;
  /** As in a transcript. */
  text: string;
  blocked: boolean;
}

interface State {
  nodes: Record<string, { runs: boolean; starts: number }>;
  /** Such as `AB`. */
  cuts: string[];
  /** What each running node believes about each member. */
  views: Record<string, Record<string, { state: string; incarnation: number }>>;
  keys: Key[];
  /** For each slot, the node that should lead it according to the first running node, or `-`. */
  primaries: string;
  /** For each slot, the node that leads it under a lease, or `-`. */
  leaders: string;
  /** The number of replicas on each running node. */
  held: Record<string, number>;
}

interface Key {
  name: string;
  slot: number;
  /** The nodes that should hold the slot, the leader first. */
  owners: string[];
  replicas: Record<string, Replica>;
}

interface Replica {
  role: "leader" | "follower" | "learner";
  term: number;
  version: string;
  committed: boolean;
  value: string | null;
  locked: boolean;
  /** When the lease ends, in microseconds; null if the replica does not serve. */
  lease: number | "unlimited" | "expired" | null;
}

interface Moment {
  micros: number;
  state: State;
}

interface Step {
  sentence: string;
  /** The scenario's line. */
  line: number;
  messages: Message[];
  /** The states through which the step passes. Only a step in which time passes has several. */
  moments: Moment[];
  tone?: "good" | "bad";
}

/** What is on the screen. */
interface Frame extends Moment {
  step: Step;
  /** How much of the step has been played, from 0 to 1. */
  progress: number;
  /** The state before the step, and the first state of the story. */
  before: State;
  initial: State;
  /** All nodes of the story, also those that have yet to join. */
  names: string[];
}

/** What a sentence about a message may use. */
interface Sending {
  /** The senders and the receivers, each as a phrase such as `B and C`. */
  from: string;
  to: string;
  /** The watched key that the message concerns. */
  key: Key | undefined;
  /** Such as `the slot of x`. */
  slot: string;
  /** What the receiver has last sent to the sender. */
  asked: string;
}
