//! Eviction in a shard that leads every slot.

use piccolo_schema::time::{Now, UnixMillis};
use piccolo_store::Policy;

use super::*;

use super::out_of_memory::VISITS_PER_COMMAND_MAX;
use crate::shard::context::TICK_INTERVAL;
use crate::shard::testing::{configure, connect, leader, pair, show_members, wait};
use crate::shard::transport::ConnectionId;
use crate::shard::{Shard, protocol};

const LIMIT: usize = 4 << 20;

fn shard(policy: Policy) -> (Shard, ConnectionId) {
    let mut shard = leader(Now { moment: Moment(1), wall: UnixMillis(1_700_000_000_000) });
    configure(&mut shard, &Setting::MemoryMax(LIMIT));
    configure(&mut shard, &Setting::Policy(policy));
    let client = connect(&mut shard);
    (shard, client)
}

/// Sends a command, runs one turn, and returns the output for the client.
fn send_command(shard: &mut Shard, client: ConnectionId, command: &[&[u8]]) -> Vec<u8> {
    shard.received(client, &protocol::encode_command(command));
    shard.turn();
    let output = shard.output(client).to_vec();
    shard.sent(client, output.len());
    output
}

fn bytes(shard: &Shard) -> usize {
    shard.env.context.counters.entry_and_byte_totals.bytes()
}

/// Small values are evicted for large ones, and vice versa.
#[test]
#[ignore = "needs more time than `cargo test` has"]
fn every_write_is_accepted_and_the_limit_holds() {
    for policy in Policy::ALL.into_iter().filter(|policy| policy.evicts()) {
        let (mut shard, client) = shard(policy);
        let (mut written, mut number) = (0, 0_u32);
        while written < 4 * LIMIT {
            let value = vec![b'x'; if number % 2000 < 1000 { 20 } else { 9000 }];
            let set = [b"SET", &number.to_be_bytes()[..], &value, b"EX", b"9999"];
            assert_eq!(send_command(&mut shard, client, &set), b"+OK\r\n", "{policy}");
            assert!(bytes(&shard) < LIMIT + LIMIT / 20, "{policy}: {} bytes", bytes(&shard));
            (number, written) = (number + 1, written + value.len());
        }
        assert!(bytes(&shard) > LIMIT / 10 * 9, "{policy}: {} bytes", bytes(&shard));
        assert!(shard.env.context.counters.evicted_keys > 1000 && shard.probe().is_tally_correct());
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn keys_that_are_read_are_not_evicted() {
    let (mut shard, client) = shard(Policy::AllLru);
    let hot_key = |number: u32| format!("favourite:{number}").into_bytes();
    for number in 0..100 {
        send_command(&mut shard, client, &[b"SET", &hot_key(number), b"v"]);
    }
    for number in 0..100_000_u32 {
        send_command(&mut shard, client, &[b"SET", &number.to_be_bytes(), &[b'x'; 100]]);
        let read = send_command(&mut shard, client, &[b"GET", &hot_key(number % 100)]);
        assert_eq!(read, b"$1\r\nv\r\n", "after {number}");
    }
}

#[test]
fn under_lrm_only_writes_keep_a_key() {
    let (mut shard, client) = shard(Policy::AllLrm);
    let mut run = |line: &str| {
        send_command(&mut shard, client, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    };
    for line in ["SET get 1", "SET script 1", "HSET hash f 1"] {
        run(line);
    }
    let value = "x".repeat(20_000);
    for number in 1..=6 * LIMIT / value.len() {
        run(&format!("SET {number} {value}"));
        for line in ["GET get", "HGET hash f", "EVAL redis.call('get',KEYS[1]) 1 script"] {
            run(line);
        }
        for line in ["INCR written", "HINCRBY edited f 1"] {
            assert_eq!(run(line), format!(":{number}\r\n").as_bytes());
        }
    }
    assert_eq!(run("EXISTS get script hash"), b":0\r\n");
}

/// From the first eviction on, and even if all older keys were read.
#[test]
#[ignore = "needs more time than `cargo test` has"]
fn keys_that_were_just_written_are_not_evicted() {
    for (policy, prefix, read) in [
        (Policy::AllLru, "", "EXISTS"),
        (Policy::AllLru, "{one slot}", "EXISTS"),
        (Policy::VolatileLfu, "", "STRLEN"),
    ] {
        let (mut shard, client) = shard(policy);
        let key = |number: usize| format!("{prefix}{number}").into_bytes();
        let capacity = LIMIT / 2000;
        for number in 0..3 * capacity {
            send_command(&mut shard, client, &[b"SET", &key(number), &[b'x'; 2000], b"EX", b"99"]);
            let earlier = key(number.saturating_sub(capacity / 12));
            let reply = send_command(&mut shard, client, &[read.as_bytes(), &earlier]);
            assert_ne!(reply, b":0\r\n", "{policy}: after {prefix}{number}");
        }
        assert!(shard.env.context.counters.evicted_keys > capacity as u64);
    }
}

#[test]
fn keys_that_are_read_outlast_a_majority_of_keys_that_were_just_written() {
    let (mut shard, client) = shard(Policy::VolatileLru);
    send_command(&mut shard, client, &[b"SET", b"lasting", &vec![b'x'; LIMIT / 16 * 15]]);
    send_command(&mut shard, client, &[b"SET", b"read", b"v", b"EX", b"99"]);
    for number in 0..1000_u32 {
        let set = [b"SET", &number.to_be_bytes()[..], &[b'x'; 1000], b"EX", b"99"];
        assert_eq!(send_command(&mut shard, client, &set), b"+OK\r\n");
        assert_eq!(send_command(&mut shard, client, &[b"GET", b"read"]), b"$1\r\nv\r\n");
    }
    assert!(shard.env.context.counters.evicted_keys > 500);
}

/// Look-aside reads of random keys among `key_count`, in pipelines. Returns the misses.
fn look_aside(
    (shard, client): &mut (Shard, ConnectionId),
    prefix: u8,
    key_count: usize,
    read_count: usize,
) -> usize {
    let random = |draw: usize| rapidhash::v3::rapidhash_v3(&draw.to_le_bytes()) as usize;
    let mut misses = 0;
    for start in (0..read_count).step_by(20) {
        let sets = (start..start + 20).flat_map(|draw| {
            let key = format!("{prefix}:{}", random(draw) % key_count).into_bytes();
            let count_use = protocol::encode_command(&[b"TOUCH", &key]);
            [count_use, protocol::encode_command(&[b"SET", &key, &[b'x'; 1000], b"NX"])]
        });
        shard.received(*client, &sets.flatten().collect::<Vec<u8>>());
        shard.turn();
        let output = shard.output(*client).to_vec();
        shard.sent(*client, output.len());
        misses += output.windows(3).filter(|it| it == b"+OK").count();
    }
    misses
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_new_working_set_misses_about_as_often_as_in_an_empty_cache() {
    for (percent, is_full_before) in [(60, true), (75, false), (75, true), (90, false)] {
        let mut cache = shard(Policy::AllLru);
        look_aside(&mut cache, 0, usize::MAX, 5000);
        let key_count = cache.0.env.context.counters.entry_and_byte_totals.led() * percent / 100;
        if !is_full_before {
            cache = shard(Policy::AllLru);
        }
        look_aside(&mut cache, 1, key_count, 6 * key_count);
        let misses = look_aside(&mut cache, 2, key_count, 6 * key_count);
        assert!(misses <= key_count * 12 / 10, "{percent} %: {misses} misses of {key_count} keys");
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_scan_is_no_new_working_set() {
    let mut cache = shard(Policy::AllLru);
    look_aside(&mut cache, 0, 2000, 12_000);
    look_aside(&mut cache, 1, usize::MAX, 3500);
    let misses = look_aside(&mut cache, 0, 2000, 12_000);
    assert!(misses < 300, "{misses} misses");
}

/// Evicting all at once would stall a cache of a million keys for a second.
#[test]
fn a_lowered_limit_is_reached_in_short_steps_and_refuses_nothing() {
    let (mut shard, client) = shard(Policy::AllRandom);
    for number in 0..20_000_u32 {
        send_command(&mut shard, client, &[b"SET", &number.to_be_bytes(), &[b'x'; 100]]);
    }
    configure(&mut shard, &Setting::MemoryMax(LIMIT / 8));
    let (mut turns, mut before) = (0, shard.env.context.counters.evicted_keys);
    while bytes(&shard) > LIMIT / 8 {
        assert_eq!(send_command(&mut shard, client, &[b"SET", b"k", b"v"]), b"+OK\r\n");
        let evicted = shard.env.context.counters.evicted_keys - before;
        assert!(
            evicted <= (STEP_VISITS_MAX + VISITS_PER_COMMAND_MAX + 99) as u64,
            "{evicted} at once"
        );
        assert!(evicted > 200 && shard.slots.eviction.has_more_work || bytes(&shard) <= LIMIT / 8);
        (turns, before) = (turns + 1, shard.env.context.counters.evicted_keys);
    }
    assert!(turns > 5, "{turns} turns");
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn writes_are_refused_until_an_entry_becomes_evictable() {
    let (mut shard, client) = shard(Policy::VolatileLru);
    let mut refused = 0;
    for number in 0..60_000_u32 {
        let output =
            send_command(&mut shard, client, &[b"SET", &number.to_be_bytes(), &[b'x'; 100]]);
        refused += u32::from(output.starts_with(b"-OOM"));
    }
    assert!(refused > 20_000 && bytes(&shard) < LIMIT + LIMIT / 20, "{} bytes", bytes(&shard));
    assert_eq!(send_command(&mut shard, client, &[b"MULTI"]), b"+OK\r\n");
    assert!(send_command(&mut shard, client, &[b"SET", b"k", b"v"]).starts_with(b"-OOM"));
    send_command(&mut shard, client, &[b"DISCARD"]);
    for number in 0..9000_u32 {
        send_command(&mut shard, client, &[b"EXPIRE", &number.to_be_bytes(), b"9999"]);
    }
    (0..20).for_each(|_| wait(&mut shard, TICK_INTERVAL));
    assert_eq!(send_command(&mut shard, client, &[b"SET", b"k", b"v"]), b"+OK\r\n");
}

/// Each write raises the list's use count again before the clock hand returns.
#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_list_that_grows_without_pause_is_evicted_and_nothing_is_refused() {
    for (policy, writes_others) in
        [(Policy::AllLru, false), (Policy::AllLru, true), (Policy::VolatileLfu, false)]
    {
        let (mut shard, client) = shard(policy);
        for number in 0..3 * LIMIT / 10_000 {
            let mut pipeline =
                protocol::encode_command(&[b"RPUSH", b"log", &[b'x'; 1000]]).repeat(10);
            pipeline.extend(protocol::encode_command(&[b"EXPIRE", b"log", b"9999"]));
            if writes_others {
                pipeline.extend(protocol::encode_command(&[b"SET", &number.to_be_bytes(), b"v"]));
            }
            shard.received(client, &pipeline);
            shard.turn();
            let output = String::from_utf8_lossy(shard.output(client)).into_owned();
            shard.sent(client, output.len());
            assert!(!output.contains('-'), "{policy}: {output}");
            assert!(bytes(&shard) < LIMIT + LIMIT / 10, "{policy}: {} bytes", bytes(&shard));
        }
    }
}

#[test]
fn a_value_that_never_fits_evicts_nothing() {
    let (mut shard, client) = shard(Policy::AllLru);
    for number in 0..1000_u32 {
        send_command(&mut shard, client, &[b"SET", &number.to_be_bytes(), &[b'x'; 100]]);
    }
    let output = send_command(&mut shard, client, &[b"SET", b"k", &vec![b'x'; LIMIT + 1]]);
    assert!(output.starts_with(b"-OOM this write exceeds"), "{}", output.escape_ascii());
    wait(&mut shard, TICK_INTERVAL);
    let grow = [&b"SETRANGE"[..], b"k", b"4194305", b"x"];
    assert!(send_command(&mut shard, client, &grow).starts_with(b"-ERR string exceeds"));
    wait(&mut shard, TICK_INTERVAL);
    assert_eq!(send_command(&mut shard, client, &[b"DBSIZE"]), b":1000\r\n");
    assert_eq!(
        send_command(&mut shard, client, &[b"SET", b"k", &vec![b'x'; LIMIT / 2]]),
        b"+OK\r\n"
    );
}

/// The leader would accept it, and the other node would make all leaders evict for it.
#[test]
fn a_value_that_does_not_fit_another_node_evicts_nothing() {
    let (mut shard, client) = shard(Policy::AllLru);
    send_command(&mut shard, client, &[b"SET", b"small", b"v"]);
    let members = Members { least_room: Some(1 << 20), ..Members::default() };
    show_members(&mut shard, members);
    let output = send_command(&mut shard, client, &[b"SET", b"k", &vec![b'x'; LIMIT / 2]]);
    assert!(output.starts_with(b"-OOM this write exceeds"), "{}", output.escape_ascii());
    let grow = [&b"SETRANGE"[..], b"k", b"2000000", b"x"];
    assert!(send_command(&mut shard, client, &grow).starts_with(b"-ERR string exceeds"));
    assert_eq!(send_command(&mut shard, client, &[b"DBSIZE"]), b":1\r\n");
    configure(&mut shard, &Setting::Policy(Policy::Refuse));
    assert_eq!(
        send_command(&mut shard, client, &[b"SET", b"k", &vec![b'x'; LIMIT / 2]]),
        b"+OK\r\n"
    );
}

/// A command of 40 bytes adds a quarter of the limit.
#[test]
fn short_commands_that_make_long_values_stay_near_the_limit() {
    for policy in [Policy::AllLru, Policy::VolatileLru] {
        let (mut shard, client) = shard(policy);
        for number in 0..2000_u32 {
            let set = [b"SET", &number.to_be_bytes()[..], &[b'x'; 100], b"EX", b"9999"];
            send_command(&mut shard, client, &set);
        }
        let offset = (LIMIT / 4).to_string();
        for number in 0..60_u32 {
            let key = [b"long", &number.to_be_bytes()[..]].concat();
            send_command(&mut shard, client, &[b"SETRANGE", &key, offset.as_bytes(), b"x"]);
            assert!(bytes(&shard) < 2 * LIMIT, "{policy}: {} bytes", bytes(&shard));
        }
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn eviction_frees_memory_for_a_transaction() {
    let (mut shard, client) = shard(Policy::AllLfu);
    for number in 0..60_000_u32 {
        send_command(&mut shard, client, &[b"SET", &number.to_be_bytes(), &[b'x'; 100]]);
    }
    let long = vec![b'x'; 200_000];
    send_command(&mut shard, client, &[b"MULTI"]);
    for key in [b"{k}1", b"{k}2"] {
        assert_eq!(send_command(&mut shard, client, &[b"SET", key, &long]), b"+QUEUED\r\n");
    }
    assert_eq!(send_command(&mut shard, client, &[b"EXEC"]), b"*2\r\n+OK\r\n+OK\r\n");
    assert_eq!(send_command(&mut shard, client, &[b"TYPE", b"{k}1"]), b"+string\r\n");
    assert_eq!(send_command(&mut shard, client, &[b"OBJECT", b"FREQ", b"{k}1"]), b":0\r\n");
}

/// A single victim must not be taken as evidence that more exist.
#[test]
fn the_limit_holds_when_few_entries_are_evictable() {
    let (mut shard, client) = shard(Policy::VolatileLru);
    for number in 0..20_000_u32 {
        send_command(&mut shard, client, &[b"SET", &number.to_be_bytes(), &[b'x'; 100]]);
    }
    for number in 20_000..24_000_u32 {
        let (key, value) = (number.to_be_bytes(), vec![b'x'; 20_000]);
        let set = [b"SET", &key[..], &value, b"EX", b"9999"];
        send_command(&mut shard, client, &set[..if number.is_multiple_of(50) { 5 } else { 3 }]);
        assert!(bytes(&shard) < LIMIT + LIMIT / 20, "{} bytes", bytes(&shard));
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn nothing_is_refused_once_memory_is_free_again() {
    let (mut shard, client) = shard(Policy::VolatileLru);
    for number in 0..60_000_u32 {
        send_command(&mut shard, client, &[b"SET", &number.to_be_bytes(), &[b'x'; 100]]);
    }
    assert!(shard.slots.eviction.has_nothing_evictable);
    send_command(&mut shard, client, &[b"FLUSHALL"]);
    wait(&mut shard, TICK_INTERVAL);
    for number in 0..60_000_u32 {
        let set = [b"SET", &number.to_be_bytes()[..], &[b'x'; 100], b"EX", b"9999"];
        assert_eq!(send_command(&mut shard, client, &set), b"+OK\r\n", "{number}");
    }
}

/// The candidate with the shortest TTL is remembered between turns, and may lose its TTL
/// meanwhile.
#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_key_that_lost_its_ttl_is_not_evicted() {
    let (mut shard, client) = shard(Policy::VolatileTtl);
    let mut number = 0_u32;
    while shard.env.context.counters.evicted_keys == 0 {
        let set = [b"SET", &number.to_be_bytes()[..], &[b'x'; 100], b"EX", b"9999"];
        send_command(&mut shard, client, &set);
        number += 1;
    }
    for number in 0..number {
        send_command(&mut shard, client, &[b"PERSIST", &number.to_be_bytes()]);
    }
    let evicted = shard.env.context.counters.evicted_keys;
    for number in number..number + 20_000 {
        send_command(&mut shard, client, &[b"SET", &number.to_be_bytes(), &[b'x'; 100]]);
    }
    assert_eq!(shard.env.context.counters.evicted_keys, evicted);
    assert_eq!(
        shard.env.context.counters.key_hits_and_misses.hits, 0,
        "eviction counts no lookups"
    );
}

/// A shard that is full of small entries with a TTL.
fn full(policy: Policy) -> (Shard, ConnectionId) {
    let (mut shard, client) = shard(policy);
    for number in 0..5000_u32 {
        send_command(
            &mut shard,
            client,
            &[b"SET", &number.to_be_bytes(), &[b'x'; 1000], b"EX", b"99"],
        );
    }
    (shard, client)
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn long_values_are_accepted_when_all_entries_are_evictable() {
    for policy in [Policy::VolatileLru, Policy::VolatileTtl] {
        let (mut shard, client) = full(policy);
        let set = |key: u8| {
            protocol::encode_command(&[b"SET", &[key], &vec![key; 200_000], b"EX", b"999"])
        };
        shard.received(client, &(0..40).flat_map(set).collect::<Vec<u8>>());
        shard.turn();
        assert_eq!(String::from_utf8_lossy(shard.output(client)), "+OK\r\n".repeat(40));
    }
}

#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_long_value_is_not_evicted_to_free_memory_for_itself() {
    for key in [b"a", b"b", b"c"] {
        let (mut shard, client) = full(Policy::AllLru);
        send_command(&mut shard, client, &[b"SET", key, &vec![b'x'; LIMIT / 4 * 3]]);
        (0..20).for_each(|_| wait(&mut shard, TICK_INTERVAL));
        assert_eq!(send_command(&mut shard, client, &[b"EXISTS", key]), b":1\r\n");
    }
}

#[test]
fn a_value_that_never_fits_fails_the_command_in_every_slot() {
    let (mut shard, client) = shard(Policy::AllLru);
    let long = vec![b'x'; LIMIT + 1];
    assert!(
        send_command(&mut shard, client, &[b"MSET", b"a", b"1", b"b", &long]).starts_with(b"-OOM")
    );
    for queued in [&[&b"MULTI"[..]][..], &[b"SET", b"b", &long], &[b"SET", b"a", b"1"]] {
        send_command(&mut shard, client, queued);
    }
    assert!(send_command(&mut shard, client, &[b"EXEC"]).starts_with(b"-EXECABORT"));
    assert_eq!(send_command(&mut shard, client, &[b"DBSIZE"]), b":0\r\n");
}

#[test]
fn after_a_lowered_limit_only_a_lasting_excess_of_a_peer_is_evicted() {
    let (mut shard, client) = shard(Policy::AllRandom);
    for number in 0..350_u32 {
        send_command(&mut shard, client, &[b"SET", &number.to_be_bytes(), &[b'x'; 10_000]]);
    }
    let settle = |shard: &mut Shard| {
        for _ in 0..100 {
            shard.turn();
        }
        bytes(shard)
    };
    configure(&mut shard, &Setting::MemoryMax(LIMIT / 2));
    wait(&mut shard, TICK_INTERVAL);
    let fitting = settle(&mut shard);
    assert!(fitting <= LIMIT / 2);
    // The only voter stands in for a peer.
    let full = [(shard.env.context.me, 170)].into();
    let members = Members { full, ..Members::clone(&shard.env.context.members) };
    show_members(&mut shard, members);
    wait(&mut shard, TICK_INTERVAL);
    assert_eq!(settle(&mut shard), fitting);
    wait(&mut shard, PEER_REPORT_DELAY);
    assert!(settle(&mut shard) < fitting / 4 * 3);
}

#[test]
fn a_shard_does_not_evict_again_what_its_sibling_has_evicted() {
    let [mut shard, sibling] = pair(Now::default());
    configure(&mut shard, &Setting::MemoryMax(LIMIT));
    sibling.env.context.own_shared_counters().publish_bytes(LIMIT as u64);
    shard.env.context.measure_memory();
    shard.slots.eviction.lower_growth_threshold(0, LIMIT / 8);
    let bytes = shard.slots.eviction.bytes_to_evict(&shard.env.context);
    assert!((1..=LIMIT / 30).contains(&bytes), "{bytes} bytes in a node at its limit");
}
