use piccolo_resp::Reply;
use piccolo_schema::ids::ClusterId;
use piccolo_store::KeyHasher;
use piccolo_store::keyspace::EventClasses;
use piccolo_store::keyspace::settings::CommandSettings;

use crate::tests::fixture::{Slot, slot, with_args};
use crate::{in_slot, resolve};

/// Runs a command whose words are separated by spaces, and are not quoted.
fn run_in(slot: &mut Slot, resp3: bool, line: &str) -> String {
    let (mut command, mut out) = (Vec::new(), Vec::new());
    Reply::new(&mut command, false).bulk_array(&line.split(' ').collect::<Vec<_>>());
    let reply = &mut Reply::new(&mut out, resp3).after(slot.earlier_reply_bytes);
    with_args(&command, |args| match resolve(args) {
        Ok(command) => {
            slot.keyspace(|keyspace| in_slot::run(command, args, &mut 0, keyspace, reply));
        }
        Err(error) => reply.error(&error.to_string()),
    });
    String::from_utf8(out).unwrap().split_whitespace().collect::<Vec<_>>().join(" ")
}

fn run(slot: &mut Slot, line: &str) -> String {
    run_in(slot, false, line)
}

fn slot_with(document: &str) -> Slot {
    let mut slot = slot();
    assert_eq!(run(&mut slot, &format!("JSON.SET k $ {document}")), "+OK");
    run(&mut slot, "SET s string");
    slot.changes.records.clear();
    slot
}

/// An array of about 100 KB.
fn large_document() -> String {
    format!("[{}0]", format!(r#"{{"n":1,"s":"{}"}},"#, "x".repeat(85)).repeat(1000))
}

/// What a command does, in the notation of `redis.txt`.
fn observe(document: &str, line: &str) -> String {
    let (resp2, slot) = (run(&mut slot_with(document), line), &mut slot_with(document));
    let before = run(slot, "JSON.GET k");
    slot.changes.events.classes = EventClasses::parse(b"EAn");
    let (resp3, after) = (run_in(slot, true, line), run(slot, "JSON.GET k"));
    let resp3 = (resp3 != resp2.replace("$-1", "_")).then(|| format!("RESP3 {resp3}"));
    let events = slot.changes.events.collected.drain(..).map(|event| event.name.into_owned());
    let changed = (after != before).then(|| format!("k {after}"));
    [resp2].into_iter().chain(resp3).chain(events).chain(changed).collect::<Vec<_>>().join(" | ")
}

#[test]
fn replies_events_and_documents_are_those_of_redis() {
    let cases = include_str!("redis.txt").replace("\n  ", " ").replace(r"\u{e9}", "\u{e9}");
    let (mut document, mut differences) = ("", Vec::new());
    for line in cases.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let Some((command, expected)) = line.split_once(" => ") else {
            document = line;
            continue;
        };
        let found = observe(document, &format!("JSON.{command}"));
        differences.extend((found != expected).then(|| format!("{line}\n  but got {found}")));
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn as_in_redis_only_the_elements_of_arrays_have_unsigned_arithmetic() {
    // `#7` is the largest signed integer.
    let expand = |text: &str| text.replace('#', "922337203685477580");
    for (document, line, expected) in [
        ("[#7,-1]", "NUMINCRBY k $[0] 1", "[#8]"),
        ("[#8,1]", "NUMINCRBY k $.* 1", "[#9,2]"),
        ("[#9]", "NUMINCRBY k $[0] -3", "[#6]"),
        ("[1]", "NUMINCRBY k $[0] #8", "[#9]"),
        ("[128,#8]", "NUMINCRBY k $[1] 1", "[#9]"),
        ("[1,2]", "NUMMULTBY k $.* #8", "[#8,1.8446744073709552e19]"),
        ("[#7]", "NUMMULTBY k $[0] 3", "numeric overflow"),
        ("#7", "NUMINCRBY k $ 1", "numeric overflow"),
        (r#"[{"a":#7}]"#, "NUMINCRBY k $..a 1", "numeric overflow"),
        (r#"{"a":#8}"#, "NUMINCRBY k $.a 1", "[9.223372036854776e18]"),
    ] {
        let reply = run(&mut slot_with(&expand(document)), &expand(&format!("JSON.{line}")));
        assert_eq!(reply.split_once(' ').unwrap().1, expand(expected), "{document} {line}");
    }
}

#[test]
fn an_error_at_a_later_match_or_key_changes_nothing() {
    let too_deep = format!("JSON.MSET n $ 1 k $[0] {}{}", "[".repeat(128), "]".repeat(128));
    for line in ["JSON.NUMMULTBY k $.* 1e308", "JSON.ARRINSERT k $.* 1 0", &too_deep] {
        let mut slot = slot_with("[1,2,[3],[]]");
        assert!(run(&mut slot, line).starts_with("-ERR"), "{line}");
        assert!(slot.changes.records.is_empty(), "{line}");
    }
}

#[test]
fn an_invalid_path_is_reported_with_its_position() {
    let reply = run(&mut slot_with("{}"), "JSON.SET k $.a[x] 1");
    assert!(reply.starts_with("-ERR invalid path at position 5"), "{reply}");
}

#[test]
fn a_new_root_of_any_size_keeps_the_ttl() {
    let (slot, large) = (&mut slot_with("1"), large_document());
    run(slot, "EXPIRE k 50");
    for text in [&format!(r#""{}""#, "x".repeat(3000)), "2", &large, &large, "3"] {
        run(slot, &format!("JSON.SET k $ {text}"));
        assert_eq!(run(slot, "JSON.GET k"), format!("${} {text}", text.len()));
        assert_eq!(run(slot, "TTL k"), ":50");
    }
}

#[test]
fn an_edit_of_a_large_document_replicates_few_bytes() {
    for edit in ["SET k [500].n 22", "DEL k [500]", "ARRTRIM k . 0 9", "MSET k [0].n 2 k [0].m 3"] {
        let mut slot = slot_with(&large_document());
        run(&mut slot, &format!("JSON.{edit}"));
        assert!((1..4096).contains(&slot.changes.records.len()), "{edit}");
    }
}

#[test]
fn the_members_of_a_wide_object_are_found_after_a_rollback_a_replay_and_a_copy() {
    let members: Vec<_> = (0..5000).map(|it| format!(r#""m{it}":{it}"#)).collect();
    let document = format!("{{{}}}", members.join(","));
    let (mut leader, mut follower) = (slot_with(&document), slot_with(&document));
    let has = |slot: &mut Slot, name: &str| run(slot, &format!("JSON.GET k $.{name}")) != "$2 []";
    for step in 0..300 {
        let (old, new) = (format!("m{}", step * 13), format!("n{step}"));
        run(&mut leader, &format!(r#"JSON.MERGE k $ {{"{old}":null,"{new}":1}}"#));
        let records = std::mem::take(&mut leader.changes.records);
        follower.keyspace(|it| it.run_tentatively(&records, &mut None, |_| ()).unwrap());
        assert!(has(&mut follower, &old) && !has(&mut follower, &new), "step {step}");
        follower.keyspace(|it| it.apply_records(&records).unwrap());
        follower.changes.records.clear();
        for slot in [&mut leader, &mut follower] {
            assert!(!has(slot, &old) && has(slot, &new), "step {step}");
            assert!(has(slot, &format!("m{}", 4999 - step)), "step {step}");
        }
    }
    run(&mut leader, &format!("JSON.SET original $ {document}"));
    assert_eq!(run(&mut leader, "COPY original k REPLACE"), ":1");
    assert!((0..5000).step_by(13).all(|it| has(&mut leader, &format!("m{it}"))));
}

#[test]
fn no_command_grows_a_document_beyond_the_value_limit() {
    let mut slot = slot_with(r#"{"a":[],"s":""}"#);
    slot.value_bytes_max = 20;
    for edit in [
        "SET n $ [1e9,1e9]",
        "SET k b 100",
        "MERGE k a 1e9",
        "ARRAPPEND k a 1e9",
        r#"STRAPPEND k s '"123456"'"#,
        "MSET k a 12345 k s 12345",
        "MSET k a 1 n $ [1e9,1e9]",
    ] {
        assert!(slot.run(&format!("JSON.{edit}")).contains("exceed 20 bytes"), "{edit}");
        assert!(slot.changes.records.is_empty(), "{edit}");
    }
}

#[test]
fn a_reply_beyond_the_limit_is_refused_and_pops_nothing() {
    let mut slot = slot_with(&large_document());
    slot.earlier_reply_bytes = piccolo_resp::reply::REPLY_BYTES_MAX - 50;
    for line in [
        "GET k",
        "GET k [0] [1]",
        "GET k FORMAT EXPAND $",
        "GET k INDENT ---------- $[:9].n",
        "MGET k k $",
        "RESP k",
        "OBJKEYS k $.*",
        "ARRPOP k $ 0",
    ] {
        let reply = run_in(&mut slot, true, &format!("JSON.{line}"));
        assert!(reply.starts_with("-ERR the reply is longer"), "{line}");
    }
    assert!(slot.changes.records.is_empty());
}

/// Runs a command with this much temporary memory. Returns the buffer of its reply.
fn run_within(slot: &mut Slot, memory_bytes: usize, line: &str) -> Vec<u8> {
    let (settings, mut out) = (CommandSettings::default(), Vec::new());
    settings.size_limits.set_temporary_bytes_max(memory_bytes);
    let (hasher, version) = (KeyHasher::new(ClusterId(7)), slot.version.next());
    let keyspace = &mut settings.open(&mut slot.table, hasher, slot.now, version, None);
    let reply = &mut Reply::new(&mut out, true).after(slot.earlier_reply_bytes);
    with_args(format!("{line}\n").as_bytes(), |args| {
        in_slot::run(resolve(args).unwrap(), args, &mut 0, keyspace, reply);
    });
    out
}

#[test]
fn one_match_for_each_value_needs_no_free_memory() {
    let dense = format!("[{}0]", "0,".repeat(50_000));
    for line in ["JSON.GET k $..*", "JSON.NUMINCRBY k $[*] 1", "JSON.DEL k $[*]"] {
        assert_ne!(run_within(&mut slot_with(&dense), 1 << 10, line)[0], b'-', "{line}");
    }
}

#[test]
fn intermediate_results_are_limited_by_the_free_memory() {
    for line in [
        format!("JSON.MSET{}", format!(" k $[*].s [{}0]", "0,".repeat(100)).repeat(3)),
        format!("JSON.GET k $[{}:].n", ":,".repeat(170)),
        format!("JSON.GET k $[?count($[{}:].n)==1]", ":,".repeat(170)),
        format!("JSON.NUMINCRBY k $[{}:].n 1", ":,".repeat(70)),
    ] {
        let slot = &mut slot_with(&large_document());
        let refusal = String::from_utf8(run_within(slot, 1 << 20, &line)).unwrap();
        assert!(refusal.ends_with("or raise maxmemory\r\n"), "{line}");
        assert!(!run_within(slot, 64 << 20, &line).ends_with(b"maxmemory\r\n"), "{line}");
    }
}

#[test]
fn a_reply_beyond_the_free_memory_is_measured_before_it_is_built() {
    let slot = &mut slot_with(&format!("[{}]", large_document()));
    run(slot, &format!("SET s {}", "x".repeat(100_000)));
    let lines = |count: usize| {
        let paths: Vec<_> = (1..=count).map(|end| format!("$[:{end}]")).collect();
        [
            format!("JSON.MGET {}$", "k ".repeat(count)),
            format!("JSON.GET k {}", paths.join(" ")),
            format!("JSON.GET k FORMAT EXPAND1 {}", paths.join(" ")),
            format!("JSON.RESP k $[{}0]", "0,".repeat(count)),
        ]
    };
    for line in lines(8).into_iter().chain(["MGET s s k s none s s s s".to_owned()]) {
        let expected = run_within(slot, 0, &line);
        assert!(expected.len() > 700_000 && run_within(slot, 300_000, &line) == expected, "{line}");
    }
    slot.earlier_reply_bytes = piccolo_resp::reply::REPLY_BYTES_MAX - (4 << 20);
    for line in lines(50).into_iter().chain([format!("MGET{}", " s".repeat(6000))]) {
        let refusal = run_within(slot, 300_000, &line);
        assert!(refusal.starts_with(b"-ERR the reply is longer"), "{}", &line[..20]);
        assert!(refusal.capacity() < 1 << 20, "{}", &line[..20]);
    }
}

#[test]
fn a_search_through_many_repeated_matches_is_refused() {
    let mut slot = slot_with(&format!("[{}]", large_document()));
    let reply = run(&mut slot, &format!("JSON.ARRINDEX k $[{}0] 7", "0,".repeat(1000)));
    assert!(reply.contains("work limit"), "{reply}");
}

#[test]
fn the_keys_of_a_command_share_one_budget() {
    let (slot, path) = (
        &mut slot_with(&format!("[{}]", ["[[0]]"; 10].join(","))),
        format!("$[?@[{}0]]", "0,".repeat(10_000)),
    );
    for (command, words, end) in
        [("MGET", " k", &*format!(" {path}")), ("MSET", &format!(" k {path} [0]"), "")]
    {
        let mut run_on = |count| run(slot, &format!("JSON.{command}{}{end}", words.repeat(count)));
        assert!(!run_on(2).starts_with('-'), "{command}");
        assert!(run_on(20).contains("work limit"), "{command}");
    }
}
