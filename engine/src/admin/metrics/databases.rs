//! The metrics of databases and of scripts.

use piccolo_core::shard::SharedCounters;
use piccolo_schema::database::Database;

use super::families::Families;
use crate::admin::status::Status;

/// Adds the sizes of database 0, and of each other database in which this node leads keys.
pub(super) fn sizes(status: &Status, shared: &[SharedCounters], out: &mut Families) {
    let sizes = || {
        Database::all()
            .map(|database| (database, SharedCounters::size_led(shared, database)))
            .filter(|(database, size)| *database == Database::FIRST || size.entries > 0)
    };
    let mut series = out.gauge("piccolo_database_keys", "Keys that this node leads, by database.");
    for (database, size) in sizes() {
        series = series.with(&[("database", &database.to_string())], size.entries as f64);
    }
    let mut series = out.gauge("piccolo_database_bytes", "Memory of keys led here, by database.");
    for (database, size) in sizes() {
        series = series.with(&[("database", &database.to_string())], size.bytes as f64);
    }
    let help = "Bytes by which a single-slot database that this node leads can grow.";
    let mut series = out.gauge("piccolo_database_room_bytes", help);
    let me = status.nodes.iter().filter(|node| node.name == status.name);
    for database in me.flat_map(|node| &node.databases) {
        let room = database.room_bytes.map_or(f64::INFINITY, |bytes| bytes as f64);
        series = series.with(&[("database", &database.number.to_string())], room);
    }
}

pub(super) fn scripts(shared: &[SharedCounters], out: &mut Families) {
    let gauges = || shared.iter().map(|shared| &shared.scripts);
    out.gauge("piccolo_script_bytes", "Memory used by Lua.")
        .set(gauges().map(|gauges| gauges.bytes()).sum());
    out.counter("piccolo_scripts_overdue_total", "Scripts aborted at the time limit.")
        .set(gauges().map(|gauges| gauges.timed_out()).sum());
}
