//! Adds a backup's function libraries to those of the target.

use piccolo_command::function::library_name;
use piccolo_rdb::functions;

use super::report_line;
use crate::backup::BackupError;
use crate::backup::node::Node;
use crate::backup::restore::send_libraries;

/// As for keys, `replaces` decides between two libraries of one name.
pub(in crate::backup) fn merge(
    node: &mut Node,
    dump: &[u8],
    replaces: bool,
    report: &mut Vec<String>,
) -> Result<(), BackupError> {
    let decode = |dump: &[u8]| functions::decode(dump, usize::MAX).ok();
    let both = decode(dump).zip(decode(&node.dump_libraries()?));
    let (saved, existing) = both.ok_or_else(|| BackupError::Malformed(node.name()))?;
    let exists = |source: &[u8]| existing.iter().any(|it| library_name(it) == library_name(source));
    let differing = saved.iter().filter(|it| !existing.contains(it)).map(Vec::as_slice);
    let (loaded, left): (Vec<_>, Vec<_>) = differing.partition(|it| replaces || !exists(it));
    if !loaded.is_empty() {
        send_libraries(node, &functions::encode(loaded.iter().copied()))?;
    }
    for (heading, sources) in [
        ("restored function libraries", loaded),
        ("left behind: function libraries that exist (--keep-existing)", left),
    ] {
        let names: Vec<_> = sources.into_iter().filter_map(library_name).collect();
        report.extend(report_line(heading, &names));
    }
    Ok(())
}
