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

    /// Hashes of a database that have fields which end, as Redis and Valkey call them.
    pub(super) fn timed_hashes(&self, database: u64) -> usize {
        let counts = self.field(&format!("db{database}")).unwrap_or_default().split(',');
        let timed = counts.filter_map(|count| match count.split_once('=')? {
            ("subexpiry" | "keys_with_volatile_items", hashes) => hashes.parse::<usize>().ok(),
            _ => None,
        });
        timed.sum()
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_with_fields_that_end_are_counted_in_the_words_of_either_server() {
        let text = "db10:keys=9,subexpiry=2\r\ndb1:keys=9,keys_with_volatile_items=3\r\ndb2:keys=9";
        assert_eq!([10, 1, 2].map(|number| Info(text.into()).timed_hashes(number)), [2, 3, 0]);
    }
}
