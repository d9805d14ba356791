//! The section that says whose data a backup holds.

use piccolo_schema::ids::ClusterId;

use super::reader::Reader;
use super::sections::SectionKind;

#[derive(Clone, Copy, Default)]
pub(super) struct Origin {
    /// A hash of the cluster's id and all slots' eras. No write was lost between two backups with
    /// the same history id.
    pub(super) history: u32,
    /// `None` if the backup does not name its cluster.
    pub(super) cluster: Option<ClusterId>,
}

impl Origin {
    /// `None` for a backup from before release 0.5.0.
    pub(super) fn of(backup: &Reader) -> Option<Self> {
        let fields = backup.section(SectionKind::Origin).and_then(<[u8]>::split_first_chunk);
        fields.map(|(history, rest)| Self {
            history: u32::from_le_bytes(*history),
            cluster: rest.first_chunk().map(|it| ClusterId(u128::from_le_bytes(*it))),
        })
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let cluster = self.cluster.into_iter().flat_map(|it| it.0.to_le_bytes());
        self.history.to_le_bytes().into_iter().chain(cluster).collect()
    }
}
