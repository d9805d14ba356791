// Types that the scripts of the page share.

/** The elements of index.html that the scripts use, by id. */
interface Elements extends Record<PlainId, HTMLElement> {
  key: HTMLInputElement;
  locate: HTMLFormElement;
  login: HTMLFormElement;
  progress: HTMLProgressElement;
  question: HTMLDialogElement;
  ring: SVGSVGElement;
  token: HTMLInputElement;
  user: HTMLInputElement;
  password: HTMLInputElement;
}

type PlainId =
  | "details" | "rebalancing" | "summary"
  | "asked" | "cluster" | "consequence" | "databases" | "disk" | "events" | "failure" | "findings"
  | "latency" | "located" | "members" | "moves" | "no" | "origin" | "pause" | "rate" | "refusal"
  | "slowlog" | "state" | "totals" | "verdict" | "yes" | "errors" | "evictions" | "hits" | "hot"
  | "hot-slots" | "survival" | "local" | "egress" | "credentials";

type Attributes = Record<string, string | number | boolean>;

/** Falsy children are left out. */
type Child = Node | string | false | 0 | null | undefined;
type Content = Child | Child[];

/** What a badge can show. */
type State = Grade | MemberState | DiskState | "UNKNOWN" | "paused" | "stopping" | "retired";

/** The replies to one round of requests. */
interface Replies {
  activity: ActivityReply;
  cluster: ClusterReply;
  overview: Overview;
  ring: RingReply;
  slowlog: SlowEntry[];
}

/** What the panels draw. */
interface Survey extends Omit<Replies, "overview"> {
  health: Verdict;
  summary: Summary;
  members: Member[];
  /** The number of slots that can be read. */
  served: number;
  /** An estimate, since nodes report at different times; null unless every slot is served. */
  keys: number | null;
  /** The current leaders. */
  present: SlotRangeStatus[];
  /** The intended leaders. */
  next: (RangeStatus & SlotRangeStatus)[];
  /** Newest first. */
  events: TimedEvent[];
}

interface Member extends MemberStatus {
  /** Its report, if it answers. */
  node?: NodeHealth;
  held?: HeldReplicas;
  /** Its state as `piccolo status` prints it. */
  word: State;
  /** Empty if the state says it all. */
  note: string;
  isUp: boolean;
  /** The number of slots that it should lead. */
  slotsAssigned: number;
}

interface TimedEvent extends ClusterEvent {
  /** In Unix milliseconds. */
  at: number;
  /** Only in an event about a member. */
  member?: string;
  state?: string;
}

/** What a chart draws: at least one sample, and the events that it marks. */
interface Timeline {
  samples: Sample[];
  events: TimedEvent[];
  /** The percentage of the chart's width that an event's label needs; absent for no labels. */
  labelPercent?: number;
}

type Series = "rate" | "p50" | "p99" | "hits" | "evictions" | "errors" | "local" | "egress";

/** The load at `at`, in Unix milliseconds. `hits` and `local` are in percent, or NaN. */
interface Sample extends Record<Series, number> {
  at: number;
}

/** The result of looking up a key. */
type Located = LocateReply | { failure: string; slot?: undefined };

interface PageState {
  seen: Survey | null;
  samples: Sample[];
  chosen: string | null;
  located: Located | null;
}
