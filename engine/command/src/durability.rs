//! WAIT and WAITAOF. Neither waits: a write is acknowledged only once it has the copies that they
//! report. That also holds for a script's writes by the time its client gets the reply.

use piccolo_resp::{Args, Reply, number};

const NOT_AN_INTEGER_ERROR: &str = "ERR value is not an integer or out of range";
const NEEDS_DISK_ERROR: &str = "ERR WAITAOF cannot be used: this node has no --data-dir";
const NEEDS_SYNC_ALWAYS_ERROR: &str = "ERR WAITAOF cannot be used: it requires --sync always";

/// Where every acknowledged write is stored.
#[derive(Clone, Copy, Debug, Default)]
pub struct Durability {
    /// How many nodes have it besides the leader.
    pub followers: u8,
    /// Whether this node has a data directory.
    pub has_disk: bool,
    /// How many followers have fsynced it; `None` if not even the leader must have.
    pub synced_followers: Option<u8>,
}

impl Durability {
    /// Replies to WAIT.
    pub fn wait(self, args: &Args<'_>, reply: &mut Reply<'_>) {
        match [1, 2].map(|index| number::parse_i64(args.get(index))) {
            [None, _] => reply.error(NOT_AN_INTEGER_ERROR),
            [_, None] => reply.error("ERR timeout is not an integer or out of range"),
            [_, Some(..0)] => reply.error("ERR timeout is negative"),
            _ => reply.integer(self.followers.into()),
        }
    }

    /// Replies to a client's WAITAOF, or refuses it if it would have to wait for an fsync.
    pub fn wait_aof(self, args: &Args<'_>, reply: &mut Reply<'_>) {
        let awaits_nothing = [1, 2].map(|index| number::parse_i64(args.get(index))) == [Some(0); 2];
        match self.synced_followers {
            Some(_) => self.write_synced_counts(args, reply),
            None if awaits_nothing => self.write_synced_counts(args, reply),
            None if self.has_disk => reply.error(NEEDS_SYNC_ALWAYS_ERROR),
            None => reply.error(NEEDS_DISK_ERROR),
        }
    }

    /// Replies to a WAITAOF that is not expected to wait, as in a script.
    pub(crate) fn write_synced_counts(self, args: &Args<'_>, reply: &mut Reply<'_>) {
        match [1, 2, 3].map(|index| number::parse_i64(args.get(index))) {
            [Some(1..), Some(0..), Some(0..)] if !self.has_disk => reply.error(NEEDS_DISK_ERROR),
            [Some(0..), Some(0..), Some(0..)] => {
                reply.array(2);
                reply.integer(self.synced_followers.is_some().into());
                reply.integer(self.synced_followers.unwrap_or(0).into());
            }
            _ => reply.error(NOT_AN_INTEGER_ERROR),
        }
    }
}
