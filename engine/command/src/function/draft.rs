//! The changes of one transaction. They apply to a copy of the catalog, and are stored together.

use std::collections::BTreeMap;

use super::catalog::Catalog;
use super::change::{Change, encode_request};
use super::message::Update;

/// A catalog with changes that are not stored yet.
#[derive(Debug)]
pub struct Draft {
    base_version: u64,
    /// Its version counts the changes.
    catalog: Catalog,
    /// The last record of each changed library, by name.
    records: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Draft {
    /// A draft without changes. It shares the sources with `base`.
    pub fn new(base: &Catalog) -> Self {
        let mut catalog = base.clone();
        catalog.version = 1;
        Self { base_version: base.version, catalog, records: BTreeMap::new() }
    }

    /// The libraries after the changes so far.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Applies a change whose libraries have been checked.
    ///
    /// # Errors
    ///
    /// The error reply for the client. The draft is then unchanged.
    pub fn apply(&mut self, change: &Change) -> Result<(), String> {
        let records = change.changed_records(&self.catalog)?.into_iter();
        let records = records.map(|(name, record)| (name.to_vec(), record.to_vec())).collect();
        let base_version = self.catalog.version;
        let update = Update { base_version, version: base_version + 1, records };
        self.catalog.apply(&update).ok_or("ERR Invalid library metadata")?;
        self.records.extend(update.records);
        Ok(())
    }

    /// The internal command that stores all changes, if there are any.
    pub fn to_request(&self) -> Option<Vec<u8>> {
        let records = self.records.iter().map(|(name, record)| (&name[..], &record[..]));
        encode_request(self.base_version, &records.collect::<Vec<_>>())
    }
}
