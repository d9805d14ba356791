//! Commands that only delete keys. They are allowed when other writes are not, as on a full disk.

use super::Command;

/// The names of the commands whose only effect is to delete keys.
const DELETIONS: [&str; 10] = [
    "del",
    "unlink",
    "getdel",
    "delifeq",
    "delex",
    "flushall",
    "flushdb",
    "slot.clear",
    "slot.clearall",
    "n.delete",
];

impl Command {
    /// Whether the command's only effect is to delete keys.
    pub fn only_deletes(&self) -> bool {
        DELETIONS.contains(&self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{find, find_internal};

    #[test]
    fn each_is_the_name_of_a_write() {
        for name in DELETIONS {
            let command = find(name.as_bytes()).or(find_internal(name.as_bytes()));
            assert!(command.is_some_and(Command::is_write), "{name}");
        }
    }
}
