//! A value with its version and voters, and its encoding on disk and between nodes.

use std::fmt;
use std::ops::Deref;
use std::sync::OnceLock;

use piccolo_command::acl::Sha256;
use piccolo_schema::ids::NodeId;

use super::voter_config::{VoterConfig, VoterId};
use super::{Value, VoterPolicy};

/// How many entries of one kind a history keeps.
const HISTORY_ENTRIES_MAX: usize = 256;
/// The length of the last line: a SHA-256 of all others.
const CHECKSUM_LINE_BYTES: usize = 65;

/// The version of a table, which is the ballot of the change that has made it. Zero for the table
/// of a cluster that has made no change.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Version {
    pub(crate) counter: u64,
    pub(crate) proposer: NodeId,
}

impl Version {
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let (counter, proposer) = split_word(text)?;
        Some(Self { counter: parse_number(counter)?, proposer: NodeId(parse_number(proposer)?) })
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.counter, self.proposer.0)
    }
}

/// Why bytes are no table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecodeError {
    /// The checksum is wrong.
    #[error("it is damaged")]
    Damaged,
    /// The format or a line is unknown.
    #[error("a later version of Piccolo has written it")]
    Newer,
}

/// A register's value at one version.
#[derive(Debug, Default)]
pub struct Table<V> {
    /// The latest version of each recent proposer, in order. By it, a proposer that retries learns
    /// whether an earlier attempt has taken effect.
    pub(super) history: Vec<Version>,
    /// `None` while some member's version lists no voters, or the cluster never had two members.
    pub(super) config: Option<VoterConfig>,
    value: V,
    /// Computed when first needed, after the last edit.
    encoded: OnceLock<Vec<u8>>,
}

impl<V> Deref for Table<V> {
    type Target = V;

    fn deref(&self) -> &V {
        &self.value
    }
}

#[expect(private_bounds, reason = "other crates use only `StoredTable`")]
impl<V: Value> Table<V> {
    /// A table that only this node has, and that any replicated one replaces.
    pub(crate) fn unreplicated(value: V) -> Self {
        Self { value, ..Self::default() }
    }

    pub(crate) fn version(&self) -> Version {
        self.history.last().copied().unwrap_or_default()
    }

    /// Whether the table comes from a change, so that all nodes must have it.
    pub(crate) fn is_replicated(&self) -> bool {
        !self.history.is_empty()
    }

    /// This version with another value, for a node that has no peers.
    pub(crate) fn with_value(&self, value: V) -> Self {
        Self { history: self.history.clone(), value, ..Self::default() }
    }

    /// The successor of this table, with the same voters.
    pub(super) fn next(&self, version: Version, value: V) -> Self {
        let mut history = self.history.clone();
        history.retain(|earlier| earlier.proposer != version.proposer);
        push_bounded(&mut history, version, |_| true);
        Self { history, config: self.config.clone(), value, encoded: OnceLock::new() }
    }

    /// The table as nodes store and exchange it. Format 2 lists voters.
    pub(crate) fn encoded(&self) -> &[u8] {
        self.encoded.get_or_init(|| {
            let format = if self.config.is_some() { 2 } else { 1 };
            let mut text = format!("{} {format}\n", V::FORMAT_NAME).into_bytes();
            if let Some(config) = &self.config {
                config.encode(&mut text);
            }
            let history: Vec<_> = self.history.iter().map(|it| format!("version {it}\n")).collect();
            self.value.encode(history.concat().as_bytes(), &mut text);
            append_checksum(text)
        })
    }

    /// The inverse of [`Self::encoded`]. It may reuse parts of `known`.
    pub(crate) fn decode(bytes: &[u8], known: &Self) -> Result<Self, DecodeError> {
        let named = strip_checksum(bytes).and_then(split_word);
        let (_, text) =
            named.filter(|it| it.0 == V::FORMAT_NAME.as_bytes()).ok_or(DecodeError::Damaged)?;
        let with_voters = text.strip_prefix(b"2\n").filter(|_| V::VOTERS == VoterPolicy::Listed);
        let lines = with_voters.or(text.strip_prefix(b"1\n")).ok_or(DecodeError::Newer)?;
        let mut table =
            Self { config: with_voters.map(|_| VoterConfig::default()), ..Self::default() };
        for line in lines.trim_ascii_end().split(|byte| *byte == b'\n') {
            table.decode_line(line, known).ok_or(DecodeError::Newer)?;
        }
        Ok(table)
    }

    fn decode_line(&mut self, line: &[u8], known: &Self) -> Option<()> {
        let (keyword, fields) = split_word(line)?;
        let (first, rest) = split_word(fields)?;
        match keyword {
            b"version" => self.history.push(Version::parse(fields)?),
            b"voter" | b"former-voter" => {
                let VoterConfig { current, former, .. } = self.config.as_mut()?;
                let list = if keyword == b"voter" { current } else { former };
                let name = str::from_utf8(rest).ok()?.to_owned();
                list.insert(name, VoterId(NodeId(parse_number(first)?)));
            }
            b"needs" if fields == b"all members" => self.config.as_mut()?.is_first = true,
            _ => self.value.decode_line([keyword, first, rest], known)?,
        }
        Some(())
    }
}

pub(crate) fn append_checksum(mut text: Vec<u8>) -> Vec<u8> {
    text.extend(format!("{}\n", Sha256::of(&text)).bytes());
    text
}

/// The lines before the checksum, if they match it.
pub(crate) fn strip_checksum(bytes: &[u8]) -> Option<&[u8]> {
    let (text, checksum) = bytes.split_at(bytes.len().saturating_sub(CHECKSUM_LINE_BYTES));
    (Sha256::parse(checksum.trim_ascii_end()) == Some(Sha256::of(text))).then_some(text)
}

pub(crate) fn parse_number<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

pub(crate) fn split_word(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let space = text.iter().position(|byte| *byte == b' ')?;
    Some((&text[..space], &text[space + 1..]))
}

/// Appends `entry`, and drops the oldest entry that `counts` if there are too many of those.
pub(crate) fn push_bounded<T>(history: &mut Vec<T>, entry: T, counts: impl Fn(&T) -> bool) {
    history.push(entry);
    if history.iter().filter(|it| counts(it)).count() > HISTORY_ENTRIES_MAX
        && let Some(oldest) = history.iter().position(counts)
    {
        history.remove(oldest);
    }
}
