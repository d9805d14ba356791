//! The messages about the copy of all function libraries and loaded scripts that each node of a
//! cache keeps. They go to a node's first shard.

use capnp::data_list;

use crate::ids::{Era, Version};
use crate::peer_capnp::code_message as wire;
use crate::time::UnixMillis;

/// Orders copies of the libraries: the era and version of their slot at their last change.
pub type Revision = (Era, Version);

/// A request about a node's copy, or the answer to one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CodeMessage {
    /// Asks for what a node with this revision and this digest of its scripts may lack.
    Fetch(Revision, u64),
    /// Parts of a copy, for the receiver to merge. Without any, it only confirms a request.
    Copy(Option<Libraries>, Option<Scripts>),
    /// The text of a loaded script.
    Script(Vec<u8>),
    /// Asks for the script with this SHA-1.
    FindScript([u8; 40]),
    /// A client has sent SCRIPT FLUSH at this time.
    FlushScripts(UnixMillis),
}

/// All function libraries.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Libraries {
    /// The higher revision replaces the lower.
    pub revision: Revision,
    /// The version that leases name.
    pub version: u64,
    /// The stored form of each library.
    pub records: Vec<Vec<u8>>,
}

/// The scripts that were loaded since the last SCRIPT FLUSH.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scripts {
    /// Rises with each flush.
    pub generation: u64,
    /// Their sources.
    pub texts: Vec<Vec<u8>>,
}

impl CodeMessage {
    pub(super) fn write(&self, mut to: wire::Builder<'_>) {
        match self {
            Self::Fetch((era, changed_at), digest) => {
                let mut to = to.init_fetch();
                to.set_era(era.0);
                to.set_changed_at(changed_at.packed());
                to.set_scripts_digest(*digest);
            }
            Self::Copy(libraries, scripts) => {
                let mut to = to.init_copy();
                if let Some(Libraries { revision: (era, changed_at), version, records }) = libraries
                {
                    let mut to = to.reborrow().init_libraries();
                    to.set_era(era.0);
                    to.set_changed_at(changed_at.packed());
                    to.set_version(*version);
                    write_list(records, to.init_records(records.len() as u32));
                }
                if let Some(Scripts { generation, texts }) = scripts {
                    let mut to = to.init_scripts();
                    to.set_generation(*generation);
                    write_list(texts, to.init_texts(texts.len() as u32));
                }
            }
            Self::Script(text) => to.set_script(text),
            Self::FindScript(name) => to.set_find_script(name),
            Self::FlushScripts(time) => to.set_flush_scripts(time.0),
        }
    }

    pub(super) fn read(from: wire::Reader<'_>) -> Option<Self> {
        let revision = |era, changed_at| (Era(era), Version::unpacked(changed_at));
        Some(match from.which().ok()? {
            wire::Fetch(it) => {
                Self::Fetch(revision(it.get_era(), it.get_changed_at()), it.get_scripts_digest())
            }
            wire::Copy(copy) => {
                let it = copy.get_libraries().ok()?;
                let libraries = Libraries {
                    revision: revision(it.get_era(), it.get_changed_at()),
                    version: it.get_version(),
                    records: read_list(it.get_records().ok()?)?,
                };
                let it = copy.get_scripts().ok()?;
                let scripts = Scripts {
                    generation: it.get_generation(),
                    texts: read_list(it.get_texts().ok()?)?,
                };
                Self::Copy(
                    copy.has_libraries().then_some(libraries),
                    copy.has_scripts().then_some(scripts),
                )
            }
            wire::Script(text) => Self::Script(text.ok()?.to_vec()),
            wire::FindScript(name) => Self::FindScript(name.ok()?.try_into().ok()?),
            wire::FlushScripts(time) => Self::FlushScripts(UnixMillis(time)),
        })
    }
}

fn write_list(items: &[Vec<u8>], mut to: data_list::Builder<'_>) {
    (0..).zip(items).for_each(|(at, item)| to.set(at, item));
}

fn read_list(from: data_list::Reader<'_>) -> Option<Vec<Vec<u8>>> {
    from.iter().map(|it| Some(it.ok()?.to_vec())).collect()
}
