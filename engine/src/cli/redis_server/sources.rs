//! Reads the directives from the file, standard input and the options, and follows `include`.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use piccolo_command::glob;
use piccolo_program::config_file::FILE_BYTES_MAX;

use crate::config::redis::syntax::{self, Arguments};
use crate::config::redis::{Directive, Refusal, Source};

/// Ends a cycle of files that include each other.
const INCLUDE_DEPTH_MAX: usize = 16;
const WILDCARDS: [char; 3] = ['*', '?', '['];

/// The absolute path of the main file, if that is a regular file, and all directives.
pub(super) type Loaded = (Option<PathBuf>, Vec<Directive>);

/// As in Redis, each `dir` changes the working directory, and so the meaning of later paths.
pub(super) fn load(arguments: Arguments) -> Result<Loaded, Refusal> {
    let path = arguments.file.as_ref().and_then(|it| std::path::absolute(it).ok());
    let path = path.filter(|it| it.is_file() && it.to_str().is_some());
    let mut given = arguments.file.as_deref().map_or(Ok(Vec::new()), read_matching)?;
    set_source(&mut given, Source::File);
    if arguments.reads_stdin {
        given.extend(read("standard input", Ok(io::stdin()))?);
    }
    given.extend(arguments.options);
    Ok((path, follow(given, 0)?))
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
                let mut included = included.map_err(|why| directive.refuse(why))?;
                if directive.source != Source::Arguments {
                    set_source(&mut included, Source::Included);
                }
                all.extend(follow(included, depth + 1)?);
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

fn set_source(directives: &mut [Directive], source: Source) {
    for directive in directives {
        directive.source = source;
    }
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
