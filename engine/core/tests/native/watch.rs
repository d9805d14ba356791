//! A poll that may wait for a change.

use piccolo_core::shard::ListenerKind;
use piccolo_schema::features::WATCHING;
use piccolo_schema::time::{Moment, Now, UnixMillis};
use piccolo_schema::watch::reply::PollReply;
use piccolo_schema::watch::{POLL_WAIT_MAX, Poll};

use crate::client::{Client, WALL};
use crate::users::user_with;

/// A watcher that has read all changes, and whose next poll the node holds.
fn waiting_watcher() -> Client {
    let (mut client, mut poll) = (user_with("+get ~*", WATCHING), Poll::default());
    poll.from_now = true;
    loop {
        let mut bytes = Vec::new();
        poll.write_with_wait(true, &mut bytes);
        let reply = client.exchange(&bytes);
        if reply.is_empty() {
            return client;
        }
        assert_eq!(poll.cursors, [0; 0], "only the first poll is answered at once");
        poll.cursors = vec![PollReply::read(&reply).unwrap().unwrap().cursor];
    }
}

fn send_as_other_client(client: &mut Client, commands: &[u8]) {
    let other = client.shard.accept_client(([0; 4], 2).into(), ListenerKind::Client);
    client.shard.received(other, commands);
}

#[test]
fn a_held_poll_is_answered_at_the_next_change() {
    let mut client = waiting_watcher();
    send_as_other_client(&mut client, b"SET k 2\r\n");
    let reply = PollReply::read(&client.exchange(b"")).unwrap().unwrap();
    let keys: Vec<_> = reply.steps.iter().flat_map(|step| &step.edits).map(|it| &it.key).collect();
    assert_eq!(keys, [b"k"]);
}

#[test]
fn a_held_poll_is_answered_after_a_second() {
    let mut client = waiting_watcher();
    client.shard.set_now(Now { moment: Moment(1) + POLL_WAIT_MAX, wall: UnixMillis(WALL) });
    assert_eq!(PollReply::read(&client.exchange(b"")).unwrap().unwrap().steps, []);
}

#[test]
fn a_held_poll_shows_no_change_after_its_permission_is_revoked() {
    let mut client = waiting_watcher();
    send_as_other_client(&mut client, b"ACL SETUSER u -get\r\nSET secret 2\r\n");
    let output = client.exchange(b"");
    assert!(client.closed && !output.windows(6).any(|word| word == b"secret"));
}
