//! Tests that random scripts, aborted after each of their calls, leave their slot unchanged.

use std::sync::Arc;
use std::time::Duration;

use piccolo_resp::Reply;
use piccolo_ring::group::Cursor;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{ClusterId, Slot, Version};
use piccolo_schema::link::RequestKind;
use piccolo_schema::time::UnixMillis;
use piccolo_store::apply::apply;
use piccolo_store::keyspace::{Changes, Keyspace};
use piccolo_store::{KeyHasher, Tables};

use crate::run::Execution;
use crate::script::ScriptingState;

const HASHER: KeyHasher = KeyHasher::new(ClusterId(7));
const SEEDS: u64 = 4;
const ROUNDS: usize = 4;
const CALLS: usize = 20;

/// A script that calls each command in ARGV, given as a line of words.
const CALL_ALL: &str = "for _, line in ipairs(ARGV) do
    local words = {}
    for word in line:gmatch('%S+') do words[#words + 1] = word end
    redis.pcall(unpack(words))
end ";

/// Three ways to abort a script: the time limit, the memory limit, and a refused call.
const ABORTS: [&str; 3] = ["while true do end", "('x'):rep(2^29):len()", "redis.call('flushall')"];

/// A key's first letter is its type, and its digit its size.
const FILL: &str = "
    for size, count in ipairs({ 3, 140 }) do
        local function key(letter) return '{k}' .. letter .. size end
        for n = 1, count do
            redis.call('hset', key('h'), n, n)
            redis.call('rpush', key('l'), n)
            redis.call('sadd', key('s'), n)
            redis.call('zadd', key('z'), n, n)
            redis.call('xadd', key('x'), n, 'f', n)
        end
        local items = ('{\"n\":1,\"s\":\"' .. ('x'):rep(30) .. '\"},'):rep(count)
        redis.call('json.set', key('j'), '$', '[' .. items .. '0]')
        if size == 2 then
            -- A hash of short fields could stay small.
            redis.call('hset', key('h'), 'long', ('x'):rep(5000))
            redis.call('hdel', key('h'), 'long')
        end
        redis.call('xgroup', 'create', key('x'), 'g', 0)
        redis.call('xreadgroup', 'group', 'g', 'c', 'count', count - 1, 'streams', key('x'), '>')
    end
    redis.call('hset', '{k}h2', 'long', ('x'):rep(65))
    redis.call('set', '{k}v1', 7, 'px', 3)
    redis.call('setrange', '{k}v2', 400, 'x')
    redis.call('setrange', '{k}v3', 2^18, 'x')";

/// A capital letter is a key of that type, `K` any key, `#` a number and `_` a small one.
const COMMANDS: &str = "set V #|set K # px _|set V # keepttl|getdel V|getex V px #|incr V|\
    append V #|append V #|setrange V # #|setrange V 390 ############|setbit V # 1|mset K # K #|\
    bitfield V incrby u8 # 3|bitop not V {k}v2|get K|del K|unlink K K|pexpire K _|pexpire K 9#|\
    persist K|rename K K|rename L L|rename X X|rename H K|\
    rename V K|renamenx K K|copy K K replace|move K 1|copy K K db 1|select 1|select 0|\
    hset H # # # #|hdel H # #|hincrby H # 1|hpexpire H _ fields 2 _ #|hpersist H fields 1 _|\
    hsetex H px # fields 2 _ # # #|hgetex H px # fields 1 _|hgetdel H fields 2 _ #|\
    rpush L # #|lpush L #|lpop L _|rpop L _|lpop L 999|ltrim L _ -2|lset L _ #|lrem L 0 #|\
    linsert L before # #|lmove L L left right|sadd S # #|srem S # #|spop S _|spop S 999|\
    smove S S #|sunionstore S S S|sinterstore K S S|zadd Z # #|zrem Z #|zincrby Z # #|\
    zpopmin Z _|zremrangebyrank Z _ #|zremrangebyrank Z 0 -1|zunionstore Z 2 Z Z|\
    sort L store L|xadd X * f #|xadd X maxlen # * f #|xdel X #|xtrim X maxlen #|xack X g # #|\
    xreadgroup group g d count _ streams X >|xautoclaim X g d 0 # count _|xsetid X 9999999#|\
    msetex 2 K # K # px _|increx V ubound # px _|bitop one V {k}v1 {k}v2|xadd X idmp p _ * f #|\
    xcfgset X idmp-maxsize _|xdelex X delref ids 2 # #|xackdel X g acked ids 1 #|\
    xnack X g fail ids 1 #|xtrim X delref maxlen #|xreadgroup group g d claim 0 streams X >|\
    json.set J $ [#]|json.set J $[#].n #|json.del J $[_:#]|json.arrinsert J $ _ #|json.del J|\
    json.mset J $[0] # J $[1] #|xgroup delconsumer X g c|xgroup destroy X g|\
    xgroup create X e $ mkstream|flushdb";

struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 += 1;
        HASHER.hash(&self.0.to_le_bytes()) as usize % end
    }

    fn command(&mut self) -> String {
        let forms: Vec<&str> = COMMANDS.split('|').collect();
        let form = forms[self.below(forms.len())];
        let fill = |letter| match letter {
            '#' => self.below(150).to_string(),
            '_' => (1 + self.below(9)).to_string(),
            'K' => format!("{{k}}{}{}", b"vhlszxj"[self.below(7)] as char, 1 + self.below(2)),
            'V' => format!("{{k}}v{}", 1 + self.below(3)),
            'A'..='Z' => {
                format!("{{k}}{}{}", letter.to_ascii_lowercase(), [1, 2, 2][self.below(3)])
            }
            _ => letter.to_string(),
        };
        form.chars().map(fill).collect()
    }
}

/// A leader's slot, a follower, and a snapshot of the slot in progress.
struct Group {
    database: Database,
    scripts: ScriptingState,
    version: Version,
    now: UnixMillis,
    leader: Tables,
    follower: Tables,
    snapshot: Tables,
    cursor: Cursor,
}

impl Group {
    fn new(database: u8) -> Self {
        piccolo_store::collection::testing::use_small_pages();
        let mut group = Self {
            database: Database::new(database).unwrap(),
            scripts: ScriptingState::new(0, UnixMillis(0), Arc::default(), Arc::default()),
            version: Version::ZERO,
            now: UnixMillis(1000),
            leader: Tables::new(),
            follower: Tables::new(),
            snapshot: Tables::new(),
            cursor: Cursor::START,
        };
        group.execute(RequestKind::Command, &encode(["eval", FILL, "0"]));
        for key in [b"{k}h2", b"{k}l2", b"{k}s2", b"{k}z2", b"{k}x2", b"{k}j2"] {
            let collection = group.leader.selected.collection(HASHER.hash(key), key);
            assert!(collection.unwrap().unwrap().is_large());
        }
        // Without a clock, this limit means about 5000 steps.
        group.scripts.timer.time_limit.max = Duration::from_millis(30);
        group
    }

    /// Returns the reply, and whether there was a change.
    fn execute(&mut self, kind: RequestKind, body: &[u8]) -> (String, bool) {
        let (mut changes, mut reply) = (Changes::default(), Vec::new());
        let (slot, version): (Slot, _) = (self.database.home(b"{k}"), self.version.next());
        let mut keyspace =
            Keyspace::new(&mut self.leader, HASHER, self.now, version, Some(&mut changes));
        keyspace.select(self.database);
        let (argument_spans, scripts) = (&mut Vec::new(), &mut self.scripts);
        Execution { slot, body, oom_error: None, argument_spans, scripts }.run(
            kind,
            &mut keyspace,
            &mut Reply::new(&mut reply, false),
        );
        let is_dirty = keyspace.dirty();
        assert!(is_dirty || keyspace.take_cleared().is_empty() && changes.records.is_empty());
        self.scripts.end_execution(&mut self.now);
        if is_dirty {
            self.version = version;
        }
        receive(&mut self.follower, &changes.records);
        receive(
            &mut self.snapshot,
            &changes.records_behind_cursor(&self.leader, &HASHER, self.cursor),
        );
        (String::from_utf8_lossy(&reply).into_owned(), is_dirty)
    }

    /// Sends one chunk. If the snapshot is then complete, returns its digest and starts another.
    fn send_chunk(&mut self) -> Option<u64> {
        let mut chunk = Vec::new();
        let next = self.leader.write_chunk(&HASHER, self.cursor, 300, &mut chunk);
        receive(&mut self.snapshot, &chunk);
        self.cursor = next.unwrap_or(Cursor::START);
        next.is_none().then(|| std::mem::take(&mut self.snapshot).digest(&HASHER))
    }

    /// The snapshot's next chunk and cursor, which depend on a collection's place counters.
    fn next_chunk(&self) -> (Vec<u8>, Option<Cursor>) {
        let mut chunk = Vec::new();
        let next = self.leader.write_chunk(&HASHER, self.cursor, 300, &mut chunk);
        (chunk, next)
    }
}

fn receive(replica: &mut Tables, records: &[u8]) {
    apply(replica, HASHER, &records.to_vec().into(), &mut Vec::new()).unwrap();
}

fn encode<'a>(words: impl IntoIterator<Item = &'a str>) -> Vec<u8> {
    let (words, mut bytes) = (Vec::from_iter(words), Vec::new());
    let mut reply = Reply::new(&mut bytes, false);
    reply.array(words.len());
    for word in words {
        reply.bulk(word.as_bytes());
    }
    bytes
}

fn eval(calls: &[String], end: &str) -> Vec<u8> {
    let text = format!("{CALL_ALL} local _ = 0; {end}");
    encode(["eval", &text, "1", "{k}"].into_iter().chain(calls.iter().map(String::as_str)))
}

/// A transaction of simple commands, a script that succeeds, one that is aborted, and a final SET.
fn transaction(calls: &[String], end: &str) -> Vec<u8> {
    let (simple, calls) = calls.split_at(calls.len() / 3);
    let (first, second) = calls.split_at(calls.len() / 2);
    let simple = simple.iter().flat_map(|line| encode(line.split(' '))).collect();
    [simple, eval(first, ""), eval(second, end), encode(["set", "{k}v1", "late"])].concat()
}

/// Returns whether a script was aborted while the snapshot's cursor was inside a collection.
fn run_seed(seed: u64) -> bool {
    let (random, mut was_inside) = (&mut Random(seed << 32), false);
    let mut group = Group::new([0, 16][seed as usize % 2]);
    for _ in 0..ROUNDS {
        let calls: Vec<String> = (0..CALLS).map(|_| random.command()).collect();
        let digest = group.leader.digest(&HASHER);
        assert_eq!(group.follower.digest(&HASHER), digest);
        for count in 1..=CALLS {
            let (calls, end) = (&calls[..count], ABORTS[random.below(ABORTS.len())]);
            let replay = format!("{calls:?}\nreplay: PICCOLO_SEED={seed} cargo test --lib undo");
            let inside = (group.cursor.place > 0).then(|| group.next_chunk());
            let (reply, is_dirty) = match random.below(3) {
                0 => group.execute(RequestKind::Unit, &transaction(calls, end)),
                _ => group.execute(RequestKind::Command, &eval(calls, end)),
            };
            assert!(reply.starts_with('-') && !is_dirty, "{reply} {replay}");
            assert_eq!(group.leader.digest(&HASHER), digest, "{replay}");
            was_inside |= inside.is_some();
            assert!(inside.is_none_or(|chunk| chunk == group.next_chunk()), "{replay}");
            assert!(group.send_chunk().is_none_or(|replica| replica == digest), "{replay}");
        }
        group.execute(RequestKind::Command, &eval(&calls[..CALLS / 4], ""));
        group.now.0 += 2;
    }
    let replica = std::iter::repeat_with(|| group.send_chunk()).flatten().next();
    assert_eq!(replica, Some(group.leader.digest(&HASHER)), "PICCOLO_SEED={seed}");
    was_inside
}

#[test]
fn scripts_aborted_at_every_call_leave_an_equal_digest_also_under_a_snapshot() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let all = 0..number("PICCOLO_SEEDS").unwrap_or(SEEDS);
    let seeds = number("PICCOLO_SEED").map_or(all, |seed| seed..seed + 1);
    assert!(seeds.filter(|seed| run_seed(*seed)).count() > 0, "no snapshot stood in a collection");
}

#[test]
fn writes_of_hyperloglogs_geo_indexes_and_restore_are_undone_and_replicated() {
    let mut group = Group::new(16);
    let elements: Vec<_> = (0..2500).map(|it| it.to_string()).collect();
    let fill = encode(["pfadd", "dense"].into_iter().chain(elements.iter().map(String::as_str)));
    group.execute(RequestKind::Command, &fill);
    for arguments in [
        "'pfcount', 'dense'",
        "'pfadd', 'dense', 'a', 'b', 'c'",
        "'pfadd', 'sparse', 'd'",
        "'pfmerge', 'sparse', 'dense'",
        "'geoadd', '{k}z2', 1, 1, 7",
        "'georadius', '{k}z2', 1, 1, 9, 'km', 'store', '{k}l2'",
        "'restore', '{k}h2', 9, redis.call('dump', '{k}x2'), 'replace'",
    ] {
        let before = group.leader.digest(&HASHER);
        for end in [ABORTS[0], ""] {
            group.execute(
                RequestKind::Command,
                &eval(&[], &format!("redis.call({arguments}) {end}")),
            );
            let after = group.leader.digest(&HASHER);
            assert_eq!(after != before, end.is_empty(), "{arguments}");
            assert_eq!(group.follower.digest(&HASHER), after, "{arguments}");
        }
    }
}

#[test]
fn undo_log_size_depends_on_the_writes_and_not_on_value_sizes() {
    let mut group = Group::new(16);
    let version = group.version.next();
    let mut keyspace = Keyspace::new(&mut group.leader, HASHER, group.now, version, None);
    keyspace.begin_undo_log(None);
    let [long, list, other] = [&b"{k}v3"[..], b"{k}x2", b"other"].map(|name| keyspace.key(name));
    for _ in 0..100 {
        keyspace.put(other, &[1; 1000], None);
    }
    keyspace.patch(long, 5, b"new");
    keyspace.remove(long);
    let moved = keyspace.take_collection(list, false).unwrap();
    keyspace.put_collection(other, moved, None);
    keyspace.remove(other);
    assert!(keyspace.undo_bytes() < 1500, "{}", keyspace.undo_bytes());
}

#[test]
fn metadata_and_the_eviction_policy_are_restored() {
    let mut tables = Tables::new();
    let first = Version::ZERO.next();
    let mut keyspace = Keyspace::new(&mut tables, HASHER, UnixMillis(0), first, None);
    let keys = [b"a", b"b", b"c"].map(|name| keyspace.key(name));
    for (key, bytes) in keys.into_iter().zip([1, 1000, 1 << 18]) {
        keyspace.put_meta(key, &vec![7; bytes], b"text/plain", Some(UnixMillis(9)));
    }
    let digest = tables.digest(&HASHER);
    let mut keyspace = Keyspace::new(&mut tables, HASHER, UnixMillis(0), first.next(), None);
    let policy = keyspace.policy();
    keyspace.begin_undo_log(None);
    for key in keys {
        keyspace.patch(key, 999, b"longer");
        keyspace.get(key);
        assert_eq!((keyspace.use_count(key), keyspace.policy()), (Some(0), policy));
        keyspace.put(key, b"", None);
    }
    keyspace.undo();
    keyspace.end_undo_log();
    assert_eq!(keyspace.policy(), policy);
    assert_eq!(tables.digest(&HASHER), digest);
}
