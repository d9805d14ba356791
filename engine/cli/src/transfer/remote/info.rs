//! Parses a server's reply to `INFO`.
//!
//! An import rereads its source to detect changes, unless the write counter is unchanged. The
//! replication offset is no substitute: Redis advances it only with replicas, and Piccolo has none.

use piccolo_resp::value;
use piccolo_schema::database::Database;

use super::connection::RetryingConnection;
use crate::transfer::error::ImportError;

/// The reply to `INFO`.
pub(crate) struct Info(String);

impl Info {
    /// Sends `INFO`, after a `PING` that waits until the server has loaded its keys: before that it
    /// counts too few.
    pub(crate) fn fetch(connection: &mut RetryingConnection) -> Result<Self, ImportError> {
        connection.call(&[b"PING"])?;
        Self::call(connection, &[b"INFO"])
    }

    /// Only the section with the server's identity and clock, for which no other node is asked.
    pub(crate) fn fetch_server(connection: &mut RetryingConnection) -> Result<Self, ImportError> {
        Self::call(connection, &[b"INFO", b"server"])
    }

    /// How many commands have emptied or swapped databases; 0 if the server does not tell.
    pub(crate) fn fetch_database_change_count(
        connection: &mut RetryingConnection,
    ) -> Result<u64, ImportError> {
        let stats = Self::call(connection, &[b"INFO", b"commandstats"])?;
        let calls = |name| {
            let line = stats.field(name)?;
            let count = |key| line.split(',').find_map(|it| it.strip_prefix(key)?.parse().ok());
            u64::checked_sub(count("calls=")?, count("failed_calls=").unwrap_or(0))
        };
        let names = ["cmdstat_flushall", "cmdstat_flushdb", "cmdstat_swapdb"];
        Ok(names.into_iter().filter_map(calls).sum())
    }

    fn call(connection: &mut RetryingConnection, words: &[&[u8]]) -> Result<Self, ImportError> {
        let reply = connection.call(words)?;
        let text = value::bulk(&reply).ok_or_else(|| connection.unexpected_reply_error(&reply))?;
        Ok(Self(String::from_utf8_lossy(text).into_owned()))
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.field("cluster_enabled") == Some("1")
    }

    /// The server's `run_id`, which differs between servers, and after each start.
    pub(crate) fn run_id(&self) -> Option<&str> {
        self.field("run_id")
    }

    pub(crate) fn is_piccolo(&self) -> bool {
        self.field("piccolo_version").is_some()
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.field("piccolo_read_only") == Some("1")
    }

    /// Whether it is a Piccolo that was started with `--cache`.
    pub(crate) fn is_cache(&self) -> bool {
        self.field("piccolo_cache") == Some("1")
    }

    pub(crate) fn is_valkey(&self) -> bool {
        self.field("valkey_version").is_some()
    }

    pub(crate) fn has_module(&self, name: &str) -> bool {
        self.0.contains(&format!("\nmodule:name={name},"))
    }

    /// How many databases a Piccolo node lets clients select.
    pub(crate) fn database_count(&self) -> usize {
        self.field("piccolo_databases").and_then(|it| it.parse().ok()).unwrap_or(Database::COUNT)
    }

    /// Whether both are the same server, or nodes of the same Piccolo cluster.
    pub(crate) fn is_same_server_or_cluster(&self, other: &Self) -> bool {
        let is_same = |name| self.field(name).is_some() && self.field(name) == other.field(name);
        is_same("run_id") || is_same("piccolo_cluster")
    }

    /// A Piccolo node that is starting has no cluster yet, and shows zeros.
    pub(crate) fn is_in_other_cluster_than(&self, other: &Self) -> bool {
        let [own, other] = [self, other].map(|it| it.field("piccolo_cluster"));
        own != other && ![own, other].iter().flatten().any(|id| id.bytes().all(|it| it == b'0'))
    }

    /// The major version of Redis that the server is, or claims to be compatible with.
    pub(crate) fn major_version(&self) -> Option<u32> {
        self.field("redis_version")?.split('.').next()?.parse().ok()
    }

    /// The server's clock.
    pub(crate) fn unix_millis(&self) -> Option<i64> {
        Some(self.field("server_time_usec")?.parse::<i64>().ok()? / 1000)
    }

    pub(crate) fn replication_id(&self) -> Option<&str> {
        self.field("master_replid")
    }

    /// The replication offset, if it belongs to this history.
    pub(crate) fn offset_in(&self, replication_id: &str) -> Option<u64> {
        let offset = self.field("master_repl_offset")?.parse().ok();
        offset.filter(|_| self.replication_id() == Some(replication_id))
    }

    /// Whether it is a master that continues this history.
    pub(crate) fn was_promoted_from(&self, replication_id: &str) -> bool {
        !self.is_replica() && self.field("master_replid2") == Some(replication_id)
    }

    /// Whether the server has every write of this history up to `offset`. After a promotion or a
    /// restart from an RDB file, that history has the second replication id.
    pub(crate) fn has_history(&self, replication_id: &str, offset: u64) -> bool {
        let fork = self.field("second_repl_offset").and_then(|it| it.parse::<u64>().ok());
        self.offset_in(replication_id) >= Some(offset)
            || self.field("master_replid2") == Some(replication_id) && fork > Some(offset)
    }

    /// The host and port of a replica's master.
    pub(crate) fn master(&self) -> Option<String> {
        Some(format!("{}:{}", self.field("master_host")?, self.field("master_port")?))
    }

    /// The host and port of each replica that has announced a port.
    pub(crate) fn replicas(&self) -> impl Iterator<Item = String> {
        self.0.lines().filter_map(|line| {
            let (_, rest) = line.strip_prefix("slave")?.split_once(":ip=")?;
            let (host, rest) = rest.split_once(",port=")?;
            rest.split(',').next().filter(|port| *port != "0").map(|port| format!("{host}:{port}"))
        })
    }

    pub(crate) fn is_replica(&self) -> bool {
        matches!(self.field("role"), Some("slave" | "replica"))
    }

    /// Whether it is a replica whose link to its master is down.
    pub(crate) fn is_stale_replica(&self) -> bool {
        self.is_replica() && self.field("master_link_status") != Some("up")
    }

    /// The number of writes since `earlier`, if the server's counter is reliable. A snapshot resets
    /// that counter, a replica's full sync bypasses it, and a Piccolo cluster has none.
    pub(crate) fn writes_since(&self, earlier: &Self) -> Option<u64> {
        let changes = |info: &Self| info.field("rdb_changes_since_last_save")?.parse::<u64>().ok();
        let saves = ["rdb_saves", "rdb_last_save_time"];
        let has_saved = saves.into_iter().any(|name| self.field(name) != earlier.field(name));
        let writes = changes(self)?.checked_sub(changes(earlier)?)?;
        (!has_saved && (writes > 0 || !self.is_replica())).then_some(writes)
    }

    /// The number of function libraries, if the server reports it.
    pub(crate) fn library_count(&self) -> Option<usize> {
        self.field("number_of_libraries")?.parse().ok()
    }

    pub(crate) fn uptime_seconds(&self) -> Option<u64> {
        self.field("uptime_in_seconds")?.parse().ok()
    }

    pub(crate) fn blocked_client_count(&self) -> Option<usize> {
        self.field("blocked_clients")?.parse().ok()
    }

    pub(crate) fn may_evict(&self) -> bool {
        self.field("maxmemory_policy") != Some("noeviction")
    }

    /// Whether the counter shows an eviction after an `earlier` reply of the same process.
    pub(crate) fn has_evicted_since(&self, earlier: &Self) -> bool {
        let before = if self.was_reset_since(earlier) { 0 } else { earlier.count("evicted_keys") };
        self.count("evicted_keys") > before
    }

    /// Whether `CONFIG RESETSTAT` has followed an `earlier` reply of the same process.
    pub(crate) fn was_reset_since(&self, earlier: &Self) -> bool {
        let counters = ["evicted_keys", "total_commands_processed", "total_connections_received"];
        counters.into_iter().any(|name| self.count(name) < earlier.count(name))
    }

    /// The number of each database that has keys, and how many.
    pub(crate) fn key_counts_by_database(&self) -> impl Iterator<Item = (u64, usize)> {
        self.0.lines().filter_map(|line| {
            let (number, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
            Some((number.parse().ok()?, rest.split(',').next()?.parse().ok()?))
        })
    }

    /// The number of hashes in a database that have fields with a TTL. Redis and Valkey name this
    /// count differently.
    pub(crate) fn hashes_with_field_ttl(&self, database: u64) -> usize {
        let counts = self.field(&format!("db{database}")).unwrap_or_default().split(',');
        let timed = counts.filter_map(|count| match count.split_once('=')? {
            ("subexpiry" | "keys_with_volatile_items", hashes) => hashes.parse::<usize>().ok(),
            _ => None,
        });
        timed.sum()
    }

    fn count(&self, name: &str) -> u64 {
        self.field(name).and_then(|it| it.parse().ok()).unwrap_or(0)
    }

    fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_counted_unless_a_snapshot_has_reset_the_counter() {
        let info = |changes: u64, saves: u64| {
            Info(format!("rdb_changes_since_last_save:{changes}\r\nrdb_saves:{saves}"))
        };
        let later = [info(5, 0), info(8, 0), info(5, 1), info(2, 0), Info(String::new())];
        let writes = later.map(|now| now.writes_since(&info(5, 0)));
        assert_eq!(writes, [Some(0), Some(3), None, None, None]);
    }

    #[test]
    fn a_reset_of_the_statistics_neither_is_nor_hides_an_eviction() {
        let info = |evicted: u64, commands: u64| {
            Info(format!("evicted_keys:{evicted}\r\ntotal_commands_processed:{commands}"))
        };
        let later = [info(5, 99), info(0, 1), info(0, 99), info(6, 99), info(2, 99), info(5, 1)];
        let found = later.map(|now| now.has_evicted_since(&info(5, 50)));
        assert_eq!(found, [false, false, false, true, true, true]);
    }

    #[test]
    fn a_promoted_server_has_its_former_history_only_before_the_fork() {
        let text = "master_replid:b\nmaster_replid2:a\nmaster_repl_offset:9\nsecond_repl_offset:6";
        let positions = [("a", 5), ("b", 9), ("a", 6), ("b", 10), ("c", 0)];
        let found = positions.map(|(id, offset)| Info(text.into()).has_history(id, offset));
        assert_eq!(found, [true, true, false, false, false]);
    }

    #[test]
    fn hashes_with_field_ttls_are_counted_for_redis_and_valkey() {
        let text = "db10:keys=9,subexpiry=2\r\ndb1:keys=9,keys_with_volatile_items=3\r\ndb2:keys=9";
        assert_eq!(
            [10, 1, 2].map(|number| Info(text.into()).hashes_with_field_ttl(number)),
            [2, 3, 0]
        );
    }
}
