//! What a backup holds besides keys: users, settings and function libraries.

pub(super) mod libraries;
pub(super) mod settings;
pub(super) mod users;

use piccolo_program::text::escaped;
use piccolo_resp::value;

use super::BackupError;
use super::node::Node;
use super::sections::SectionKind;
use crate::transfer::progress::print_line;

pub(super) const KINDS: [SectionKind; 2] = [SectionKind::Users, SectionKind::Settings];
const REPORTED_NAMES_MAX: usize = 20;

/// The sections with the users and settings. Warns if the users may not be read.
pub(super) fn read(node: &mut Node) -> Result<Vec<(SectionKind, Vec<u8>)>, BackupError> {
    KINDS.into_iter().filter_map(|kind| read_section(node, kind).transpose()).collect()
}

/// Reads the `sections` again. A refused request would fill the audit log, so a section that has
/// become unreadable is removed.
pub(super) fn refresh(
    node: &mut Node,
    sections: &mut Vec<(SectionKind, Vec<u8>)>,
) -> Result<(), BackupError> {
    for (kind, _) in std::mem::take(sections) {
        sections.extend(read_section(node, kind)?);
    }
    Ok(())
}

fn read_section(
    node: &mut Node,
    kind: SectionKind,
) -> Result<Option<(SectionKind, Vec<u8>)>, BackupError> {
    let lines = match kind {
        SectionKind::Users => users::read(node)?,
        _ => Some(settings::read(node)?),
    };
    if lines.is_none() {
        print_line("warning: the backup omits the users, which need +acl|list");
    }
    Ok(lines.map(|it| (kind, it.join(&b'\n'))))
}

fn strings(node: &Node, reply: &[u8]) -> Result<Vec<Vec<u8>>, BackupError> {
    let strings: Option<Vec<_>> = value::array_items(reply)
        .and_then(|items| items.map(|it| value::bulk(it).map(Vec::from)).collect());
    strings.ok_or_else(|| BackupError::Malformed(node.name()))
}

fn lines(section: &[u8]) -> impl Iterator<Item = &[u8]> {
    section.split(|byte| *byte == b'\n').filter(|line| !line.is_empty())
}

/// A line of the report; `None` if there are no names.
fn report_line(heading: &str, names: &[&[u8]]) -> Option<String> {
    let (shown, others) = names.split_at(names.len().min(REPORTED_NAMES_MAX));
    let shown = escaped(&String::from_utf8_lossy(&shown.join(&b", "[..])));
    let more =
        if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    (!names.is_empty()).then(|| format!("{heading}: {shown}{more}"))
}
