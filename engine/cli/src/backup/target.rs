//! The steps of a restore: the keys, then the cluster's other state, and a report of what is left.

use std::io::Write;

use clap::Args;
use piccolo_schema::ids::Slot;
use piccolo_schema::time::UnixMillis;
use piccolo_text::plural::count_phrase;

use super::cluster_state::users::Users;
use super::cluster_state::{libraries, settings};
use super::node::Node;
use super::reader::Reader;
use super::relocate::Relocated;
use super::restore::{check_empty, load_libraries, write_slots};
use super::sections::SectionKind;
use super::selection::Selection;
use super::{BackupError, age, merge};
use crate::output;
use crate::transfer::progress::{print_line, unix_millis};

const UNTOUCHED: &str = "nothing was restored";
const OTHER_CLUSTER_UNTOUCHED: &str = "nothing was restored into that cluster";
const PARTLY_FILLED: &str =
    "the target has only a part of the backup: run FLUSHALL there, and restore again";
const PARTLY_MERGED: &str =
    "some keys may be restored, each one whole: restore again with --keep-existing or --replace";
const ONLY_KEYS: &str = "the keys are restored, but not all function libraries, settings and users";

#[derive(Args, Debug, Clone)]
pub(super) struct RestoreOptions {
    /// Allow a target with keys and clients; a key that exists there keeps its value
    #[arg(long, conflicts_with = "replace")]
    keep_existing: bool,
    /// Allow a target with keys and clients; a key of the backup overwrites one that exists there
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    selection: Selection,
    /// Also restore the users, except the one that this command logs in as
    #[arg(long)]
    pub(super) users: bool,
    /// Also restore the cluster's settings, except those that depend on its size
    #[arg(long)]
    pub(super) settings: bool,
}

impl RestoreOptions {
    fn allows_keys(&self) -> bool {
        self.keep_existing || self.replace
    }

    fn merges(&self) -> bool {
        self.allows_keys() || !self.selection.is_all()
    }
}

/// Restores a verified backup.
pub(super) fn restore(
    node: &mut Node,
    backup: &Reader,
    options: &RestoreOptions,
    out: &mut dyn Write,
) -> Result<(), BackupError> {
    let (keys, users) = prepare(node, backup, options).map_err(|it| it.and(UNTOUCHED))?;
    let summary = if options.merges() {
        let counts = merge::merge(node, &keys, options.replace);
        counts.map_err(|it| it.and(PARTLY_MERGED))?.to_string()
    } else {
        fill_empty_cluster(node, backup, &keys)?;
        describe(&keys)
    };
    match (keys.counts.live, keys.counts.expired) {
        (0, 0) => print_line(&format!("warning: {}", options.selection.no_match_text())),
        (0, _) => print_line("warning: every key to restore has expired"),
        _ => {}
    }
    let mut lines = vec![format!("restored {summary}, backed up {} ago", age(&backup.manifest))];
    let result = restore_other_state(node, backup, options, &users, &mut lines);
    // Ignore output errors: the exit code is about the restore.
    writeln!(out, "{}", lines.join("\n")).unwrap_or_default();
    result.map_err(|it| it.and(ONLY_KEYS))
}

/// Does all that can fail without a write to the target.
fn prepare<'a>(
    node: &mut Node,
    backup: &'a Reader,
    options: &RestoreOptions,
) -> Result<(Relocated<'a>, Users<'a>), BackupError> {
    for (is_wanted, kind, name) in [
        (options.users, SectionKind::Users, "users"),
        (options.settings, SectionKind::Settings, "settings"),
    ] {
        if is_wanted && backup.section(kind).is_none() {
            return Err(BackupError::Usage(format!("the backup has no {name}, so omit --{name}")));
        }
    }
    if !options.allows_keys() {
        check_empty(node)?;
    }
    let users = Users::compare(node, backup.section(SectionKind::Users), options.users)?;
    let now = UnixMillis(unix_millis() as u64);
    let keys = Relocated::new(backup, &node.locator()?, &options.selection, now)?;
    Ok((keys, users))
}

fn fill_empty_cluster(
    node: &mut Node,
    backup: &Reader,
    keys: &Relocated<'_>,
) -> Result<(), BackupError> {
    load_libraries(node, &backup.manifest).map_err(|it| it.and(UNTOUCHED))?;
    write_slots(node, &backup.manifest, keys).map_err(|it| {
        // FLUSHALL at that address would delete the keys of the other cluster.
        let outcome =
            if it.is_cluster_replaced() { OTHER_CLUSTER_UNTOUCHED } else { PARTLY_FILLED };
        it.and(outcome)
    })?;
    node.record_time(backup.manifest.time)
        .map_err(|it| it.and("all keys are restored, but the metrics do not show the backup"))
}

fn describe(keys: &Relocated<'_>) -> String {
    let size = output::bytes(Slot::all().map(|slot| keys.bytes(slot)).sum());
    let live = count_phrase(keys.counts.live, "key", "keys");
    match keys.counts.expired {
        0 => format!("{live} ({size})"),
        expired => format!("{live} ({size}), skipped {expired} expired"),
    }
}

fn restore_other_state(
    node: &mut Node,
    backup: &Reader,
    options: &RestoreOptions,
    users: &Users<'_>,
    report: &mut Vec<String>,
) -> Result<(), BackupError> {
    if !options.selection.is_all() {
        report.push("left behind: all other keys, and any function libraries".into());
    } else if options.merges() {
        libraries::merge(node, &backup.manifest.libraries, options.replace, report)?;
    }
    settings::restore(node, backup.section(SectionKind::Settings), options.settings, report)?;
    users.restore(node, options.keep_existing, report)
}
