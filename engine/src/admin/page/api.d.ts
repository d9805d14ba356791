// The JSON of the admin API, as far as the page reads it. Each type is named after the Rust type
// that is serialized: see engine/admin-api, engine/src/admin and engine/core/src/stats/slowlog.rs.

/** The reply at each path under `/v1/`. */
interface AdminApi {
  "cluster?overview=true": ClusterReply & { overview: Overview };
  "cluster/activity": ActivityReply;
  "cluster/moves/pause": { paused: true };
  "cluster/moves/resume": { paused: false };
  "cluster/ring": RingReply;
  "node/slowlog": SlowEntry[];
  [path: `cluster/members/${string}`]: { removing: string };
  [path: `cluster/ring/locate?key=${string}`]: LocateReply;
}

/** The body of an error reply; a proxy may send something else. */
interface Problem {
  detail?: string;
}

interface Overview {
  health: Verdict;
  /** Release 0.7.0 does not report it. */
  summary?: Summary;
  members: MemberStatus[];
  slots: SlotRangeStatus[];
  slots_served: number;
  events: ClusterEvent[];
}

interface ClusterReply {
  hints?: string[];
  held?: Record<string, HeldReplicas | undefined>;
  home?: { node: string; reason: string };
  security_warnings: string[];
  locator?: { key_groups: string[]; single_slot_databases: number[] };
  shared_slot?: { leader: string; keys: number; bytes: number };
  cache?: { active_nodes: number };
  growth?: { text: string; is_needed: boolean };
  survival?: { node: { text: string }; zone: { text: string } | null; worker?: { text: string } };
  cluster: string | null;
  seen_by: string;
  ring_digest: string;
  copies: number;
  moves: MovesReply;
  nodes: NodeHealth[];
  unreachable?: string[];
  links_down?: { from: string; to: string }[];
  disk?: DiskStatus;
}

type HeldReplicas = Record<"slots" | "keys", number>;

interface ActivityReply {
  per_second: ActivityCounts;
  total: ActivityCounts;
  node_per_second: TrafficCounts;
  node_total: TrafficCounts;
  hot_keys: HotKeyStatus[];
  hot_key_texts: string[];
  hot_slots: HotSlotStatus[];
  hot_keys_hidden_because: string | null;
  missing: string[];
}

type ActivityCounts = Record<"hits" | "misses" | "evictions" | "errors", number>;

type TrafficCounts = Record<"reads" | "forwarded_reads" | "cross_zone_sent_bytes", number>;

interface HotKeyStatus {
  key: string;
  truncated: boolean;
  database: number;
  node: string;
  accesses: number;
  share: number;
}

interface HotSlotStatus {
  slot: number;
  node: string;
  accesses_per_second: number;
  share: number;
}

interface MovesReply {
  paused: boolean;
  slots_left: number;
  slots_done: number;
  bytes_done: number;
  seconds_left: number | null;
}

interface NodeHealth {
  name: string;
  ready: boolean;
  loading: boolean;
  stalled: boolean;
  disk_trouble: DiskState | null;
  slots_led: number;
  keys: number;
  memory_used_bytes: number;
  /** 0 for no limit. */
  memory_limit_bytes: number;
  load: NodeLoad | null;
  databases?: WholeDatabase[];
}

interface NodeLoad {
  commands_per_second: number;
  p50_micros: number;
  p99_micros: number;
  connections: number;
}

interface WholeDatabase {
  number: number;
  keys: number;
  bytes: number;
}

type DiskState = "well" | "late" | "full" | "failing";

interface DiskStatus {
  directory: string;
  state: DiskState;
  log_bytes: number;
  free_bytes: number;
}

type MemberState =
  "joining" | "alive" | "suspect" | "dead" | "leaving" | "stopped" | "left" | "unknown";

interface MemberStatus {
  name: string;
  state: MemberState;
  joining?: boolean;
  restarted?: boolean;
  stopping?: boolean;
  retired?: boolean;
  replaced?: boolean;
  team?: number;
  client: string;
  admin: string;
  zone: string;
}

type Grade = "OK" | "DEGRADED" | "DOWN";

interface Verdict {
  state: Grade;
  findings: { state: Grade; text: string }[];
}

interface Summary {
  headline: string;
  details: string[];
}

/** `Event` in Rust; the DOM has taken that name. */
interface ClusterEvent {
  seconds_ago: number;
  text: string;
}

interface RingReply {
  digest: string;
  ranges: RangeStatus[];
  ring_leaders?: SlotRangeStatus[];
}

interface RangeStatus {
  first: number;
  last: number;
  /** The intended leader comes first. */
  owners: string[];
}

interface SlotRangeStatus {
  first: number;
  last: number;
  leader: string | null;
}

interface LocateReply {
  key: string;
  slot: number;
}

interface SlowEntry {
  unix_millis: number;
  micros: number;
  command: string;
  client: string;
}
