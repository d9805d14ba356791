//! The Rust examples of `docs/applications/clients.md`, word for word except for their addresses.

use fred::prelude::*;
use redis::Commands as _;

/// Increments `n` four times: with each client on the client port and on the cluster port.
pub(crate) fn run(node: &str, [first, second]: [&str; 2]) {
    let url = format!("redis://{node}");
    with_redis_rs(&url, [first, second].map(|node| format!("redis://{node}"))).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(with_fred(&url, &format!("redis-cluster://{first}?node={second}"))).unwrap();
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
