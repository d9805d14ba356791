//! A shard's copy of all libraries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use smallvec::SmallVec;

use super::library::{Function, Library};
use super::message::Update;

/// All libraries of the cluster, as of one version.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// A hash that differs after each change; 0 until the shard has received a copy.
    pub(super) version: u64,
    pub(super) libraries: BTreeMap<Vec<u8>, Library>,
    /// By their names in lowercase.
    pub(super) functions: BTreeMap<Vec<u8>, Arc<Function>>,
    /// The sum of the libraries' sizes.
    pub(crate) bytes: usize,
    last_library_id: u64,
}

impl Catalog {
    /// Differs after each change. Versions have no order.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Looks up a function, ignoring case.
    pub fn function(&self, name: &[u8]) -> Option<&Arc<Function>> {
        let mut name = SmallVec::<[u8; 64]>::from_slice(name);
        name.make_ascii_lowercase();
        self.functions.get(&name[..])
    }

    /// Applies an update. `None`, without any change, if it is unreadable or for another version.
    pub(super) fn apply(&mut self, update: &Update) -> Option<()> {
        if update.version == self.version {
            return Some(());
        }
        let mut removed: BTreeSet<_> = match update.base_version {
            0 => self.libraries.keys().cloned().collect(),
            base if base == self.version => update.records.iter().map(|it| it.0.clone()).collect(),
            _ => return None,
        };
        let mut added = Vec::new();
        for (name, record) in update.records.iter().filter(|(_, record)| !record.is_empty()) {
            self.last_library_id += 1;
            let library = Library::decode(record, self.last_library_id)?;
            if self.contains(&library) {
                // Keeps its id, so that no VM compiles it again.
                removed.remove(name);
            } else {
                added.push(library);
            }
        }
        for library in removed.iter().filter_map(|name| self.libraries.remove(name)) {
            self.bytes -= library.bytes;
            for function in library.functions {
                self.functions.remove(&function.name.to_ascii_lowercase());
            }
        }
        for library in added {
            self.bytes += library.bytes;
            let functions = library.functions.iter();
            self.functions.extend(functions.map(|it| (it.name.to_ascii_lowercase(), it.clone())));
            self.libraries.insert(library.name.clone(), library);
        }
        self.version = update.version;
        Some(())
    }

    /// Whether a library with the same source is loaded.
    pub(super) fn contains(&self, library: &Library) -> bool {
        self.libraries.get(&library.name).is_some_and(|loaded| loaded.source == library.source)
    }
}
