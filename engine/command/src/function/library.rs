//! A library: how its source is checked, and its record on disk and between nodes.
//!
//! A record is a RESP array of the name and the source, and then four items for each function: its
//! name, description, flags, and whether it uses only its declared keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use piccolo_resp::{Reply, value};
use piccolo_script::{
    Code, FunctionCode, FunctionFlags, FunctionLiterals, Registration, SharedBytecode,
};

use super::excerpt;
use crate::script::{Locality, names_flush_all, uses_only_declared_keys};

/// The longest shebang line. The library's name in it becomes part of a key.
const SHEBANG_BYTES_MAX: usize = 1024;
/// The bytes charged for a library and for each function, in addition to their texts.
const OVERHEAD_BYTES: usize = 128;

/// A function of a library.
#[derive(Debug)]
pub struct Function {
    pub(super) name: Vec<u8>,
    pub(super) description: Option<Vec<u8>>,
    pub(super) flags: FunctionFlags,
    uses_only_declared_keys: bool,
    /// Its library has that word.
    pub(crate) names_flush_all: bool,
    has_left_slot: AtomicBool,
    /// See [`FunctionCode::library_id`].
    library_id: u64,
    library_source: Arc<[u8]>,
    library_bytecode: Arc<SharedBytecode>,
    shebang_bytes: usize,
}

impl Function {
    pub(crate) fn code(&self) -> Code<'_> {
        let library_code = &self.library_source[self.shebang_bytes..];
        Code::Function(FunctionCode {
            library_id: self.library_id,
            library_code,
            library_bytecode: &self.library_bytecode,
            name: &self.name,
        })
    }

    /// Whether the function has the flag `no-writes`.
    pub fn declares_no_writes(&self) -> bool {
        self.flags.header().only_reads
    }

    pub(crate) fn locality(&self) -> Locality {
        match (self.has_left_slot.load(Relaxed), self.uses_only_declared_keys) {
            (true, _) => Locality::HasLeftSlot,
            (_, true) => Locality::DeclaredKeysOnly,
            _ => Locality::Unknown,
        }
    }

    pub(crate) fn on_left_slot(&self) {
        self.has_left_slot.store(true, Relaxed);
    }
}

/// A library whose source has been checked.
#[derive(Clone, Debug)]
pub(super) struct Library {
    pub(super) name: Vec<u8>,
    pub(super) source: Arc<[u8]>,
    pub(super) functions: Vec<Arc<Function>>,
    /// Its size, for the limit on all libraries.
    pub(super) bytes: usize,
}

impl Library {
    /// Checks a source, and returns the library's record. `inspect` runs its top level.
    pub(super) fn record_of(
        source: &[u8],
        inspect: impl FnOnce(&[u8]) -> Result<Vec<Registration>, String>,
    ) -> Result<Vec<u8>, String> {
        let (name, code) = parse_shebang(source)?;
        let registered = inspect(code)?;
        if registered.is_empty() {
            return Err("ERR No functions registered".into());
        }
        let (mut record, mut names) = (Vec::new(), BTreeSet::new());
        let (literals, mut checked_lines) = (FunctionLiterals::new(code), BTreeMap::new());
        let mut items = Reply::new(&mut record, false);
        items.array(2 + 4 * registered.len());
        items.bulk(name);
        items.bulk(source);
        for Registration { name, description, flags, self_contained_at_line } in registered {
            check_name("Function", &name)?;
            if !names.insert(name.to_ascii_lowercase()) {
                return Err("ERR Function already exists in the library".into());
            }
            let is_local = self_contained_at_line.is_some_and(|line| {
                let check = || {
                    literals.declared_key_calls(line).is_some_and(|it| uses_only_declared_keys(&it))
                };
                *checked_lines.entry(line).or_insert_with(check)
            });
            items.bulk(&name);
            items.bulk_or_null(description.as_deref());
            items.integer(flags.0.into());
            items.integer(is_local.into());
        }
        Ok(record)
    }

    /// Decodes a record. `id` identifies the library in this shard's VMs.
    pub(super) fn decode(record: &[u8], id: u64) -> Option<Self> {
        let mut items = value::array_items(record)?;
        let name = value::bulk(items.next()?)?.to_vec();
        let source: Arc<[u8]> = value::bulk(items.next()?)?.into();
        let shebang_bytes = source.iter().position(|byte| *byte == b'\n')?;
        let (mut functions, bytecode) = (Vec::new(), Arc::default());
        let names_flush_all = names_flush_all(&source);
        while let Some(name) = items.next() {
            functions.push(Arc::new(Function {
                name: value::bulk(name)?.to_vec(),
                description: value::bulk(items.next()?).map(<[u8]>::to_vec),
                flags: FunctionFlags(value::integer(items.next()?)? as u8),
                uses_only_declared_keys: value::integer(items.next()?)? == 1,
                names_flush_all,
                has_left_slot: AtomicBool::new(false),
                library_id: id,
                library_source: source.clone(),
                library_bytecode: Arc::clone(&bytecode),
                shebang_bytes,
            }));
        }
        let bytes = record.len() + (1 + functions.len()) * OVERHEAD_BYTES;
        Some(Self { name, source, functions, bytes })
    }
}

/// The name in the first line of a library's source; `None` if that line is invalid.
pub fn library_name(source: &[u8]) -> Option<&[u8]> {
    Some(parse_shebang(source).ok()?.0)
}

/// Splits a source into the library's name and its code. Line numbers are preserved.
pub(super) fn parse_shebang(source: &[u8]) -> Result<(&[u8], &[u8]), String> {
    let source = source.strip_prefix(b"#!").ok_or("ERR Missing library metadata")?;
    let end = source.iter().position(|byte| *byte == b'\n');
    let (line, code) = source.split_at(end.ok_or("ERR Invalid library metadata")?);
    if line.len() > SHEBANG_BYTES_MAX {
        return Err(format!("LIMIT a library's first line may have {SHEBANG_BYTES_MAX} bytes"));
    }
    let mut words = line.split(u8::is_ascii_whitespace);
    let (engine, mut name) = (words.next().unwrap_or_default(), None);
    for word in words.filter(|word| !word.is_empty()).map(unquoted) {
        let (_, given) = word
            .split_at_checked("name=".len())
            .filter(|(key, _)| key.eq_ignore_ascii_case(b"name="))
            .ok_or_else(|| format!("ERR Invalid metadata value given: {}", excerpt(word)))?;
        if name.replace(unquoted(given)).is_some() {
            return Err("ERR Invalid metadata value, name argument was given multiple times".into());
        }
    }
    let name = name.ok_or("ERR Library name was not given")?;
    check_name("Library", name)?;
    if !engine.eq_ignore_ascii_case(b"lua") {
        return Err(format!("ERR Engine '{}' not found", excerpt(engine)));
    }
    Ok((name, code))
}

fn unquoted(word: &[u8]) -> &[u8] {
    match word {
        [b'"', inner @ .., b'"'] | [b'\'', inner @ .., b'\''] => inner,
        _ => word,
    }
}

fn check_name(kind: &str, name: &[u8]) -> Result<(), String> {
    if name.is_empty() || !name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_') {
        return Err(format!(
            "ERR {kind} names can only contain letters, numbers, or underscores(_) and must be at \
             least one character long"
        ));
    }
    Ok(())
}
