//! The files in which a node keeps the cluster's users and settings.

use piccolo_core::users::{SharedUsers, StoredTable, Vote};

/// Their contents, which a real node replaces atomically.
#[derive(Debug, Default)]
pub(crate) struct UserFiles {
    pub(crate) table: Option<Vec<u8>>,
    vote: Option<Vote>,
    settings: Option<Vec<u8>>,
}

impl UserFiles {
    pub(crate) fn restore(&self, users: &SharedUsers) {
        users.restore(decode(self.table.as_deref()));
        users.restore_vote(self.vote);
        users.settings.restore(decode(self.settings.as_deref()));
    }

    pub(crate) fn store(&mut self, users: &SharedUsers) {
        if let Some((table, false)) = users.table_to_store() {
            self.table = Some(table.as_bytes().to_vec());
            users.on_stored(&table);
        }
        if let Some((table, false)) = users.settings.table_to_store() {
            self.settings = Some(table.as_bytes().to_vec());
            users.settings.on_stored(&table);
        }
        if let Some((vote, false)) = users.vote_to_store() {
            self.vote = Some(vote);
            users.on_vote_stored(vote);
        }
    }
}

fn decode<T: StoredTable>(file: Option<&[u8]>) -> T {
    file.map(|bytes| T::from_bytes(bytes).expect("a table")).unwrap_or_default()
}
