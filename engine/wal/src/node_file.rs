//! The `node` file, the manifest of a data directory: the node's name, its roster, and the range of
//! live WAL segments.
//!
//! It is overwritten in place, so that freeing disk space needs no free space. There are two
//! copies, so that one is intact whenever the power fails.

use std::io::{self, ErrorKind};
use std::ops::Range;

use piccolo_gossip::{Keys, Roster, RosterEntry, RosterStatus, Secret, check_name};
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::locator::Locator;

use super::bytes::{FieldReader, checksum, write_length_prefixed};
use super::directory::{Directory, is_unreadable};
use super::error::{DiskError, FORMAT, LOCATOR_FORMAT, VOTES_FORMAT};
use super::segment;

const MAGIC: &[u8] = b"PICONODE";
/// The names of the two copies of the `node` file.
pub(super) const FILE_NAMES: [&str; 2] = ["node", "node.copy"];
/// At most this many bytes of a copy are read.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Whether the next instance in a directory resumes the replicas of the last one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoredVotes {
    /// No: the directory is new or a copy, or its WAL lacks terms and configs.
    None,
    /// Yes, and they have every change that they acknowledged.
    Complete,
    /// Yes, but they may lack the last changes that they acknowledged.
    AfterCrash,
}

/// What follows the frame, where the releases before each part neither read nor write it. Each part
/// ends with a checksum of all bytes before it, so their next write voids it.
struct Trailer {
    last_instance: Option<NodeId>,
    secret: Option<Secret>,
}

/// The contents of the `node` file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeFile {
    /// The format in which the file was read. Each write stores [`FORMAT`].
    format: u16,
    /// See [`Self::limit_format`]. It is not stored.
    format_max: u16,
    /// The cluster's id and the other members, as last persisted.
    pub roster: Roster,
    /// The locator of the roster's cluster.
    pub(super) locator: Locator,
    /// The name of the node that owns the directory.
    pub name: String,
    /// The numbers of the live segments. Other segments await deletion or have no block yet.
    pub(super) live_segment_numbers: Range<u64>,
    /// The first segment of the latest rewrite, which is unfinished only if older segments are
    /// live.
    pub(super) rewrite_first_segment: u64,
    /// All blocks up to this number are durable: a WAL that ends earlier has been truncated.
    pub(super) last_durable_block: u64,
    /// The last process that started on the directory; [`NodeId::NONE`] in a backup.
    pub(super) last_instance: Option<NodeId>,
    pub(super) votes: StoredVotes,
    /// The copy that is written first: while it may be broken, the other one must stay whole.
    first_copy_to_write: usize,
    /// For each copy: whether its directory entry is known to be durable.
    has_durable_name: [bool; 2],
}

impl NodeFile {
    /// The file of a node that has never been in a cluster.
    pub(crate) fn blank(name: &str) -> Self {
        Self {
            format: FORMAT,
            format_max: FORMAT,
            roster: Roster::default(),
            locator: Locator::default(),
            name: name.to_owned(),
            live_segment_numbers: 1..1,
            rewrite_first_segment: 0,
            last_durable_block: 0,
            last_instance: None,
            votes: StoredVotes::None,
            first_copy_to_write: 0,
            has_durable_name: [false; 2],
        }
    }

    /// Reads the first intact copy; `None` if no node has used the directory. Fails if the format
    /// is too new, or if there are segments or unreadable copies but no intact copy.
    pub(crate) fn read(directory: &mut impl Directory) -> Result<Option<Self>, DiskError> {
        let mut has_unreadable = false;
        for (copy, name) in FILE_NAMES.into_iter().enumerate() {
            let bytes = match read_copy(directory, name) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(error) if is_unreadable(&error) => {
                    has_unreadable = true;
                    continue;
                }
                bytes => bytes?,
            };
            match content(&bytes) {
                Some((format @ 1..=FORMAT, fields, mut trailer)) => {
                    let mut node =
                        Self::parse(format, fields, 1 - copy).ok_or(DiskError::NodeFile)?;
                    // A torn write can leave the frame whole, and the trailer behind it damaged.
                    if (trailer.last_instance.is_none() || trailer.secret.is_none())
                        && let Ok(other) = read_copy(directory, FILE_NAMES[1 - copy])
                        && let Some((.., other)) = content(&other)
                    {
                        trailer.last_instance = trailer.last_instance.or(other.last_instance);
                        trailer.secret = trailer.secret.or(other.secret);
                    }
                    (node.last_instance, node.roster.secret) =
                        (trailer.last_instance, trailer.secret);
                    return Ok(Some(node));
                }
                Some((format, ..)) => return Err(DiskError::Newer(format)),
                None => {}
            }
        }
        let is_used =
            directory.names()?.iter().any(|name| segment::parse_segment_number(name).is_some());
        if is_used || has_unreadable { Err(DiskError::NodeFile) } else { Ok(None) }
    }

    /// Decodes the fields inside the frame, which lack the trailer; `None` if malformed.
    fn parse(format: u16, mut fields: FieldReader<'_>, first_copy_to_write: usize) -> Option<Self> {
        let cluster = ClusterId(fields.u128()?);
        let votes = [StoredVotes::None, StoredVotes::Complete, StoredVotes::AfterCrash];
        Some(Self {
            format,
            format_max: FORMAT,
            live_segment_numbers: fields.u64()?..fields.u64()?,
            rewrite_first_segment: fields.u64()?,
            last_durable_block: fields.u64()?,
            name: fields.length_prefixed_str()?.to_owned(),
            votes: match format {
                VOTES_FORMAT.. => *votes.get(usize::from(fields.u8()?))?,
                _ => StoredVotes::None,
            },
            locator: match format {
                LOCATOR_FORMAT.. => Locator::decode(fields.length_prefixed()?)?,
                _ => Locator::default(),
            },
            roster: Roster { cluster, members: read_members(fields)?, secret: None },
            last_instance: None,
            first_copy_to_write,
            has_durable_name: [false; 2],
        })
    }

    /// Makes every write fail that needs a format above `format_max`. Feature bits prevent such
    /// writes, so this only protects a downgrade from a feature that does not check its bit.
    ///
    /// # Errors
    ///
    /// The directory already has this higher format.
    pub fn limit_format(&mut self, format_max: u16) -> Result<(), u16> {
        self.format_max = format_max;
        if self.format > format_max { Err(self.format) } else { Ok(()) }
    }

    /// The first segment of the rewrite in progress, if any.
    pub(super) fn unfinished_rewrite_segment(&self) -> Option<u64> {
        Some(self.rewrite_first_segment).filter(|first| {
            (self.live_segment_numbers.start + 1..self.live_segment_numbers.end).contains(first)
        })
    }

    /// Fsyncs the copy that was read: its writer may have been killed before the fsync. Also fsyncs
    /// the directory, and deletes the other copy if it is unreadable.
    pub(super) fn sync_after_read(&self, directory: &mut impl Directory) -> io::Result<()> {
        directory.sync(FILE_NAMES[1 - self.first_copy_to_write])?;
        directory.sync_names()?;
        // A write in place would have to read the bad sector first, so the file is recreated. If it
        // cannot be removed, that write reports the failure.
        let other = FILE_NAMES[self.first_copy_to_write];
        if read_copy(directory, other).is_err_and(|error| is_unreadable(&error)) {
            drop(directory.remove(other));
        }
        Ok(())
    }

    /// Writes and fsyncs both copies, one after the other, in the current format.
    pub(crate) fn write(&mut self, directory: &mut impl Directory) -> io::Result<()> {
        if FORMAT > self.format_max {
            return Err(io::Error::other(format!(
                "new data needs format {FORMAT}, which --compatible-with forbids: remove that flag"
            )));
        }
        let Range { start, end } = self.live_segment_numbers;
        let numbers =
            [start, end, self.rewrite_first_segment, self.last_durable_block].map(u64::to_le_bytes);
        let mut content = [&self.roster.cluster.0.to_le_bytes(), numbers.as_flattened()].concat();
        write_length_prefixed(self.name.as_bytes(), &mut content);
        content.push(self.votes as u8);
        write_length_prefixed(self.locator.encode().as_bytes(), &mut content);
        write_members(&self.roster.members, &mut content);
        let mut bytes = frame_with_checksum(FORMAT, &content);
        if let Some(last_instance) = self.last_instance {
            bytes.extend(last_instance.0.to_le_bytes());
            bytes.extend(checksum(&bytes, 0).to_le_bytes());
            bytes.extend(encode_secret(self.roster.secret.as_ref()));
            bytes.extend(checksum(&bytes, 0).to_le_bytes());
        }
        for _ in FILE_NAMES {
            let copy = self.first_copy_to_write;
            let name = FILE_NAMES[copy];
            // Reopen by name: the open file may have been deleted.
            directory.close(name);
            self.has_durable_name[copy] &= directory.open(name).is_ok();
            // Only a write that opens the file checks that the directory is still this node's.
            directory.close(name);
            directory.write(name, 0, &bytes)?;
            directory.sync(name)?;
            if !self.has_durable_name[copy] {
                directory.sync_names()?;
                self.has_durable_name[copy] = true;
            }
            self.first_copy_to_write = 1 - copy;
        }
        Ok(())
    }
}

/// Reads the raw bytes of one of the two copies of the `node` file, without checking them.
fn read_copy(directory: &mut impl Directory, name: &str) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; directory.open(name)?.min(FILE_BYTES_MAX) as usize];
    directory.read(name, 0, &mut bytes)?;
    Ok(bytes)
}

/// Adds magic, format, length and checksum. This framing is the same in every format, so that a
/// newer format can be distinguished from damage.
pub(super) fn frame_with_checksum(format: u16, content: &[u8]) -> Vec<u8> {
    let mut bytes = [MAGIC, &format.to_le_bytes()].concat();
    write_length_prefixed(content, &mut bytes);
    bytes.extend(checksum(&bytes, 0).to_le_bytes());
    bytes
}

/// Checks and unwraps a `node` file: its format, its fields, and its trailer.
fn content(bytes: &[u8]) -> Option<(u16, FieldReader<'_>, Trailer)> {
    let is_checked = |fields: &mut FieldReader<'_>| {
        let checked = &bytes[..bytes.len() - fields.0.len()];
        fields.u64() == Some(checksum(checked, 0))
    };
    let mut fields = FieldReader(bytes.strip_prefix(MAGIC)?);
    let (format, content) = (fields.u16()?, fields.length_prefixed()?);
    is_checked(&mut fields).then(|| {
        let last_instance = fields.u128().filter(|_| is_checked(&mut fields)).map(NodeId);
        let secret = read_secret(&mut fields).filter(|_| is_checked(&mut fields));
        (format, FieldReader(content), Trailer { last_instance, secret })
    })
}

fn encode_secret(secret: Option<&Secret>) -> Vec<u8> {
    let (kind, key) = match secret {
        None => (0, [0; 16]),
        Some(Secret::Nothing) => (1, [0; 16]),
        Some(Secret::Password(key)) => (2, key.first_bytes()),
        Some(Secret::Unstored) => (3, [0; 16]),
    };
    [&[kind][..], &key].concat()
}

fn read_secret(fields: &mut FieldReader<'_>) -> Option<Secret> {
    match (fields.u8()?, fields.u128()?.to_le_bytes()) {
        (1, _) => Some(Secret::Nothing),
        (2, key) => Some(Secret::Password(Keys::from_bytes(key))),
        (3, _) => Some(Secret::Unstored),
        _ => None,
    }
}

fn write_members(members: &[RosterEntry], to: &mut Vec<u8>) {
    for RosterEntry { name, id, generation, peer, features, fate } in members {
        to.extend(id.0.to_le_bytes());
        to.extend(generation.to_le_bytes());
        to.extend(features.to_le_bytes());
        to.push(*fate as u8);
        write_length_prefixed(name.as_bytes(), to);
        write_length_prefixed(peer.to_string().as_bytes(), to);
    }
}

/// Decodes all of `fields` as a list of members; `None` if it is malformed.
fn read_members(mut fields: FieldReader<'_>) -> Option<Vec<RosterEntry>> {
    let mut members = Vec::new();
    while !fields.0.is_empty() {
        members.push(RosterEntry {
            id: NodeId(fields.u128()?),
            generation: fields.u64()?,
            features: fields.u64()?,
            fate: *[RosterStatus::Expected, RosterStatus::Left, RosterStatus::Removed]
                .get(usize::from(fields.u8()?))?,
            name: fields.length_prefixed_str().filter(|name| check_name(name).is_ok())?.to_owned(),
            peer: fields.length_prefixed_str()?.parse().ok()?,
        });
    }
    Some(members)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulated::Disk;

    #[test]
    fn no_format_above_the_limit_is_written() {
        let (mut disk, mut file) = (Disk::default(), NodeFile::blank("a"));
        assert_eq!(file.limit_format(FORMAT - 1), Err(FORMAT));
        assert!(file.write(&mut disk).is_err() && disk.names().unwrap().is_empty());
        assert_eq!(file.limit_format(FORMAT), Ok(()));
        file.write(&mut disk).unwrap();
    }

    #[test]
    fn each_secret_is_read_as_it_was_written() {
        let (mut disk, mut file) = (Disk::default(), NodeFile::blank("a"));
        file.last_instance = Some(NodeId(1));
        let password = Secret::Password(Keys::from_bytes([7; 16]));
        for secret in [Some(Secret::Nothing), Some(password), Some(Secret::Unstored), None] {
            file.roster.secret = secret;
            file.write(&mut disk).unwrap();
            assert_eq!(NodeFile::read(&mut disk).unwrap().unwrap().roster, file.roster);
        }
    }
}
