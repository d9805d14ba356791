//! The connections for Redis commands. Each serves one caller at a time, so a slow command delays
//! no other, and a canceled caller takes its connection with it.

use std::sync::{Arc, Mutex};

use piccolo_schema::database::Database;
use tokio::sync::Semaphore;

use super::cluster::Cluster;
use super::{Connection, lock};
use crate::command::{Pipeline, Replies};
use crate::error::Error;

const CONNECTIONS_MAX: usize = 32;

#[derive(Debug)]
pub(super) struct Pool {
    idle: Mutex<Vec<Connection>>,
    permits: Semaphore,
}

impl Pool {
    pub(super) fn new() -> Self {
        Self { idle: Mutex::default(), permits: Semaphore::new(CONNECTIONS_MAX) }
    }

    pub(super) async fn exchange(
        &self,
        cluster: &Arc<Cluster>,
        database: Database,
        pipeline: &Pipeline,
    ) -> Result<Replies, Error> {
        let permit = tokio::time::timeout(cluster.settings.options.timeout, self.permits.acquire());
        let _permit = permit.await.map_err(|_| Error::Unreachable {
            detail: format!("all {CONNECTIONS_MAX} connections for commands stayed busy"),
        })?;
        let idle = self.take_idle(cluster);
        cluster.count_calls(1);
        let mut connection = match idle {
            Some(connection) => connection,
            None => Box::pin(cluster.open_connection()).await?,
        };
        connection.select(database).await?;
        let replies = connection.exchange(pipeline).await;
        lock(&self.idle).push(connection);
        replies
    }

    /// A connection that has failed takes the other idle connections to its node with it. If the
    /// node hangs, each of them would cost a command.
    fn take_idle(&self, cluster: &Cluster) -> Option<Connection> {
        loop {
            let connection = lock(&self.idle).pop()?;
            if connection.is_reusable(cluster.settings.guard.cluster()) {
                return Some(connection);
            }
            lock(&self.idle).retain(|other| other.address() != connection.address());
            cluster.record_lost_connection(connection.address());
        }
    }
}
