//! The complete status report of a node.

use std::ops::{Deref, DerefMut};

use piccolo_schema::gossip_capnp::report;

use super::report::Report;

/// A node's status: a [`Report`], to which it dereferences, and the fields that were added after
/// that type was released. Those have their default values in the report of an older node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct NodeReport {
    /// The fields of release 0.3.0.
    pub base: Report,
    /// The node's version, packed as `gossip.capnp` describes.
    pub version: u64,
    /// A code for the value of each setting that should be equal on all nodes; 0 if it is absent.
    pub settings: [u8; 8],
}

impl NodeReport {
    /// Encodes the report into its Cap'n Proto struct.
    pub(crate) fn write(&self, mut to: report::Builder<'_>) {
        self.base.write(to.reborrow());
        to.set_version(self.version);
        to.set_settings(u64::from_le_bytes(self.settings));
    }

    pub(crate) fn read(from: report::Reader<'_>) -> Self {
        Self {
            base: Report::read(from),
            version: from.get_version(),
            settings: from.get_settings().to_le_bytes(),
        }
    }
}

impl From<Report> for NodeReport {
    fn from(base: Report) -> Self {
        let mut report = Self::default();
        *report = base;
        report
    }
}

impl Deref for NodeReport {
    type Target = Report;

    fn deref(&self) -> &Report {
        &self.base
    }
}

impl DerefMut for NodeReport {
    fn deref_mut(&mut self) -> &mut Report {
        &mut self.base
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::protocol::report::tests::full_report;

    /// A report with the largest possible encoding.
    pub(crate) fn full_node_report() -> NodeReport {
        NodeReport { base: full_report(), version: u64::MAX, settings: [u8::MAX; 8] }
    }
}
