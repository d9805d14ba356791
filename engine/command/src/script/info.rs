//! INFO inside a script, which libraries use to detect the Redis version.
//!
//! A script runs at the leader of its slot, which need not be the client's node. So it gets only
//! the fields that do not depend on the node's state or on the client's port.

use piccolo_resp::{Args, Reply};

use crate::REDIS_VERSION;

/// The reply if a script asks INFO for a section other than `server` or `replication`. It is an
/// error, since an empty section would read as `nil` or 0 in a script that looks for a number.
const UNSUPPORTED_SECTION_ERROR: &str = "LIMIT Script requested an INFO section other than server \
     and replication: send that INFO from the client.";

/// The names that stand for several sections.
const SECTION_GROUPS: [&str; 3] = ["default", "all", "everything"];

/// Writes the `server` and `replication` sections, as requested. Fails for any other section.
pub(super) fn write(args: &Args<'_>, reply: &mut Reply<'_>) -> Result<(), &'static str> {
    let (mut has_server, mut has_replication) = (args.len() == 1, args.len() == 1);
    for word in args.iter().skip(1) {
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        match (is("server"), is("replication")) {
            (true, _) => has_server = true,
            (_, true) => has_replication = true,
            _ if SECTION_GROUPS.into_iter().any(is) => (has_server, has_replication) = (true, true),
            _ => return Err(UNSUPPORTED_SECTION_ERROR),
        }
    }
    let mut sections = Vec::new();
    if has_server {
        sections.push(format!(
            "# Server\r\nredis_version:{REDIS_VERSION}\r\npiccolo_version:{}\r\narch_bits:{}\r\n",
            env!("CARGO_PKG_VERSION"),
            usize::BITS
        ));
    }
    if has_replication {
        sections.push("# Replication\r\nrole:master\r\nconnected_slaves:0\r\n".to_owned());
    }
    reply.verbatim(*b"txt", &sections.join("\r\n"));
    Ok(())
}
