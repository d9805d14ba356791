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
}

type PlainId =
  | "everyone" | "summary"
  | "asked" | "cluster" | "consequence" | "databases" | "disk" | "events" | "failure" | "findings"
  | "latency" | "located" | "members" | "moves" | "no" | "origin" | "pause" | "rate" | "refusal"
  | "slowlog" | "state" | "totals" | "verdict" | "yes" | "errors" | "evictions" | "hits" | "hot"
  | "hot-slots" | "survival" | "local" | "egress";

type Attributes = Record<string, string | number | boolean>;

/** Falsy children are left out. */
type Child = Node | string | false | 0 | null | undefined;
type Content = Child | Child[];

/** What a badge can show. */
type State = Grade | MemberState | DiskState | "UNKNOWN" | "paused" | "stopping" | "retired";

/** The replies to one round of requests. */
interface Survey {
  activity: ActivityReply;
  cluster: ClusterReply;
  health: Verdict;
  members: MemberStatus[];
  ring: RingReply;
  /** The current leaders. */
  present: SlotRangeStatus[];
  /** The intended leaders. */
  next: (RangeStatus & SlotRangeStatus)[];
  events: ClusterEvent[];
  slowlog: SlowEntry[];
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
  /** Whether a large cluster lists all its members. */
  listsAll: boolean;
  located: Located | null;
}
