//! A running server as the source, or the whole Redis Cluster that it is a node of.

use std::collections::BTreeSet;
use std::time::Duration;

use super::address::Address;
use super::connection::Connection;
use super::error::ImportError;
use super::info::Info;
use super::progress::{Progress, tell};
use super::scan::Scan;
use super::summary::Reason;
use super::target::Target;
use crate::plural::counted;
use crate::resp::value;

/// Fields of a line of `CLUSTER NODES` in front of its slots.
const NODE_FIELDS: usize = 8;

pub(super) struct Server {
    /// Each server that has keys, and what it said at the start.
    nodes: Vec<(Connection, Info)>,
    /// As they were at the start; none outside of a cluster.
    masters: Vec<Master>,
    database: u64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Master {
    slots: String,
    host_and_port: String,
}

impl Server {
    /// Reaches every node that will be needed, before a key is written.
    pub(super) fn open(address: Address, patience: Duration) -> Result<Self, ImportError> {
        let reach = |address| {
            let mut connection = Connection::new(address, patience);
            Info::ask(&mut connection).map(|info| (connection, info))
        };
        let database = address.database.unwrap_or(0);
        let (mut first, info) = reach(address)?;
        if !info.is_cluster() {
            return Ok(Self { nodes: vec![(first, info)], masters: Vec::new(), database });
        }
        let masters = masters(&mut first)?;
        if masters.is_empty() {
            return Err(first.address.unfit("is a node of a cluster in which nobody has slots"));
        }
        let count = counted(masters.len(), "master", "masters");
        tell(&format!("{} is a node of a cluster: reading its {count}", first.address));
        let nodes = masters.iter().map(|master| {
            let mut address = first.address.clone();
            // A node that has never met another one does not know its own host.
            if !master.host_and_port.starts_with(':') || master.host_and_port.starts_with("::") {
                address.host_and_port.clone_from(&master.host_and_port);
            }
            reach(address)
        });
        Ok(Self { nodes: nodes.collect::<Result<_, _>>()?, masters, database })
    }

    pub(super) fn copy(mut self, target: &mut Target) -> Result<(), ImportError> {
        if self.nodes.iter().any(|(_, info)| target.is(info)) {
            return Err(ImportError::Usage("the source and the target are the same server"));
        }
        // The first is read whatever was said of it: not every server counts its keys.
        let (mut total, mut databases) = (0, BTreeSet::from([self.database]));
        for (database, keys) in self.nodes.iter().flat_map(|(_, info)| info.databases()) {
            if target.place_of(database).is_some() {
                databases.insert(database);
                total += keys as u64;
            } else {
                target.summary.leave_out(Reason::Database(database), keys);
            }
        }
        let mut progress = Progress::start("importing", total);
        for database in databases {
            target.turn_to(database)?;
            for (connection, info) in &mut self.nodes {
                target.summary.timed_hashes += info.timed_hashes(database);
                connection.select(database);
                Scan::new(connection, target)?.run(&mut progress)?;
            }
        }
        self.verify()
    }

    /// A cursor means nothing after a restart, and a key may have moved to a node already read.
    fn verify(&mut self) -> Result<(), ImportError> {
        for (connection, at_start) in &mut self.nodes {
            let name = connection.address.to_string();
            if Info::ask(connection)?.run_id() != at_start.run_id() {
                return Err(ImportError::Changed(name, "was restarted"));
            }
            if at_start.is_cluster() && !are_at_rest(&self.masters, &masters(connection)?) {
                return Err(ImportError::Changed(name, "has moved slots"));
            }
        }
        Ok(())
    }
}

fn masters(connection: &mut Connection) -> Result<Vec<Master>, ImportError> {
    let reply = connection.call(&[b"CLUSTER", b"NODES"])?;
    let text = value::bulk(&reply).ok_or_else(|| connection.unexpected(&reply))?;
    Ok(masters_in(&String::from_utf8_lossy(text)))
}

fn masters_in(nodes: &str) -> Vec<Master> {
    let master = |line: &str| {
        let slots = line.trim_end().splitn(NODE_FIELDS + 1, ' ').nth(NODE_FIELDS)?.to_owned();
        Some(Master { slots, host_and_port: line.split([' ', '@']).nth(1)?.to_owned() })
    };
    let mut masters: Vec<Master> = nodes.lines().filter_map(master).collect();
    masters.sort();
    masters
}

/// A slot on its way stands in brackets. Addresses may differ with the node that is asked.
fn are_at_rest(before: &[Master], now: &[Master]) -> bool {
    let is_same = |(one, other): (&Master, &Master)| one.slots == other.slots;
    before.len() == now.len()
        && before.iter().zip(now).all(is_same)
        && !now.iter().any(|master| master.slots.contains('['))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = "a one:1@2,name myself,master - 0 0 1 connected 0-5 9\n\
                         b two:1@2 slave a 0 0 1 connected\n";

    #[test]
    fn only_nodes_with_slots_are_read() {
        let master = Master { slots: "0-5 9".into(), host_and_port: "one:1".into() };
        assert_eq!(masters_in(NODES), [master]);
    }

    #[test]
    fn slots_that_move_or_have_moved_are_noticed() {
        let [same, moved, moving] =
            [" 9", "", " 9 [9->-c]"].map(|slots| masters_in(&NODES.replace(" 9", slots)));
        assert!(are_at_rest(&same, &same));
        assert!(!are_at_rest(&same, &moved) && !are_at_rest(&moving, &moving));
    }
}
