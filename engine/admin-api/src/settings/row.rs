//! The columns of the [table of settings](crate::settings_table).

use std::ops::RangeInclusive;

/// One setting.
#[derive(Debug, Clone, Default)]
pub struct Row {
    /// Its flag without the dashes, and its key in the file.
    pub name: &'static str,
    /// Its names in CONFIG. The cluster stores it under the first.
    pub config_names: Vec<&'static str>,
    /// The environment variable of its flag.
    pub variable: String,
    /// The heading of its flag in `--help`.
    pub heading: &'static str,
    /// The flag's value in `--help`; empty if the flag takes none.
    pub value_name: &'static str,
    /// The text in `--help`. It names the default if that is not simply `default`.
    pub help: &'static str,
    /// The line in `-h`, which has only the common flags.
    pub summary: Option<&'static str>,
    /// The default, unless there is none or it is computed.
    pub default: Option<&'static str>,
    /// The numbers that the flag accepts, and their unit.
    pub range: Option<(RangeInclusive<u64>, &'static str)>,
    /// The flag also accepts 0, for no limit.
    pub allows_zero: bool,
    /// `--help` does not show the value of the variable.
    pub hides_variable: bool,
    /// What `--print-config` says in place of the value.
    pub redacted_as: Option<&'static str>,
    /// `--print-config` has no comment for it while it is unset.
    pub is_omitted_if_unset: bool,
    /// When and where it can be changed.
    pub scope: Scope,
    /// The values that CONFIG SET accepts.
    pub syntax: Syntax,
    /// If it should be equal on all nodes: its index in a node's report, and its values. Nodes
    /// exchange positions in this list, so it only grows at its end.
    pub compared: Option<(usize, &'static [&'static str])>,
    /// It depends on a cluster's machines or layout, so a restore only reports it, and CONFIG SET
    /// does not store it by itself.
    pub is_only_reported: bool,
    /// It only works if all nodes have it, so CONFIG SET stores it for the cluster.
    pub is_always_stored: bool,
    /// It is a state of this cluster, which a restored one must not inherit.
    pub(super) is_not_backed_up: bool,
}

/// When and where a setting can be changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Scope {
    /// Only when a node starts.
    #[default]
    Startup,
    /// Also by CONFIG SET.
    Node,
    /// The cluster can also store it. No such setting affects who can log in.
    Cluster,
}

/// The form of a value in CONFIG SET.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Syntax {
    /// Whatever the setting's type can parse.
    #[default]
    Text,
    /// One of these words, in any case.
    Choice(&'static [&'static str]),
    /// An integer within these inclusive bounds.
    Integer(i64, i64),
    /// Bytes, with Redis' units.
    Memory,
}

impl Row {
    /// Whether the flag takes a number of bytes, with units that are powers of 1024.
    pub fn takes_bytes(&self) -> bool {
        self.value_name == "BYTES"
    }

    /// The name under which the cluster stores it, if it can.
    pub fn stored_name(&self) -> Option<&'static str> {
        (self.scope == Scope::Cluster).then(|| self.config_names[0])
    }

    pub(super) fn named(mut self, name: &'static str, help: &'static str) -> Self {
        if self.config_names.is_empty() {
            self.config_names.push(name);
        }
        let variable = format!("PICCOLO_{}", name.replace('-', "_").to_uppercase());
        Self { name, variable, help: help.trim(), ..self }
    }
}

/// Defines the methods with which the table fills in columns.
macro_rules! setters {
    ($($method:ident($($argument:ident: $Type:ty),*) { $($columns:tt)* })*) => {
        impl Row {$(
            pub(super) fn $method(self, $($argument: $Type),*) -> Self {
                Self { $($columns)*, ..self }
            }
        )*}
    };
}

setters! {
    in_config(names: &[&'static str]) { config_names: names.to_vec() }
    common(summary: &'static str) { summary: Some(summary) }
    by_default(value: &'static str) { default: Some(value) }
    within(range: RangeInclusive<u64>, unit: &'static str) { range: Some((range, unit)) }
    or_zero() { allows_zero: true }
    hidden_variable() { hides_variable: true }
    secret(text: &'static str) { hides_variable: true, redacted_as: Some(text) }
    omitted_if_unset() { is_omitted_if_unset: true }
    mutable(syntax: Syntax) { scope: Scope::Node, syntax }
    stored(syntax: Syntax) { scope: Scope::Cluster, syntax }
    compared(index: usize, values: &'static [&'static str]) { compared: Some((index, values)) }
    only_reported() { is_only_reported: true }
    not_backed_up() { is_not_backed_up: true }
    always_stored() { is_always_stored: true }
}
