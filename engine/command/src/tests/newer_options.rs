//! What a comparison with Redis cannot show of the newer options: time and limits.

use piccolo_store::collection::testing::steps_of;

use super::fixture::{Slot, slot};

#[test]
fn lcs_is_limited_by_the_product_of_the_lengths() {
    let mut slot = Slot { value_bytes_max: 1 << 20, ..slot() };
    slot.run("SETRANGE a 8190 x");
    slot.run("SETRANGE b 16382 y");
    slot.assert_replies(&[("LCS a b LEN", ":8190"), ("APPEND b y", ":16384")]);
    assert!(slot.run("LCS a b LEN").ends_with("Compare shorter strings"));
}

#[test]
fn claim_takes_released_entries_then_the_longest_idle_then_new_ones() {
    let mut slot = slot();
    slot.run("XGROUP CREATE s g 0 MKSTREAM");
    (1..=6).for_each(|id| _ = slot.run(&format!("XADD s {id} f v")));
    for line in [
        "XREADGROUP GROUP g c COUNT 5 STREAMS s >",
        "XCLAIM s g c 0 1",
        "XNACK s g FAIL IDS 1 5",
        "XNACK s g SILENT IDS 1 4",
        "XDEL s 2",
    ] {
        slot.run(line);
        slot.now.0 += 10;
    }
    let read = "XREADGROUP GROUP g d COUNT 1 CLAIM 40 STREAMS s >";
    for (id, idle, count) in
        [(5, 1_000_050, 1), (4, 1_000_050, 0), (3, 50, 1), (1, 40, 2), (6, 0, 0)]
    {
        assert_eq!(
            slot.run(read),
            format!("*1 *2 $1 s *1 *4 $3 {id}-0 *2 $1 f $1 v :{idle} :{count}")
        );
    }
    assert_eq!(slot.run(read), "*-1");
}

#[test]
fn an_xnack_of_too_many_ids_releases_nothing() {
    let (mut slot, group) = (slot(), "g".repeat(1024));
    slot.run("XADD s 1 f v");
    slot.run(&format!("XGROUP CREATE s {group} 0"));
    let reply = slot.run(&format!("XNACK s {group} FAIL FORCE IDS 8000{}", " 1".repeat(8000)));
    assert!(reply.contains("smaller batches"), "{reply}");
    assert!(slot.run(&format!("XPENDING s {group}")).starts_with("*4 :0"));
}

#[test]
fn an_idempotent_id_expires_before_its_record_is_removed() {
    let mut slot = slot();
    (0..20).for_each(|id| _ = slot.run(&format!("XADD s IDMP p {id} * f v")));
    slot.now.0 += 100_000;
    slot.assert_replies(&[("XADD s IDMP p 19 * f v", "$10 1000000-19")]);
    slot.now.0 += 1;
    assert!(slot.run("XINFO STREAM s").contains("pids-tracked :0 $12 iids-tracked :0"));
    for other in 0..4 {
        slot.assert_replies(&[("XADD s IDMP p 19 * f v", "$9 1100001-0")]);
        slot.run(&format!("XADD s IDMP q {other} * f v"));
    }
}

#[test]
fn the_records_of_producers_that_have_gone_do_not_accumulate() {
    let mut slot = slot();
    let sizes = [0..200, 200..1000].map(|producers| {
        for producer in producers {
            slot.run(&format!("XADD s MAXLEN 1 IDMPAUTO {producer} * f v"));
            slot.now.0 += 1000;
        }
        slot.table.bytes()
    });
    assert!(sizes[1] < 2 * sizes[0], "{sizes:?}");
}

#[test]
fn deleting_ids_does_not_search_each_group_for_each_id() {
    let ids: Vec<_> = (1..=200).rev().map(|id| format!("1-{id}")).collect();
    for command in ["XDELEX s DELREF", "XDELEX s ACKED", "XACKDEL s g DELREF", "XACKDEL s g ACKED"]
    {
        let mut slot = slot();
        slot.run("XGROUP CREATE s g 0 MKSTREAM");
        (0..=200).for_each(|_| _ = slot.run("XADD s 1-* f v"));
        slot.run("XREADGROUP GROUP g c STREAMS s >");
        (0..200).for_each(|group| _ = slot.run(&format!("XGROUP CREATE s {group} $")));
        let (_, steps) = steps_of(|| slot.run(&format!("{command} IDS 200 {}", ids.join(" "))));
        assert!((200..4000).contains(&steps), "{command}: {steps}");
    }
}

#[test]
fn pending_ids_are_found_among_fewer_or_more_pending_entries() {
    for count in [3, 300] {
        let mut slot = slot();
        slot.run("XGROUP CREATE s g 0 MKSTREAM");
        (1..=count).for_each(|id| _ = slot.run(&format!("XADD s {id} f v")));
        slot.run("XREADGROUP GROUP g c STREAMS s >");
        slot.assert_replies(&[
            ("XACK s g 2", ":1"),
            (&format!("XDELEX s ACKED IDS 4 {count} 2 1 2"), "*4 :2 :1 :2 :-1"),
            (&format!("XDELEX s DELREF IDS 3 {count} 999 1"), "*3 :1 :-1 :1"),
        ]);
        assert!(slot.run("XPENDING s g").starts_with(&format!("*4 :{} ", count - 3)));
    }
}

#[test]
fn hexpire_without_a_condition_saves_the_lookup_of_the_old_time() {
    let [plain, conditional] = ["", "LT "].map(|condition| {
        let mut slot = slot();
        (0..600).for_each(|field| _ = slot.run(&format!("HSET h {field} v")));
        [9, 8].map(|ttl| {
            let line = format!("HEXPIRE h {ttl} {condition}FIELDS 2 7 absent");
            steps_of(|| slot.assert_replies(&[(&line, "*2 :1 :-2")])).1
        })
    });
    assert!(plain[0] < conditional[0] && plain[1] < conditional[1], "{plain:?} {conditional:?}");
}

#[test]
fn approximate_trimming_keeps_less_than_a_batch_beyond_the_threshold() {
    for (value_bytes, additions, length) in [(1, 2, 2), (1, 100, 100), (1, 101, 1), (5000, 3, 1)] {
        let mut slot = Slot { value_bytes_max: 1 << 20, ..slot() };
        for _ in 0..additions {
            slot.run(&format!("XADD s MAXLEN ~ 1 * f {}", "v".repeat(value_bytes)));
        }
        assert_eq!(slot.run("XLEN s"), format!(":{length}"));
        assert_eq!(slot.run("XTRIM s MAXLEN ~ 0"), format!(":{length}"));
    }
}
