//! The OOM errors that name the full node, which is rarely the one that the client talks to.

use std::cell::RefCell;
use std::collections::BTreeMap;

use piccolo_command::run::OUT_OF_MEMORY;

/// The most names that a shard has errors for. Further nodes are not named.
const NAMES_MAX: usize = 256;

/// The error for each node that has been full. Commands take their errors as static strings, so
/// each is created once and never freed.
#[derive(Debug, Default)]
pub(super) struct NamedErrors(RefCell<BTreeMap<String, &'static str>>);

impl NamedErrors {
    /// The error for the node `name`.
    pub(super) fn of(&self, name: &str) -> &'static str {
        let mut errors = self.0.borrow_mut();
        if errors.len() < NAMES_MAX && !errors.contains_key(name) {
            let error = format!("{OUT_OF_MEMORY}. The full node is {}", name.escape_debug());
            errors.insert(name.to_owned(), error.leak());
        }
        errors.get(name).copied().unwrap_or(OUT_OF_MEMORY)
    }
}
