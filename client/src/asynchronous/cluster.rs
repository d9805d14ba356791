//! The links and the routing that the clones of a client share.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use piccolo_schema::database::Database;
use piccolo_schema::ids::ClusterId;

use super::link::Link;
use super::{Connection, lock};
use crate::attempts::Attempts;
use crate::call::{Call, Outcome};
use crate::error::Error;
use crate::ring::Ring;
use crate::routing::Routing;
use crate::settings::Settings;

#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) settings: Settings,
    nodes: Mutex<Nodes>,
}

#[derive(Debug)]
struct Nodes {
    routing: Routing,
    links: BTreeMap<String, Arc<Link>>,
}

impl Cluster {
    pub(super) async fn connect(seeds: Vec<String>, settings: Settings) -> Result<Self, Error> {
        let nodes = Mutex::new(Nodes { routing: Routing::new(seeds), links: BTreeMap::new() });
        let cluster = Self { settings, nodes };
        cluster.any_link().await?;
        cluster.refresh_ring().await;
        Ok(cluster)
    }

    pub(super) fn ring(&self) -> Ring {
        self.nodes().routing.ring().clone()
    }

    pub(super) fn set_local_reads(&self, is_enabled: bool) {
        self.nodes().routing.has_local_reads = is_enabled;
    }

    /// Refreshes the ring when due, in a task, so that no caller waits for it or cancels it.
    pub(super) fn count_calls(self: &Arc<Self>, calls: usize) {
        if self.nodes().routing.count_calls(calls) {
            let cluster = Arc::clone(self);
            tokio::spawn(async move { cluster.refresh_ring().await });
        }
    }

    pub(super) async fn batch(
        &self,
        database: Database,
        calls: &[Call<'_>],
    ) -> Vec<Result<Outcome, Error>> {
        let mut attempts = Attempts::new(calls, self.settings.options.attempts);
        while attempts.advance() {
            match self.links_for(database, &mut attempts).await {
                Ok(links) => attempt(&links, database, &mut attempts).await,
                Err(error) => attempts.failure = Some(error),
            }
        }
        attempts.into_results()
    }

    /// A new RESP connection to the first node that accepts one.
    pub(super) async fn open_connection(&self) -> Result<Connection, Error> {
        let addresses = self.nodes().routing.rotate_addresses();
        let open = |address: String| async move {
            let connection = Connection::open(&address, &self.settings).await;
            connection.inspect_err(|_| self.nodes().routing.mark_unreachable(address))
        };
        self.settings.try_each_address_async(addresses, open).await
    }

    pub(super) fn record_lost_connection(&self, address: &str) {
        let routing = &mut self.nodes().routing;
        routing.mark_unreachable(address.to_owned());
        routing.mark_stale();
    }

    async fn refresh_ring(&self) {
        // Only a new handshake tells which cluster such a node has joined since.
        self.nodes().links.retain(|_, link| link.cluster().is_none_or(ClusterId::is_some));
        let outcome = self.batch(Database::FIRST, &[Call::topology()]).await.remove(0);
        self.nodes().routing.finish_refresh(outcome.ok(), &self.settings.guard);
    }

    /// The link for each call in `todo`. Calls on one key get the same link, which keeps them in
    /// order: all leaders come from one ring, and one node forwards the calls without a leader.
    async fn links_for(
        &self,
        database: Database,
        attempts: &mut Attempts<'_>,
    ) -> Result<Vec<Arc<Link>>, Error> {
        let leaders: Vec<_> = {
            let Nodes { routing, links } = &mut *self.nodes();
            let cluster = self.settings.guard.cluster();
            if routing.enter_cluster(cluster) {
                links.retain(|_, link| link.cluster() == Some(cluster));
            }
            let local = routing.local_address(attempts);
            let Attempts { calls, todo, .. } = &*attempts;
            let addresses = todo.iter().map(|index| {
                local.as_deref().or_else(|| routing.leader_address(database, &calls[*index]))
            });
            addresses.map(|address| Some(self.link_to(address?, links))).collect()
        };
        let (mut links, mut fallback) = (Vec::with_capacity(leaders.len()), None);
        for leader in leaders {
            links.push(match (leader, &fallback) {
                (Some(leader), _) if leader.wait_for_handshake().await.is_ok() => leader,
                (_, Some(fallback)) => Arc::clone(fallback),
                (_, None) => Arc::clone(fallback.insert(self.any_link().await?)),
            });
        }
        Ok(links)
    }

    /// An open link, or else a new one to the first seed or member that accepts it.
    async fn any_link(&self) -> Result<Arc<Link>, Error> {
        if let Some(link) = self.nodes().links.values().find(|link| link.cluster().is_some()) {
            return Ok(Arc::clone(link));
        }
        let addresses = self.nodes().routing.addresses();
        let open = |address: String| async move {
            let link = self.link_to(&address, &mut self.nodes().links);
            link.wait_for_handshake().await.map(|()| link)
        };
        self.settings.try_each_address_async(addresses, open).await
    }

    fn link_to(&self, address: &str, links: &mut BTreeMap<String, Arc<Link>>) -> Arc<Link> {
        links.get(address).cloned().unwrap_or_else(|| {
            let link = Arc::new(Link::start(address, &self.settings));
            links.insert(address.to_owned(), Arc::clone(&link));
            link
        })
    }

    /// Locks the nodes, and first removes the failed links, whose callers may all be canceled.
    fn nodes(&self) -> MutexGuard<'_, Nodes> {
        let mut nodes = lock(&self.nodes);
        let Nodes { routing, links } = &mut *nodes;
        for (address, link) in links.extract_if(.., |_, link| link.failure().is_some()) {
            routing.mark_unreachable(address);
            if link.cluster().is_some() {
                routing.mark_stale();
            }
        }
        nodes
    }
}

/// Queues each call of the current attempt on its link, and then waits for the results.
async fn attempt(links: &[Arc<Link>], database: Database, attempts: &mut Attempts<'_>) {
    let mut queued = Vec::with_capacity(links.len());
    for (link, &index) in links.iter().zip(&attempts.todo) {
        match link.enqueue(database, &attempts.calls[index]).await {
            Ok(pending) => queued.push((link, index, pending)),
            Err(error) => attempts.results[index] = Some(Err(error)),
        }
    }
    for (link, index, pending) in queued {
        match pending.await {
            Ok(result) => attempts.results[index] = Some(result),
            Err(_) => attempts.failure = link.failure().cloned(),
        }
    }
}
