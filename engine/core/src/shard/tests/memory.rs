//! The memory limit applies to the whole node, however its keys are spread over its shards.

use super::node::Node;

const LIMIT: usize = 2 << 20;
const VALUE_BYTES: usize = 5000;

/// The number of values that fill the node.
const FITTING: usize = LIMIT / VALUE_BYTES;

impl Node {
    fn with_limit(policy: &str) -> Self {
        let mut node = Self::new();
        node.run(&format!("CONFIG SET maxmemory {LIMIT} maxmemory-policy {policy}"));
        node
    }

    /// Sends a command in which `#` stands for a value.
    fn write(&mut self, line: &str) -> String {
        self.call(0, &line.replace('#', &"v".repeat(VALUE_BYTES)))
    }

    /// Sends the commands `count` times, with `N` replaced by a counter. Asserts that none is
    /// refused and that the limit holds.
    fn fill(&mut self, count: usize, lines: &[&str]) {
        for number in 0..count {
            for line in lines {
                let reply = self.write(&line.replace('N', &number.to_string()));
                assert!(!reply.starts_with('-'), "{line}, {number}: {reply}");
                let held = self.held();
                assert!(held[0] + held[1] < LIMIT + LIMIT / 10, "{line}, {number}: {held:?}");
            }
        }
    }

    fn held(&self) -> [usize; 2] {
        self.shards.each_ref().map(|shard| shard.env.context.counters.entry_and_byte_totals.bytes())
    }
}

#[test]
fn one_shard_may_use_what_the_other_leaves() {
    for policy in ["noeviction", "allkeys-lru"] {
        let mut node = Node::with_limit(policy);
        node.fill(FITTING * 3 / 4, &["RPUSH k #"]);
        node.fill(100, &["SET other:N 1"]);
        assert_eq!(node.call(0, "LLEN k"), format!(":{}\r\n", FITTING * 3 / 4), "{policy}");
        assert_eq!(node.call(0, "DBSIZE"), ":101\r\n", "{policy}");
    }
}

#[test]
fn the_index_that_a_read_builds_counts_until_its_document_is_deleted() {
    let mut node = Node::with_limit("noeviction");
    let uncounted = |node: &Node| {
        node.shards[0].env.context.measure_memory() - node.held().iter().sum::<usize>()
    };
    let members: Vec<_> = (0..3000).map(|it| format!(r#""{it}":0"#)).collect();
    assert_eq!(node.call(0, &format!("JSON.SET k $ '{{{}}}'", members.join(","))), "+OK\r\n");
    assert_eq!(uncounted(&node), 0);
    assert_eq!(node.call(0, "JSON.GET k .2900"), "$1\r\n0\r\n");
    assert!(uncounted(&node) > 4 * 3000);
    assert_eq!(node.call(0, "DEL k"), ":1\r\n");
    assert_eq!(uncounted(&node), 0);
}

#[test]
fn a_value_may_be_longer_than_an_equal_part_of_the_limit() {
    let mut node = Node::with_limit("allkeys-lru");
    assert_eq!(node.call(0, "SETRANGE k 1500000 x"), ":1500001\r\n");
    assert_eq!(node.call(0, "EXISTS k"), ":1\r\n");
}

#[test]
fn the_reserve_of_a_string_near_the_limit_evicts_nothing() {
    let mut node = Node::with_limit("allkeys-lru");
    assert_eq!(node.call(0, "SETRANGE k 1880000 x"), ":1880001\r\n");
    node.fill(10, &["SET other:N 1"]);
    assert_eq!(node.call(0, "DBSIZE"), ":11\r\n");
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_full_node_refuses_in_every_shard_and_gives_advice_that_fits() {
    for (policy, database, advice) in [
        ("noeviction", 0, "enable eviction"),
        ("volatile-lru", 0, "only keys with a time to live"),
        ("noeviction", 16, "never evicted"),
        ("allkeys-lru", 16, "never evicted"),
    ] {
        let mut node = Node::with_limit(policy);
        node.call(0, &format!("SELECT {database}"));
        let taken = (0..2 * FITTING).filter(|_| node.write("RPUSH k #").starts_with(':')).count();
        assert!((FITTING * 95 / 100..FITTING * 105 / 100).contains(&taken), "{policy}: {taken}");
        node.run("SLEEP; PING");
        for line in ["SET k1 1", "SET {k}1 1", "MSET k1 1 {k}1 1"] {
            let reply = node.write(line);
            assert!(reply.starts_with("-OOM") && reply.contains(advice), "{policy}: {reply}");
        }
        node.call(0, "DEL k");
        assert_eq!(node.write("SET k1 #"), "+OK\r\n", "{policy}");
    }
}

#[test]
fn a_shard_evicts_for_one_that_has_nothing_to_evict() {
    let mut node = Node::with_limit("volatile-lru");
    node.fill(FITTING, &["SET {k1}N # EX 999"]);
    node.fill(FITTING * 9 / 10, &["RPUSH k #"]);
    assert_eq!(node.call(0, "LLEN k"), format!(":{}\r\n", FITTING * 9 / 10));
}

#[test]
fn a_shard_full_of_unused_keys_gives_way_to_the_other() {
    let mut node = Node::with_limit("allkeys-lru");
    node.fill(FITTING, &["SET {k}N #"]);
    node.fill(FITTING, &["SET {k1}N #"]);
    let [new, old] = node.held();
    assert!(new > old && new + old > LIMIT * 9 / 10, "{new} and {old} bytes");
}

#[test]
fn a_used_list_stays_while_the_other_shard_has_unused_keys() {
    let mut node = Node::with_limit("allkeys-lru");
    node.fill(FITTING, &["SET {k1}old:N #"]);
    node.fill(FITTING * 3 / 4, &["RPUSH k #", "SET {k1}N #"]);
    assert_eq!(node.call(0, "LLEN k"), format!(":{}\r\n", FITTING * 3 / 4));
}

#[test]
fn a_lowered_limit_evicts_no_more_than_it_must() {
    let mut node = Node::with_limit("allkeys-lru");
    node.fill(FITTING * 9 / 10, &["SET N #"]);
    node.run(&format!("CONFIG SET maxmemory {}", LIMIT / 2));
    (0..20).for_each(|_| node.run("SLEEP; PING"));
    let held: usize = node.held().iter().sum();
    assert!((LIMIT * 45 / 100..=LIMIT / 2).contains(&held), "{held} bytes");
}
