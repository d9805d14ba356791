//! The settings that should be equal on all nodes, as a node's report encodes them.

use std::fmt::Display;

use piccolo_admin_api::settings::{Row, Switch, row, rows};

use super::{Acks, Setting, storable};
use crate::shard::context::Context;

/// For each flag, 1 plus the position of its value in `Row::compared`; 0 if it does not apply.
pub(crate) type Codes = [u8; 8];

pub(crate) fn encode(context: &Context) -> Codes {
    let (settings, mutable) = (&context.settings, storable::of_shard(context));
    let sync = settings.disk.as_ref().map(|disk| ("sync", &disk.sync as &dyn Display));
    let acks = ("acks", &settings.acks as &dyn Display);
    let mut codes = Codes::default();
    for (name, value) in mutable.iter().filter_map(Setting::entry).chain(sync).chain([acks]) {
        if let Some((index, values)) = row(name).and_then(|row| row.compared) {
            let value = value.to_string();
            codes[index] = values.iter().position(|it| *it == value).map_or(0, |at| at as u8 + 1);
        }
    }
    codes
}

/// Each flag, with its value if the code is known.
pub(crate) fn decode(codes: Codes) -> Vec<(&'static str, Option<String>)> {
    let decode = |row: &Row| {
        let (index, values) = row.compared?;
        let value = usize::from(codes[index]).checked_sub(1).and_then(|at| values.get(at));
        Some((row.name, value.map(ToString::to_string)))
    };
    rows().filter_map(decode).collect()
}

pub(crate) fn has_local_reads(codes: Codes) -> bool {
    Setting::LocalReads(Switch::ON).entry().is_some_and(|(name, on)| has_value(codes, name, on))
}

pub(crate) fn has_leader_acks(codes: Codes) -> bool {
    has_value(codes, "acks", &Acks::Leader)
}

fn has_value(codes: Codes, name: &str, value: &dyn Display) -> bool {
    decode(codes).contains(&(name, Some(value.to_string())))
}
