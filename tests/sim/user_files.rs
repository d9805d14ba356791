//! The files in which a node keeps the cluster's users and settings.

use piccolo_core::users::{SharedUsers, UserTable, Vote};

/// Their contents, which a real node replaces atomically.
#[derive(Debug, Default)]
pub(crate) struct UserFiles {
    pub(crate) table: Option<Vec<u8>>,
    vote: Option<Vote>,
    settings: Option<Vec<u8>>,
}

impl UserFiles {
    pub(crate) fn restore(&self, users: &SharedUsers) {
        let decode = |bytes| UserTable::decode(bytes, &UserTable::default()).expect("a table");
        users.restore(self.table.as_deref().map(decode).unwrap_or_default());
        users.restore_vote(self.vote);
        let empty = UserTable::for_settings();
        let stored = self.settings.as_deref().map(|it| UserTable::decode(it, &empty));
        users.settings.restore(stored.map_or(empty, |it| it.expect("a table")));
    }

    pub(crate) fn store(&mut self, users: &SharedUsers) {
        if let Some((table, false)) = users.table_to_store() {
            self.table = Some(table.encoded().to_vec());
            users.on_stored(&table);
        }
        if let Some((table, false)) = users.settings.table_to_store() {
            self.settings = Some(table.encoded().to_vec());
            users.settings.on_stored(&table);
        }
        if let Some((vote, false)) = users.vote_to_store() {
            self.vote = Some(vote);
            users.on_vote_stored(vote);
        }
    }
}
