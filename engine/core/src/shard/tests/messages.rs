//! Requests that are Cap'n Proto types, and requests that an older node cannot read.

use std::sync::mpsc;

use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_schema::features::{RELEASE_0_8, SUPPORTED};
use piccolo_schema::shard_message::CommitStep;
use piccolo_schema::shard_message::ShardMessage::{self, EndRestore, RestoreEnded};

use super::cluster::{A, B, C, Cluster, replies, requests, slot};
use super::messaging::submit;
use crate::shard::protocol::failure::{Cause, Reason, ReplyResult};
use crate::shard::protocol::message;
use crate::shard::runtime::call;

type Answers = mpsc::Receiver<Result<ShardMessage, Cause>>;

/// Has a task of `C` make a call.
fn start(
    cluster: &mut Cluster,
    call: impl Future<Output = ReplyResult> + Send + 'static,
) -> Answers {
    let (sender, answers) = mpsc::channel();
    cluster.shard(C).clients.connections.task_queue.spawn(async move || {
        sender.send(message::decode_answer(call.await).map_err(|it| it.cause)).unwrap();
    });
    cluster.run();
    answers
}

fn end_restore(cluster: &mut Cluster) -> Answers {
    start(cluster, call::slot(message::to(&EndRestore(1), slot())))
}

fn send_new_request(cluster: &mut Cluster) -> Answers {
    let request = ShardMessage::CommitStep([0; 26], CommitStep::ReleaseUnconfirmed);
    start(cluster, call::slot(message::to(&request, slot())))
}

#[test]
fn a_leader_answers_a_message_once_its_slot_is_committed() {
    let mut cluster = Cluster::new();
    cluster.pause(requests(A, B));
    let client = cluster.client(A);
    submit(&mut cluster, client, "SET k 1");
    let answers = end_restore(&mut cluster);
    assert!(answers.try_recv().is_err());
    cluster.resume(requests(A, B));
    assert_eq!(answers.try_recv(), Ok(Ok(RestoreEnded(false))));
}

#[test]
fn a_message_for_a_leader_is_refused_as_a_direct_request() {
    let shard = ShardAddress { node: B, shard: 0 };
    let call = async move { call::shard(shard, &EndRestore(1).encode()).await };
    let answers = start(&mut Cluster::new(), call);
    assert_eq!(answers.try_recv(), Ok(Err(Cause::Refused(Reason::Malformed))));
}

#[test]
fn a_request_is_not_sent_to_a_node_that_cannot_read_it() {
    let mut cluster = Cluster::with_paused(&[replies(A, C)]);
    cluster.resume_with_features(replies(A, C), SUPPORTED & !RELEASE_0_8);
    cluster.pause(requests(C, A));
    let answers = send_new_request(&mut cluster);
    assert_eq!(answers.try_recv(), Ok(Err(Cause::Refused(Reason::Malformed))));
}

#[test]
#[should_panic(expected = "an older node cannot read")]
fn a_simulated_older_node_fails_on_a_request_that_it_cannot_read() {
    let mut cluster = Cluster::new();
    cluster.shard(A).env.peers.handshake.hidden_features = Some(RELEASE_0_8);
    send_new_request(&mut cluster);
}
