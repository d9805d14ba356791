//! The blocking and the async client.

use std::time::Duration;

use piccolo_client::pubsub::{self, Topic};
use piccolo_client::watch::Notice;
use piccolo_client::{Client, Error, Options, Security, asynchronous};

use super::{add_user, key_count, recreate, replace_with_other_cluster, retrying};
use crate::harness::{Cluster, Node, Reply};
use crate::native_async::runtime;

const KEYS: i64 = 20;

fn connect(node: &Node) -> Client {
    Client::connect(&[node.client.to_string()], Options::default()).unwrap()
}

#[test]
fn no_call_reaches_another_cluster_at_the_address_of_the_seed() {
    let mut cluster = Cluster::start("identity-client", 3, &[]);
    add_user(&cluster.nodes[2]);
    let seeds = [cluster.nodes[2].client.to_string()];
    let options = Options { password: "pw".into(), ..Options::default() };
    let (security, runtime) = (Security::default().user("ada"), runtime());
    let mut client = Client::connect_with(&seeds, options.clone(), security.clone()).unwrap();
    let shared = asynchronous::Client::connect_with(&seeds, options, security);
    let shared = runtime.block_on(shared).unwrap();
    let mut subscription = client.subscribe(&[Topic::Channel("news".into())]).unwrap();
    client.set_local_reads(true);

    let other = replace_with_other_cluster(&mut cluster.nodes[2], "identity-client", &[]);
    add_user(&other);
    for key in 0..KEYS {
        let [a, b, c, d] = ["a", "b", "c", "d"].map(|kind| format!("{kind}{key}"));
        retrying(|| client.connection()?.command(&["SET", &a, "v"]));
        retrying(|| {
            runtime.block_on(async { shared.connection().await?.command(&["SET", &b, "v"]).await })
        });
        retrying(|| client.set(c.as_bytes(), b"v"));
        retrying(|| runtime.block_on(shared.set(d.as_bytes(), b"v")));
        assert!(retrying(|| client.get(a.as_bytes())).is_some());
    }
    assert_eq!((key_count(&cluster.nodes[0]), key_count(&other)), (4 * KEYS, 0));
    assert_eq!(retrying(|| subscription.wait()), pubsub::Notice::Reset);
    retrying(|| match client.publish(b"news", b"hello") {
        Ok(1) => Ok(()),
        outcome => Err(format!("{outcome:?}")),
    });
    assert_eq!(other.connect().call(&["PUBLISH", "news", "other"]), Reply::Integer(0));
    assert_eq!(other.connect().call(&["ACL", "LOG"]), Reply::Array(Vec::new()));
}

#[test]
fn a_watch_that_starts_at_a_reused_address_gets_no_change_of_the_other_cluster() {
    for flags in [&[][..], &["--requirepass", "another"]] {
        let case = format!("identity-watch-{}", flags.len());
        let mut cluster = Cluster::start(&case, 3, &[]);
        let mut client = connect(&cluster.nodes[2]);
        // A watch goes through its addresses in this order, and the first to answer is trusted.
        let first = (0..3).min_by_key(|at| cluster.nodes[*at].client.to_string()).unwrap();
        let _other = replace_with_other_cluster(&mut cluster.nodes[first], &case, flags);
        let mut watch = client.watch(b"");
        assert_eq!(watch.wait(), Ok(Notice::Ready));
        retrying(|| {
            client.set(b"key", b"v").map_err(|error| error.to_string())?;
            match watch.wait_for(Duration::from_secs(1)).unwrap() {
                Some(Notice::Change(_)) => Ok(()),
                notice => Err(format!("{notice:?}")),
            }
        });
    }
}

#[test]
fn a_node_that_restarts_as_a_new_cluster_is_followed_by_the_next_call() {
    let mut node = Node::start_single("identity-restart", &[]);
    let (mut client, mut publisher) = (connect(&node), connect(&node));
    let mut watch = connect(&node).watch(b"");
    assert_eq!(watch.wait(), Ok(Notice::Ready));
    for _ in 0..2 {
        node.kill();
        node.start();
        node.wait_ready();
        assert_eq!(client.increment(b"k", 1), Ok(1));
        assert_eq!(publisher.publish(b"news", b"hello"), Ok(0));
        assert!(matches!(watch.wait(), Ok(Notice::Reset(_))));
    }
}

#[test]
#[ignore = "needs 10 s"]
fn a_recreated_cluster_is_followed_after_a_wait() {
    let mut cluster = Cluster::start("identity-client-follows", 2, &[]);
    let (mut client, mut commands) = (connect(&cluster.nodes[0]), connect(&cluster.nodes[0]));
    let mut subscription =
        connect(&cluster.nodes[0]).subscribe(&[Topic::Channel("news".into())]).unwrap();
    let (runtime, seeds) = (runtime(), [cluster.nodes[0].client.to_string()]);
    let shared =
        runtime.block_on(asynchronous::Client::connect(&seeds, Options::default())).unwrap();
    let new = recreate(&mut cluster, "identity-client-follows", &[]);

    let mut calls = || {
        [
            client.set(b"a", b"v").map(drop),
            commands.command(&["SET", "b", "v"]).map(drop),
            runtime.block_on(shared.set(b"c", b"v")).map(drop),
            subscription.wait_for(Duration::ZERO).map(drop),
        ]
    };
    assert!(calls().iter().all(Result::is_err));
    assert_eq!(key_count(&new), 0);
    retrying(|| calls().into_iter().collect::<Result<(), _>>());
    assert_eq!(key_count(&new), 3);
    assert_eq!(new.connect().call(&["PUBLISH", "news", "hello"]), Reply::Integer(1));
}

#[test]
fn only_a_node_with_another_cluster_name_is_refused() {
    let mut node = Node::start_single("identity-name", &["--cluster-name", "shop"]);
    let seeds = [node.client.to_string()];
    let connect_to = |name| {
        Client::connect_with(&seeds, Options::default(), Security::default().cluster_name(name))
    };
    let error = connect_to("blog").unwrap_err().to_string();
    assert!(error.contains(r#"another cluster (named "shop", not "blog")"#), "{error}");
    let mut client = connect_to("shop").unwrap();
    connect(&node).set(b"k", b"v").unwrap();

    let _other =
        replace_with_other_cluster(&mut node, "identity-name", &["--cluster-name", "blog"]);
    assert!(matches!(client.set(b"k", b"v"), Err(Error::Unreachable { .. })));
    assert!(matches!(client.command(&["SET", "k", "v"]), Err(Error::Unreachable { .. })));
}
