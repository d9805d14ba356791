//! The methods of the async client.

use std::sync::Arc;

use piccolo_schema::database::Database;
use piccolo_schema::kv::{Condition, Expiry};

use super::Connection;
use super::cluster::Cluster;
use super::pool::Pool;
use crate::command::{Pipeline, Value};
use crate::{Call, Entry, Error, Options, Outcome, Page, Ring, Security, SetHow};

/// An async client, with the routing and the retries of the [blocking one](crate::Client). Clones
/// are cheap and share all connections. Concurrent calls to one node share frames.
///
/// Any call may be canceled without affecting the others. A canceled write has an unknown outcome:
/// it is executed at most once, possibly after later calls.
#[derive(Clone, Debug)]
pub struct Client {
    cluster: Arc<Cluster>,
    pool: Arc<Pool>,
    database: Database,
}

#[expect(clippy::missing_errors_doc, reason = "each method links to its blocking form")]
impl Client {
    /// [Connects to the first seed that answers](crate::Client::connect).
    pub async fn connect(seeds: &[impl AsRef<str>], options: Options) -> Result<Self, Error> {
        Self::connect_with(seeds, options, Security::default()).await
    }

    /// [Connects with an ACL user, TLS files or a cluster name](crate::Client::connect_with). The
    /// first read of the files blocks the thread.
    pub async fn connect_with(
        seeds: &[impl AsRef<str>],
        options: Options,
        security: Security,
    ) -> Result<Self, Error> {
        let (seeds, settings) = security.into_settings(seeds, options)?;
        let cluster = Arc::new(Cluster::connect(seeds, settings).await?);
        Ok(Self { cluster, pool: Arc::new(Pool::new()), database: Database::FIRST })
    }

    /// Selects the database of later calls. Existing clones keep theirs.
    pub fn select(&mut self, database: Database) {
        self.database = database;
    }

    /// [Sends gets to the first seed](crate::Client::set_local_reads), for all clones.
    pub fn set_local_reads(&self, is_enabled: bool) {
        self.cluster.set_local_reads(is_enabled);
    }

    /// A copy of the slot leaders, as last fetched.
    pub fn ring(&self) -> Ring {
        self.cluster.ring()
    }

    /// [Reads an entry](crate::Client::get).
    pub async fn get(&self, key: &[u8]) -> Result<Option<Entry>, Error> {
        self.call(Call::get(key)).await?.into_entry()
    }

    /// [Writes a value, and returns its version](crate::Client::set).
    pub async fn set(&self, key: &[u8], value: &[u8]) -> Result<u64, Error> {
        self.set_with(key, value, SetHow::default()).await?.into_version()
    }

    /// [Writes a value with a condition, an expiry or metadata](crate::Client::set_with).
    pub async fn set_with(
        &self,
        key: &[u8],
        value: &[u8],
        how: SetHow<'_>,
    ) -> Result<Outcome, Error> {
        self.call(Call::set(key, value, how)).await
    }

    /// [Writes a value if the entry has this version](crate::Client::cas).
    pub async fn cas(&self, key: &[u8], version: u64, value: &[u8]) -> Result<Outcome, Error> {
        let (condition, expiry) = (Condition::Version(version), Expiry::Keep);
        self.set_with(key, value, SetHow { condition, expiry, meta: b"" }).await
    }

    /// [Deletes an entry](crate::Client::delete).
    pub async fn delete(&self, key: &[u8]) -> Result<bool, Error> {
        self.call(Call::delete(key, Condition::Always)).await?.into_existed()
    }

    /// [Adds to an integer](crate::Client::increment).
    pub async fn increment(&self, key: &[u8], by: i64) -> Result<i64, Error> {
        self.call(Call::increment(key, by)).await?.into_number()
    }

    /// [Appends bytes to a value](crate::Client::append).
    pub async fn append(&self, key: &[u8], bytes: &[u8]) -> Result<usize, Error> {
        self.call(Call::append(key, bytes)).await?.into_length()
    }

    /// [Sets an entry's expiry](crate::Client::expire).
    pub async fn expire(&self, key: &[u8], expiry: Expiry) -> Result<bool, Error> {
        self.call(Call::expire(key, expiry, Condition::Always)).await?.into_existed()
    }

    /// [Lists a page of keys](crate::Client::scan).
    pub async fn scan(&self, cursor: u64, count: u32, prefix: &[u8]) -> Result<Page, Error> {
        self.call(Call::scan(cursor, count, prefix)).await?.into_page()
    }

    /// [Executes one call](crate::Client::call).
    pub async fn call(&self, call: Call<'_>) -> Result<Outcome, Error> {
        self.batch(&[call]).await.remove(0)
    }

    /// [Pipelines many calls](crate::Client::batch) to all their nodes at once.
    #[must_use = "each call may have failed"]
    pub async fn batch(&self, calls: &[Call<'_>]) -> Vec<Result<Outcome, Error>> {
        self.cluster.count_calls(calls.len());
        self.cluster.batch(self.database, calls).await
    }

    /// [Sends a Redis command, at most once](crate::Client::command).
    pub async fn command(&self, command: &[impl AsRef<[u8]>]) -> Result<Value, Error> {
        let pipeline = Pipeline::for_shared_connection(&[command])?;
        self.pool.exchange(&self.cluster, self.database, &pipeline).await?.remove(0)
    }

    /// [Sends Redis commands together](crate::Client::pipeline).
    pub async fn pipeline<A: AsRef<[u8]>>(
        &self,
        commands: &[impl AsRef<[A]>],
    ) -> Result<Vec<Result<Value, Error>>, Error> {
        let pipeline = Pipeline::for_shared_connection(commands)?;
        self.pool.exchange(&self.cluster, self.database, &pipeline).await
    }

    /// [Opens a separate connection](crate::Client::connection).
    pub async fn connection(&self) -> Result<Connection, Error> {
        let mut connection = self.cluster.open_connection().await?;
        connection.select(self.database).await?;
        Ok(connection)
    }
}
