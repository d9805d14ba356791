//! Settings and versions that differ between nodes.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::settings::{Row, row};
use crate::shortage::PLACEMENT_PERCENT_MAX;
use crate::status::NodeHealth;
use crate::verdict::{Finding, Grade, Verdict};

/// The name of the one difference that is no flag.
pub const VERSION: &str = "version";

/// The flag that is listed even if all nodes have it: it makes them differ from their version.
pub const COMPATIBLE_WITH: &str = "compatible-with";

/// The most values in a description, and the most nodes that it names for each.
const LISTED_MAX: usize = 3;

/// A setting that should be equal on all nodes, but is not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The flag without its dashes, or [`VERSION`].
    pub name: String,
    /// The nodes that have each value.
    pub values: BTreeMap<String, Vec<String>>,
}

impl Difference {
    /// `None` unless there are several values, or one of [`COMPATIBLE_WITH`].
    pub fn of(name: &str, values: BTreeMap<String, Vec<String>>) -> Option<Self> {
        (values.len() > usize::from(name != COMPATIBLE_WITH))
            .then(|| Self { name: name.to_owned(), values })
    }

    /// Whether this difference makes writes fail: a leader that does not evict refuses writes while
    /// a follower is full, and a node that evicts stays full.
    fn refuses_writes(&self, nodes: &[NodeHealth]) -> bool {
        let is_full = |node: &NodeHealth| {
            let percent =
                node.memory_used_bytes.saturating_mul(100).checked_div(node.memory_limit_bytes);
            node.evicts && percent >= Some(PLACEMENT_PERCENT_MAX)
        };
        self.name == "evict" && self.values.contains_key("noeviction") && nodes.iter().any(is_full)
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups =
            self.values.iter().map(|(value, nodes)| format!("{value} on {}", list(nodes, ", ")));
        let (name, groups) = (self.name.as_str(), list(&groups.collect::<Vec<_>>(), "; "));
        let advice = match (name, row(name).and_then(Row::stored_name)) {
            (VERSION, _) => return write!(f, "versions differ ({groups}): finish the upgrade"),
            (COMPATIBLE_WITH, _) => {
                return write!(
                    f,
                    "--{name} keeps new features off ({groups}): remove it once no downgrade is \
                     needed"
                );
            }
            ("max-memory", _) => "make it equal, or match --weight",
            (_, Some(stored_name)) => &format!("run `piccolo config set {stored_name} VALUE`"),
            (_, None) => "give all nodes the same value",
        };
        write!(f, "--{name} differs ({groups}): {advice}")
    }
}

impl Verdict {
    /// Adds a finding for each difference. It lowers the grade only if it makes writes fail, since
    /// a rolling restart that changes a flag or the version waits for OK after each node.
    #[must_use]
    pub fn with_differences(mut self, differences: &[Difference], nodes: &[NodeHealth]) -> Self {
        self.findings.extend(differences.iter().map(|difference| {
            if difference.refuses_writes(nodes) {
                let text = format!("a full node makes writes fail with OOM, because {difference}");
                Finding { state: Grade::Degraded, text }
            } else {
                Finding { state: Grade::Ok, text: difference.to_string() }
            }
        }));
        Self::from_findings(self.findings)
    }
}

fn list(items: &[String], separator: &str) -> String {
    let (listed, rest) = items.split_at(items.len().min(LISTED_MAX));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    listed.join(separator) + &more
}
