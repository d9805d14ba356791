//! Reads the directives from the file, standard input and the options, and follows `include`.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use piccolo_command::glob;
use piccolo_program::config_file::FILE_BYTES_MAX;

use crate::config::redis::syntax::{self, Arguments};
use crate::config::redis::{Directive, Refusal};

/// Ends a cycle of files that include each other.
const INCLUDE_DEPTH_MAX: usize = 16;
const WILDCARDS: [char; 3] = ['*', '?', '['];

/// As in Redis, each `dir` changes the working directory, and so the meaning of later paths.
pub(super) fn load(arguments: Arguments) -> Result<Vec<Directive>, Refusal> {
    let mut given = arguments.file.as_deref().map_or(Ok(Vec::new()), read_matching)?;
    if arguments.reads_stdin {
        given.extend(read("standard input", Ok(io::stdin()))?);
    }
    given.extend(arguments.options);
    follow(given, 0)
}

pub(super) fn read_file(path: &Path) -> Result<Vec<Directive>, Refusal> {
    read(&path.to_string_lossy(), File::open(path))
}

fn follow(given: Vec<Directive>, depth: usize) -> Result<Vec<Directive>, Refusal> {
    let mut all = Vec::new();
    for directive in given {
        match directive.name.as_str() {
            "include" if depth == INCLUDE_DEPTH_MAX => {
                return Err(directive.refuse("nested too deeply: does a file include itself?"));
            }
            "include" => {
                let included = read_matching(directive.value()?);
                all.extend(follow(included.map_err(|why| directive.refuse(why))?, depth + 1)?);
            }
            "dir" => {
                let path = directive.value()?;
                std::env::set_current_dir(path).map_err(|why| {
                    directive.refuse(format_args!("{path}: {why}: name an existing directory"))
                })?;
            }
            _ => all.push(directive),
        }
    }
    Ok(all)
}

fn read_matching(pattern: &str) -> Result<Vec<Directive>, Refusal> {
    let paths = expand(pattern).map_err(|why| Refusal(format!("cannot list {pattern}: {why}")))?;
    Ok(paths.iter().map(|path| read_file(path)).collect::<Result<Vec<_>, _>>()?.concat())
}

fn read(name: &str, source: io::Result<impl Read>) -> Result<Vec<Directive>, Refusal> {
    let mut bytes = Vec::new();
    source
        .and_then(|source| source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|why| Refusal(format!("can't open config file '{name}': {why}")))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(Refusal(format!("{name} is longer than 1 MiB: is it the right file?")));
    }
    syntax::parse_file(name, &bytes)
}

/// The paths that match, in order. A pattern with wildcards may match none.
fn expand(pattern: &str) -> io::Result<Vec<PathBuf>> {
    if !pattern.contains(WILDCARDS) || Path::new(pattern).exists() {
        return Ok(vec![pattern.into()]);
    }
    let is_absent =
        |it: &io::Error| matches!(it.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
    let mut paths = vec![PathBuf::from(".")];
    for part in Path::new(pattern).iter().map(|part| part.to_string_lossy()) {
        for parent in std::mem::take(&mut paths) {
            if !part.contains(WILDCARDS) {
                paths.push(parent.join(&*part));
                continue;
            }
            let entries = match parent.read_dir() {
                Err(error) if is_absent(&error) => continue,
                entries => entries?,
            };
            for entry in entries {
                let name = entry?.file_name();
                let bytes = name.as_encoded_bytes();
                let is_hidden = bytes.starts_with(b".") && !part.starts_with('.');
                if !is_hidden && glob::matches(part.replace("[!", "[^").as_bytes(), bytes) {
                    paths.push(parent.join(name));
                }
            }
        }
    }
    paths.retain(|path| !path.metadata().is_err_and(|error| is_absent(&error)));
    paths.sort();
    Ok(paths)
}
