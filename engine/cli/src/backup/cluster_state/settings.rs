//! The settings in a backup: lines `name=value`, with the values in effect at the node that was
//! asked.

use piccolo_admin_api::settings::restored_names;
use piccolo_wal::cluster_backup::message::STORE_SETTING;

use super::{lines, report_line, strings};
use crate::backup::BackupError;
use crate::backup::node::Node;

pub(super) fn read(node: &mut Node) -> Result<Vec<Vec<u8>>, BackupError> {
    let reply = node.query_settings()?;
    Ok(strings(node, &reply)?.chunks(2).map(|pair| pair.join(&b'=')).collect())
}

/// Reports the settings in which the target differs, and stores them if that `is_wanted`.
pub(in crate::backup) fn restore(
    node: &mut Node,
    section: Option<&[u8]>,
    is_wanted: bool,
    report: &mut Vec<String>,
) -> Result<(), BackupError> {
    let Some(section) = section else {
        report.push("left behind: the settings, which this backup does not have".into());
        return Ok(());
    };
    let existing = read(node)?;
    let differing = lines(section).filter(|line| existing.iter().all(|it| it != line));
    let (known, unknown): (Vec<_>, Vec<_>) =
        differing.partition(|line| existing.iter().any(|it| name_in(it) == name_in(line)));
    let (restorable, others): (Vec<_>, Vec<_>) = known
        .into_iter()
        .partition(|line| restored_names().any(|it| name_in(line) == Some(it.as_bytes())));
    if is_wanted {
        for line in &restorable {
            node.call(&[b"PICCOLO.RESTORE", STORE_SETTING, line])?;
        }
        report.extend(report_line("restored settings", &restorable));
    } else {
        report.extend(report_line("left behind: settings (add --settings)", &restorable));
    }
    report.extend(report_line("left behind: settings of the source's size and layout", &others));
    report.extend(report_line("left behind: settings that the target's release lacks", &unknown));
    Ok(())
}

fn name_in(line: &[u8]) -> Option<&[u8]> {
    line.split(|byte| *byte == b'=').next()
}
