//! A write that gets no answer in time.

use std::time::Duration;

use piccolo_schema::time::{Moment, Now};

use crate::shard::testing::{connect, pair, send_line};

/// The second shard, which has `k`, is busy and takes no turn.
#[test]
fn the_error_names_the_wait_and_no_failure() {
    let [mut first, _busy] = pair(Now::default());
    let client = connect(&mut first);
    assert_eq!(send_line(&mut first, client, "SET k v"), "");
    first.set_now(Now { moment: Moment(0) + Duration::from_secs(30), ..Now::default() });
    first.turn();
    let reply = String::from_utf8_lossy(first.output(client));
    assert!(reply.starts_with("-UNKNOWN ") && reply.contains("--leader-wait"), "{reply}");
}
