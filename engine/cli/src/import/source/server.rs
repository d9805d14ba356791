//! Imports from a running server, or from all masters of its Redis Cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_resp::value;
use piccolo_text::plural::count_phrase;

use super::libraries;
use super::scan;
use super::slots::Slots;
use crate::import::keys::KeySink;
use crate::import::keys::summary::SkipReason;
use crate::transfer::digest::KeyspaceChecksum;
use crate::transfer::error::{ImportError, writes};
use crate::transfer::progress::{Progress, print_line, unix_millis};
use crate::transfer::remote::address::Address;
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::info::Info;

/// Fields of a line of `CLUSTER NODES` in front of its slots.
const CLUSTER_NODES_SLOTS_COLUMN: usize = 8;

/// The running source of an import: one Redis server, or the masters of a Redis Cluster.
pub(crate) struct SourceDeployment {
    /// Each server that has keys, and its `INFO` at the start.
    pub(crate) nodes: Vec<(RetryingConnection, Info)>,
    /// The cluster's masters at the start; empty outside of a cluster.
    pub(crate) masters: Vec<Master>,
    /// The database that the source's address names, or 0.
    database: u64,
    /// What messages call the node that the address names.
    name: String,
}

/// A node of the source Redis Cluster that owns slots.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Master {
    /// Its slot ranges, as the text of `CLUSTER NODES`.
    pub(crate) slots: String,
    pub(crate) host_and_port: String,
    /// Whether it is the node that was asked.
    pub(crate) is_myself: bool,
    /// Whether the node that was asked cannot reach it.
    pub(crate) is_failing: bool,
}

impl Master {
    /// Only the line of the node that was asked shows a migration.
    pub(crate) fn is_migrating(&self) -> bool {
        self.slots.contains('[')
    }
}

impl SourceDeployment {
    /// Connects to every node that will be needed, before any key is written.
    pub(crate) fn open(address: Address, timeout: Duration) -> Result<Self, ImportError> {
        let reach = |address| {
            let mut connection = RetryingConnection::new(address, timeout);
            Info::fetch(&mut connection).map(|info| (connection, info))
        };
        let (database, name) = (address.database.unwrap_or(0), address.to_string());
        let (mut first, info) = reach(address)?;
        if !info.is_cluster() {
            return Ok(Self { nodes: vec![(first, info)], masters: Vec::new(), database, name });
        }
        let masters = masters(&mut first)?;
        if masters.is_empty() {
            return Err(first.address.unusable_error("is in a cluster that has no slots assigned"));
        }
        let nodes = masters.iter().map(|master| reach(first.address.at(&master.host_and_port)));
        Ok(Self { nodes: nodes.collect::<Result<_, _>>()?, masters, database, name })
    }

    /// Copies all keys. If the source may have accepted writes meanwhile, reads it again and fails
    /// unless the checksums match. With `allows_stale`, such writes or a stale replica only get a
    /// note in the summary.
    pub(crate) fn import_into(
        mut self,
        target: &mut impl KeySink,
        allows_stale: bool,
    ) -> Result<(), ImportError> {
        if !self.masters.is_empty() {
            let count = count_phrase(self.masters.len(), "master", "masters");
            print_line(&format!("{} is a node of a cluster: reading its {count}", self.name));
        }
        for (connection, info) in &self.nodes {
            check_source_not_stale_replica(connection, info, target, allows_stale)?;
        }
        let key_counts = self.key_counts()?;
        for (&database, &keys) in &key_counts {
            if target.target_database(database).is_none() && keys > 0 {
                target.summary().count_skipped_keys(SkipReason::Database(database), keys);
            }
        }
        for (connection, info) in &mut self.nodes {
            libraries::copy_from(connection, info, target)?;
        }
        let start = unix_millis();
        let copied = self.scan_all_databases("importing", &key_counts, target, start)?;
        target.flush()?;
        let count = self.check_stable_and_count_writes(target, allows_stale)?;
        if count == Some(0) {
            return Ok(());
        }
        let took = format!("the source accepted {} during the import", writes(count));
        if allows_stale {
            let unknown = "the source does not count writes: the copy may lack recent ones";
            let note = count.map_or(unknown.into(), |_| took + ": the copy may lack them");
            target.summary().notes.insert(note);
            return Ok(());
        }
        let key_counts = self.key_counts()?;
        let present = target
            .dry_run(|target| self.scan_all_databases("verifying", &key_counts, target, start))?;
        if !copied.matches(&present, unix_millis()) {
            return Err(ImportError::Written(count));
        }
        if count.is_some() {
            target.summary().notes.insert(took + ", but a second read found the copied keys equal");
        }
        Ok(())
    }

    pub(crate) fn check_differs_from(&self, target: &Info) -> Result<(), ImportError> {
        if self.nodes.iter().any(|(_, info)| info.is_same_server_or_cluster(target)) {
            let why = "the source and the target are the same server, or nodes of one cluster";
            return Err(ImportError::Usage(why));
        }
        Ok(())
    }

    pub(crate) fn masters_with_slots(&mut self) -> Vec<(&mut RetryingConnection, Slots)> {
        let slots = |at: usize| Slots::parse(self.masters.get(at).map(|master| &*master.slots));
        self.nodes.iter_mut().enumerate().map(|(at, (node, _))| (node, slots(at))).collect()
    }

    /// The number of keys in each database that has any. The first is always listed, since not
    /// every server counts its keys.
    pub(crate) fn key_counts(&mut self) -> Result<BTreeMap<u64, usize>, ImportError> {
        let mut key_counts = BTreeMap::from([(self.database, 0)]);
        for (connection, _) in &mut self.nodes {
            let info = Info::fetch(connection)?;
            let mut own: BTreeMap<u64, usize> = info.key_counts_by_database().collect();
            if info.is_piccolo() && !info.is_cluster() {
                own.extend(piccolo_key_counts(connection, &info)?);
            }
            for (database, keys) in own {
                *key_counts.entry(database).or_default() += keys;
            }
        }
        Ok(key_counts)
    }

    /// Copies the databases that are imported, from every node. Returns the checksum of their keys.
    fn scan_all_databases(
        &mut self,
        verb: &'static str,
        key_counts: &BTreeMap<u64, usize>,
        target: &mut impl KeySink,
        start: i64,
    ) -> Result<KeyspaceChecksum, ImportError> {
        let taken: Vec<_> = key_counts
            .iter()
            .filter(|(database, _)| target.target_database(**database).is_some())
            .collect();
        let mut progress = Progress::start(verb, taken.iter().map(|(_, keys)| **keys as u64).sum());
        let mut digest = KeyspaceChecksum::new(start);
        for (&database, _) in taken {
            target.select_source_database(database)?;
            for (connection, info) in &mut self.nodes {
                connection.select(database);
                scan::copy_database(connection, info, target, &mut digest, &mut progress)?;
            }
        }
        Ok(digest)
    }

    /// Fails after a restart, which invalidates cursors, or a slot migration, which may move a key
    /// to a node already read. Returns the number of writes since the start, if all nodes count
    /// them.
    fn check_stable_and_count_writes(
        &mut self,
        target: &mut impl KeySink,
        allows_stale: bool,
    ) -> Result<Option<u64>, ImportError> {
        let mut total = Some(0);
        for (connection, at_start) in &mut self.nodes {
            let (name, now) = (connection.address.to_string(), Info::fetch(connection)?);
            if now.run_id() != at_start.run_id() {
                return Err(ImportError::Changed(name, "was restarted"));
            }
            if at_start.is_cluster() && !are_slots_stable(&self.masters, &masters(connection)?) {
                return Err(ImportError::Changed(name, "migrated slots"));
            }
            check_source_not_stale_replica(connection, &now, target, allows_stale)?;
            total = total.zip(now.writes_since(at_start)).map(|(total, writes)| total + writes);
        }
        Ok(total)
    }
}

/// Fails for a replica that has lost its master; with `allows_stale`, adds a note instead.
fn check_source_not_stale_replica(
    source: &RetryingConnection,
    info: &Info,
    target: &mut impl KeySink,
    allows_stale: bool,
) -> Result<(), ImportError> {
    if info.is_stale_replica() {
        if !allows_stale {
            return Err(ImportError::StaleReplica(source.address.to_string()));
        }
        let note = "the source is a replica that has lost its master: its keys may be stale";
        target.summary().notes.insert(note.into());
    }
    Ok(())
}

/// Counts the keys of each non-empty database of a Piccolo source with `DBSIZE`: its INFO omits the
/// keys of nodes that do not respond.
fn piccolo_key_counts(
    connection: &mut RetryingConnection,
    info: &Info,
) -> Result<Vec<(u64, usize)>, ImportError> {
    let (mut sizes, selected) = (Vec::new(), connection.database());
    for database in 0..info.database_count() as u64 {
        connection.select(database);
        let reply = match connection.call(&[b"DBSIZE"]) {
            // A user who may not run SELECT has only database 0.
            Err(ImportError::Refused(..)) if database == 1 => break,
            reply => reply?,
        };
        let keys =
            value::integer(&reply).ok_or_else(|| connection.unexpected_reply_error(&reply))?;
        sizes.extend((keys > 0).then_some((database, keys as usize)));
    }
    connection.select(selected);
    Ok(sizes)
}

/// Asks the node for `CLUSTER NODES`, and returns the masters that own slots.
pub(crate) fn masters(connection: &mut RetryingConnection) -> Result<Vec<Master>, ImportError> {
    let reply = connection.call(&[b"CLUSTER", b"NODES"])?;
    let text = value::bulk(&reply).ok_or_else(|| connection.unexpected_reply_error(&reply))?;
    Ok(parse_masters(&String::from_utf8_lossy(text)))
}

/// The nodes that have slots in a reply to `CLUSTER NODES`, sorted by the text of their slots.
fn parse_masters(nodes: &str) -> Vec<Master> {
    let master = |line: &str| {
        let mut columns = line.trim_end().splitn(CLUSTER_NODES_SLOTS_COLUMN + 1, ' ');
        let flags = columns.clone().nth(2)?;
        let has_flag = |name| flags.split(',').any(|flag| flag.starts_with(name));
        Some(Master {
            slots: columns.nth(CLUSTER_NODES_SLOTS_COLUMN)?.to_owned(),
            host_and_port: line.split([' ', '@']).nth(1)?.to_owned(),
            is_myself: has_flag("myself"),
            is_failing: has_flag("fail"),
        })
    };
    let mut masters: Vec<Master> = nodes.lines().filter_map(master).collect();
    masters.sort();
    masters
}

/// Whether no slot has migrated or is migrating, which `CLUSTER NODES` shows in brackets. Addresses
/// are ignored: they may depend on the node that is queried.
fn are_slots_stable(before: &[Master], now: &[Master]) -> bool {
    let is_same = |(one, other): (&Master, &Master)| one.slots == other.slots;
    before.len() == now.len()
        && before.iter().zip(now).all(is_same)
        && !now.iter().any(Master::is_migrating)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = "a one:1@2,name myself,master - 0 0 1 connected 0-5 9\n\
                         b two:1@2 slave a 0 0 1 connected\n";

    #[test]
    fn only_nodes_with_slots_are_read() {
        let master = Master {
            slots: "0-5 9".into(),
            host_and_port: "one:1".into(),
            is_myself: true,
            is_failing: false,
        };
        assert_eq!(parse_masters(NODES), [master]);
    }

    #[test]
    fn slots_that_move_or_have_moved_are_noticed() {
        let [same, moved, moving] =
            [" 9", "", " 9 [9->-c]"].map(|slots| parse_masters(&NODES.replace(" 9", slots)));
        assert!(are_slots_stable(&same, &same));
        assert!(!are_slots_stable(&same, &moved) && !are_slots_stable(&moving, &moving));
    }
}
