//! Creates and compares the keys of the tests of import and export.

use super::{Client, Reply};

/// Fields of XINFO STREAM that depend on the server, not on the stream.
const SERVER_SPECIFIC_FIELDS: [&str; 4] =
    ["radix-tree-keys", "radix-tree-nodes", "lag", "recorded-first-entry-id"];

/// Runs commands whose words are separated by spaces.
#[track_caller]
pub(crate) fn run_lines(client: &mut Client, lines: &str) {
    for line in lines.split("; ") {
        assert_eq!(client.call(&line.split(' ').collect::<Vec<_>>()).error(), None, "{line:.80}");
    }
}

/// Creates a stream with groups, consumers and pending entries, of which some are deleted.
pub(crate) fn fill_stream(client: &mut Client, key: &str, count: usize) {
    let add = |at: usize| {
        ["XADD", key, &format!("{at}-1"), &format!("f{}", at % 3), &format!("{at:x<20}")]
            .map(String::from)
    };
    let replies = client.call_all(&(1..=count).map(add).collect::<Vec<_>>());
    assert!(replies.iter().all(|reply| reply.error().is_none()));
    let lines = "XGROUP CREATE @ g 0; XGROUP CREATE @ idle $; XGROUP CREATECONSUMER @ g new; \
        XREADGROUP GROUP g bob COUNT # STREAMS @ >; XREADGROUP GROUP g alice COUNT # STREAMS @ >; \
        XCLAIM @ g bob 0 5-1 TIME 1234 RETRYCOUNT 7; XDEL @ 2-1; XACK @ g 4-1; XSETID @ 99999999-9";
    run_lines(client, &lines.replace('@', key).replace('#', &(count / 3).to_string()));
}

/// Compares the expiry, and all that both servers show of the stream.
#[track_caller]
pub(crate) fn assert_same_stream(one: &mut Client, other: &mut Client, key: &str) {
    assert_eq!(one.call(&["PEXPIRETIME", key]), other.call(&["PEXPIRETIME", key]));
    let read = ["XINFO", "STREAM", key, "FULL", "COUNT", "0"];
    assert_same_fields(&one.call(&read), &other.call(&read), key);
}

#[track_caller]
pub(crate) fn assert_same_fields(one: &Reply, other: &Reply, path: &str) {
    for [name, value] in items(one).as_chunks().0 {
        let Some(pair) = items(other).chunks(2).find(|it| it[0] == *name) else { continue };
        let (name, other) = (name.text(), &pair[1]);
        let path = format!("{path}/{name}");
        if name == "groups" || name == "consumers" {
            assert_eq!(items(value).len(), items(other).len(), "{path}");
            for (one, other) in items(value).iter().zip(items(other)) {
                assert_same_fields(one, other, &path);
            }
        } else if !SERVER_SPECIFIC_FIELDS.iter().any(|it| name == *it) {
            assert!(value == other, "{path}: {:.300}", format!("{value:?} != {other:?}"));
        }
    }
}

#[track_caller]
pub(crate) fn items(reply: &Reply) -> &[Reply] {
    let Reply::Array(items) = reply else { panic!("{reply:?}") };
    items
}
