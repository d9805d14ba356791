//! What a server says of itself.

use super::connection::Connection;
use super::error::ImportError;
use crate::resp::value;

/// The reply to `INFO`.
pub(super) struct Info(String);

impl Info {
    /// Waits until the server has loaded its keys: before that it counts too few.
    pub(super) fn ask(connection: &mut Connection) -> Result<Self, ImportError> {
        connection.call(&[b"PING"])?;
        let reply = connection.call(&[b"INFO"])?;
        let text = value::bulk(&reply).ok_or_else(|| connection.unexpected(&reply))?;
        Ok(Self(String::from_utf8_lossy(text).into_owned()))
    }

    pub(super) fn is_cluster(&self) -> bool {
        self.field("cluster_enabled") == Some("1")
    }

    /// Differs between servers, and after each start.
    pub(super) fn run_id(&self) -> Option<&str> {
        self.field("run_id")
    }

    pub(super) fn evicted_keys(&self) -> Option<&str> {
        self.field("evicted_keys")
    }

    /// The number of each database that has keys, and how many.
    pub(super) fn databases(&self) -> impl Iterator<Item = (u64, usize)> {
        self.0.lines().filter_map(|line| {
            let (number, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
            Some((number.parse().ok()?, rest.split(',').next()?.parse().ok()?))
        })
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }
}
