//! Asks a node whether credentials are valid. Once their cluster is checked, its connections carry
//! no command but `AUTH`, so a wrong password costs one round trip and no new connection.

use std::cell::RefCell;
use std::rc::Rc;

use piccolo_schema::kv::Reason;
use tokio::sync::Semaphore;

use super::answer::Failure;
use super::cluster::Cluster;
use super::node::Node;
use super::redis::{Connection, IdlePool};
use super::socket::CONNECT_TIMEOUT;
use crate::clock::stopwatch;
use crate::credentials::Credentials;

/// Maximum checks in flight, each on its own connection.
const CHECKS_MAX: usize = 16;

#[derive(Debug)]
pub(crate) struct Authenticator {
    cluster: Rc<Cluster>,
    permits: Semaphore,
    idle: IdlePool,
    /// The node that answered last. It is asked first, so that a frozen node delays few checks.
    last_node: RefCell<Option<Rc<Node>>>,
}

impl Authenticator {
    pub(crate) fn new(cluster: Rc<Cluster>) -> Self {
        Self {
            cluster,
            permits: Semaphore::new(CHECKS_MAX),
            idle: IdlePool::default(),
            last_node: RefCell::default(),
        }
    }

    /// Whether a node accepts `credentials` now. Fails if no node can tell.
    pub(crate) async fn accepts(&self, credentials: &Credentials) -> Result<bool, Failure> {
        // A check ahead of this one may have to time out on a frozen node.
        let permit = tokio::time::timeout(2 * CONNECT_TIMEOUT, self.permits.acquire()).await;
        let _permit = permit.map_err(|_| Failure::Full { waiting: CHECKS_MAX })?;
        let preferred = self.last_node.borrow().clone();
        let ask = async |node: &Node| self.ask_node(node.address(), credentials).await;
        let (node, is_accepted) = self.cluster.connect_with_failover(preferred, ask).await?;
        self.last_node.replace(Some(node));
        Ok(is_accepted)
    }

    async fn ask_node(&self, address: &str, credentials: &Credentials) -> Result<bool, Failure> {
        if let Some(connection) = self.idle.take_for(address, &self.cluster.connector) {
            let started_at = stopwatch();
            let answer = self.ask(connection, credentials).await;
            // The node may just have closed the connection, because its last user was removed.
            if answer.is_ok() || stopwatch() >= started_at + CONNECT_TIMEOUT {
                return answer;
            }
        }
        let connection = Connection::open_without_login(address, &self.cluster.connector).await?;
        self.ask(connection, credentials).await
    }

    async fn ask(
        &self,
        mut connection: Connection,
        credentials: &Credentials,
    ) -> Result<bool, Failure> {
        let is_accepted = match connection.log_in(credentials).await {
            Ok(()) => true,
            Err(Failure::Refused { reason: Reason::Unauthorised, .. }) => false,
            Err(failure) => return Err(failure),
        };
        // Only a node of this cluster may decide, and a node names its cluster only after a login.
        let connector = &self.cluster.connector;
        if !is_accepted && connection.cluster.is_none() {
            connection.log_in(&connector.credentials).await?;
        }
        connection.check_cluster(connector).await?;
        self.idle.put_back(connection);
        self.idle.shrink_to(CHECKS_MAX);
        Ok(is_accepted)
    }
}
