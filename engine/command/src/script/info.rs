//! INFO inside a script, which libraries use to detect the Redis version or a lack of memory.
//!
//! A script runs at the leader of its slot, which need not be the client's node, and cannot wait
//! for other slots. So it gets only the fields that this leader knows at once.

use piccolo_resp::{Args, Reply};
use piccolo_schema::database::Database;
use piccolo_store::Policy;

use super::calls::ScriptRun;
use crate::REDIS_VERSION;

/// It is an error, since an empty section would read as `nil` or 0 in a script that looks for a
/// number.
const UNSUPPORTED_SECTION_ERROR: &str = "LIMIT Script requested an INFO section other than \
     server, memory and replication, or keyspace while the databases do not share one slot: send \
     that INFO from the client.";

/// The names that stand for several sections.
const SECTION_GROUPS: [&str; 3] = ["default", "all", "everything"];

const SECTIONS: [(&str, BuildSection); 4] = [
    ("Server", |_| Some(server())),
    ("Memory", memory),
    ("Replication", |_| Some("role:master\r\nconnected_slaves:0\r\n".to_owned())),
    ("Keyspace", keyspace),
];

/// Returns `None` if the section is not available.
type BuildSection = fn(&ScriptRun<'_, '_>) -> Option<String>;

/// Writes the requested sections. Fails if one that is named is not available.
pub(super) fn write(
    run: &ScriptRun<'_, '_>,
    args: &Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), &'static str> {
    let words = || args.iter().skip(1);
    let is_named = |name: &str| words().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
    let wants_all = args.len() == 1 || SECTION_GROUPS.into_iter().any(is_named);
    let wanted = SECTIONS.iter().filter(|(name, _)| wants_all || is_named(name));
    let found: Vec<_> = wanted.filter_map(|(name, build)| Some((*name, build(run)?))).collect();
    let is_known = |word: &[u8]| {
        let mut names = found.iter().map(|(name, _)| *name).chain(SECTION_GROUPS);
        names.any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
    };
    if !words().all(is_known) {
        return Err(UNSUPPORTED_SECTION_ERROR);
    }
    let texts: Vec<_> = found.iter().map(|(name, text)| format!("# {name}\r\n{text}")).collect();
    reply.verbatim(*b"txt", &texts.join("\r\n"));
    Ok(())
}

fn server() -> String {
    format!(
        "redis_version:{REDIS_VERSION}\r\npiccolo_version:{}\r\narch_bits:{}\r\n",
        env!("CARGO_PKG_VERSION"),
        usize::BITS
    )
}

fn memory(run: &ScriptRun<'_, '_>) -> Option<String> {
    let ScriptRun { gauges, keyspace, slot_bytes_before_writes, .. } = run;
    let (published, max) = gauges.node_memory.get()?.used_and_max_bytes()?;
    let used = slot_bytes_before_writes.map_or(published, |before| {
        (published + keyspace.slot_bytes() as u64).saturating_sub(before as u64)
    });
    let policy = if keyspace.database().is_cache() {
        keyspace.settings().policy.name()
    } else {
        Policy::Refuse.name()
    };
    Some(format!("used_memory:{used}\r\nmaxmemory:{max}\r\nmaxmemory_policy:{policy}\r\n"))
}

/// `None` unless the script's slot holds every database. As in Redis, `avg_ttl` is 0 if no
/// estimate is at hand.
fn keyspace(run: &ScriptRun<'_, '_>) -> Option<String> {
    let (slot, locator) = (run.limits.slot?, run.keyspace.locator());
    let mut lines = Vec::new();
    for number in 0..locator.database_count()?.get() {
        let database = Database::new(number)?;
        locator.database_slot(database).filter(|it| *it == slot)?;
        let table = run.keyspace.tables().iter().find(|(it, _)| *it == database);
        if let Some((keys @ 1.., expires)) = table.map(|(_, it)| (it.len(), it.entries_with_ttl()))
        {
            lines.push(format!("db{number}:keys={keys},expires={expires},avg_ttl=0\r\n"));
        }
    }
    Some(lines.concat())
}
