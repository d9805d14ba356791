//! FUNCTION LOAD, RESTORE, DELETE and FLUSH. The client's shard checks a change against its
//! catalog, and has it stored only if that version is still current.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use piccolo_rdb::functions::{self, PayloadError};
use piccolo_resp::{Args, Reply};

use super::catalog::Catalog;
use super::library::{Library, parse_shebang};
use super::message::encode_command;
use super::{FunctionCommand, excerpt, stored};
use crate::script::CrossSlotScripts;
use crate::sweep::check_flush_mode;

/// The size limit of all libraries together. Every shard that runs functions has a copy.
const CATALOG_BYTES_MAX: usize = 16 << 20;
const CATALOG_FULL_ERROR: &str = "LIMIT all function libraries together may take at most 16 MiB. \
    Nothing was changed; delete unused libraries.";
const LIBRARY_NOT_FOUND_ERROR: &str = "ERR Library not found";

/// A library's name and its record, which is empty if the library is deleted.
type NamedRecord<'a> = (&'a [u8], &'a [u8]);

/// What happens to the libraries that are already loaded.
#[derive(PartialEq, Eq, Debug)]
enum Policy {
    /// A library with the name of a new one is a conflict.
    Append,
    Replace,
    Flush,
    Delete(Vec<u8>),
}

/// A client's change of the libraries.
#[derive(Debug)]
pub struct Change {
    policy: Policy,
    /// The library's name, for FUNCTION LOAD.
    loaded_name: Option<Vec<u8>>,
    /// A cluster client sends its change to every node, so one that was just made is no conflict.
    is_from_cluster_port: bool,
    unchecked_sources: VecDeque<Vec<u8>>,
    /// The new libraries with their records, by name.
    added: BTreeMap<Vec<u8>, (Library, Vec<u8>)>,
    added_bytes: usize,
}

impl Change {
    /// Parses a subcommand that writes.
    ///
    /// # Errors
    ///
    /// The error reply for the client.
    pub fn parse(
        which: FunctionCommand,
        args: &Args<'_>,
        is_from_cluster_port: bool,
    ) -> Result<Self, String> {
        let mut loaded_name = None;
        let (policy, sources) = match (which, args.len()) {
            (FunctionCommand::Delete, _) => (Policy::Delete(args.get(2).to_vec()), Vec::new()),
            (FunctionCommand::Flush, ..=3) => {
                check_flush_mode(args, 2)
                    .or(Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option"))?;
                (Policy::Flush, Vec::new())
            }
            (FunctionCommand::Load, count) => {
                let mut options = args.iter().take(count - 1).skip(2);
                if let Some(word) = options.find(|word| !word.eq_ignore_ascii_case(b"replace")) {
                    return Err(format!("ERR Unknown option given: {}", excerpt(word)));
                }
                let source = args.get(count - 1);
                loaded_name = Some(parse_shebang(source)?.0.to_vec());
                (if count > 3 { Policy::Replace } else { Policy::Append }, vec![source.to_vec()])
            }
            (FunctionCommand::Restore, ..=4) => parse_restore(args)?,
            _ => {
                return Err(format!(
                    "ERR unknown subcommand or wrong number of arguments for '{}'. Try FUNCTION \
                     HELP.",
                    excerpt(args.get(1))
                ));
            }
        };
        let (unchecked_sources, added) = (sources.into(), BTreeMap::new());
        Ok(Self {
            policy,
            loaded_name,
            is_from_cluster_port,
            unchecked_sources,
            added,
            added_bytes: 0,
        })
    }

    /// Compiles one new library, and runs its top level. Returns whether there are more.
    ///
    /// # Errors
    ///
    /// The error reply for the client.
    pub fn check_next_library(&mut self, scripts: &CrossSlotScripts) -> Result<bool, String> {
        let Some(source) = self.unchecked_sources.pop_front() else { return Ok(false) };
        let record = Library::record_of(&source, |code| scripts.inspect_library(code))?;
        let library = Library::decode(&record, 0).ok_or("ERR Invalid library metadata")?;
        self.added_bytes += library.bytes;
        if self.added_bytes > CATALOG_BYTES_MAX {
            return Err(CATALOG_FULL_ERROR.into());
        }
        match self.added.insert(library.name.clone(), (library, record)) {
            Some((twin, _)) => Err(self.exists_error(&twin)),
            None => Ok(!self.unchecked_sources.is_empty()),
        }
    }

    /// The internal command that applies the change to `catalog`; `None` if nothing would differ.
    ///
    /// # Errors
    ///
    /// The error reply for the client.
    pub fn to_request(&self, catalog: &Catalog) -> Result<Option<Vec<u8>>, String> {
        Ok(encode_request(catalog.version, &self.changed_records(catalog)?))
    }

    /// The libraries that would differ from `catalog`.
    pub(super) fn changed_records<'a>(
        &'a self,
        catalog: &'a Catalog,
    ) -> Result<Vec<NamedRecord<'a>>, String> {
        let removed = self.removed_libraries(catalog)?;
        let functions = removed.iter().flat_map(|library| &library.functions);
        let freed: BTreeSet<_> = functions.map(|it| it.name.to_ascii_lowercase()).collect();
        let mut taken = BTreeSet::new();
        for function in self.added.values().flat_map(|(library, _)| &library.functions) {
            let name = function.name.to_ascii_lowercase();
            if catalog.functions.contains_key(&name) && !freed.contains(&name)
                || !taken.insert(name)
            {
                return Err(format!("ERR Function {} already exists", excerpt(&function.name)));
            }
        }
        let removed_bytes: usize = removed.iter().map(|library| library.bytes).sum();
        if catalog.bytes - removed_bytes + self.added_bytes > CATALOG_BYTES_MAX {
            return Err(CATALOG_FULL_ERROR.into());
        }
        let deleted = removed.iter().filter(|library| !self.added.contains_key(&library.name));
        let new = self.added.values().filter(|(library, _)| !catalog.contains(library));
        let mut records: Vec<_> = new.map(|(it, record)| (&it.name[..], &record[..])).collect();
        records.extend(deleted.map(|library| (&library.name[..], &b""[..])));
        Ok(records)
    }

    /// For a cluster client's DELETE: the key that exists if the library has just been deleted.
    pub fn tombstone_key(&self) -> Option<Vec<u8>> {
        match &self.policy {
            Policy::Delete(name) if self.is_from_cluster_port => Some(stored::tombstone_key(name)),
            _ => None,
        }
    }

    /// Writes the reply to a change that has succeeded.
    pub fn write_reply(&self, reply: &mut Reply<'_>) {
        match &self.loaded_name {
            Some(name) => reply.bulk(name),
            None => reply.ok(),
        }
    }

    /// The loaded libraries that the change deletes or replaces.
    fn removed_libraries<'a>(&self, catalog: &'a Catalog) -> Result<Vec<&'a Library>, String> {
        let replaced = self.added.keys().filter_map(|name| catalog.libraries.get(name));
        let is_conflict = |old: &&Library| {
            !self.is_from_cluster_port || old.source != self.added[&old.name].0.source
        };
        match &self.policy {
            Policy::Flush => Ok(catalog.libraries.values().collect()),
            Policy::Delete(name) => {
                Ok(vec![catalog.libraries.get(name).ok_or(LIBRARY_NOT_FOUND_ERROR)?])
            }
            Policy::Replace => Ok(replaced.collect()),
            Policy::Append => match replaced.clone().find(is_conflict) {
                Some(library) => Err(self.exists_error(library)),
                None => Ok(replaced.collect()),
            },
        }
    }

    /// Redis quotes the name only for FUNCTION LOAD.
    fn exists_error(&self, library: &Library) -> String {
        let quote = if self.loaded_name.is_some() { "'" } else { "" };
        format!("ERR Library {quote}{}{quote} already exists", excerpt(&library.name))
    }
}

/// The internal command that stores records if the libraries have `version`; `None` for no records.
pub(super) fn encode_request(version: u64, records: &[NamedRecord<'_>]) -> Option<Vec<u8>> {
    let only_deletes = records.iter().all(|(_, record)| record.is_empty());
    let name = if only_deletes { "LIBRARY.DELETE" } else { "LIBRARY.STORE" };
    (!records.is_empty()).then(|| encode_command(&[name.as_bytes()], &[version], records))
}

/// The policy and the sources of FUNCTION RESTORE.
fn parse_restore(args: &Args<'_>) -> Result<(Policy, Vec<Vec<u8>>), &'static str> {
    const POLICY_ERROR: &str =
        "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.";
    let policy = match args.iter().nth(3).map(<[u8]>::to_ascii_lowercase).as_deref() {
        None | Some(b"append") => Policy::Append,
        Some(b"replace") => Policy::Replace,
        Some(b"flush") => Policy::Flush,
        Some(_) => return Err(POLICY_ERROR),
    };
    match functions::decode(args.get(2), CATALOG_BYTES_MAX) {
        Ok(sources) => Ok((policy, sources)),
        Err(PayloadError::Footer) => Err("ERR DUMP payload version or checksum are wrong"),
        Err(PayloadError::OtherType) => Err("ERR given type is not a function"),
        Err(PayloadError::Damaged) => Err("ERR Failed loading library payload"),
        Err(PayloadError::TooLarge) => Err(CATALOG_FULL_ERROR),
    }
}
