//! The guide's examples in Rust, word for word but for their addresses.

use fred::prelude::*;
use redis::Commands as _;

use crate::harness::{Cluster, Reply};

#[test]
fn they_stand_here_as_on_the_page() {
    let blocks = include_str!("../../docs/guide/clients.md").split("```");
    let lines = blocks.filter_map(|block| block.strip_prefix("rust")).flat_map(str::lines);
    for line in lines.filter(|line| !line.contains("://")) {
        assert!(include_str!("guide_in_rust.rs").contains(line), "{line}");
    }
}

#[test]
fn each_connects_and_counts() {
    let cluster = Cluster::start("guide-in-rust", 2, &["--replicas", "1"]);
    let url = format!("redis://{}", cluster.nodes[0].client);
    let [first, second] = [0, 1].map(|at| cluster.nodes[at].cluster_client);
    with_redis_rs(&url, [first, second].map(|node| format!("redis://{node}"))).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(with_fred(&url, &format!("redis-cluster://{first}?node={second}"))).unwrap();
    assert_eq!(cluster.nodes[0].connect().call(&["GET", "n"]), Reply::bulk(b"4"));
}

fn with_redis_rs(url: &str, nodes: [String; 2]) -> redis::RedisResult<()> {
    let mut single = redis::Client::open(url)?.get_connection()?;
    let mut cluster = redis::cluster::ClusterClient::new(nodes)?.get_connection()?;
    let () = single.incr("n", 1)?;
    cluster.incr("n", 1)
}

async fn with_fred(url: &str, nodes: &str) -> Result<(), Error> {
    for url in [url, nodes] {
        let again = Some(ReconnectPolicy::default());
        let client = Client::new(Config::from_url(url)?, None, None, again);
        client.init().await?;
        let () = client.incr("n").await?;
    }
    Ok(())
}
