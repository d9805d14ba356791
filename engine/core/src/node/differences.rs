//! Compares the settings and the versions that the live members report.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_admin_api::differences::{COMPATIBLE_WITH, Difference, VERSION};
use piccolo_gossip::{Member, Report};
use piccolo_schema::release::Release;
use piccolo_schema::time::Moment;

use super::{NodeAction, NodeState, Outputs, credentials, local_reads};
use crate::shard::compared;

/// A difference is logged if two checks in a row find it, so not while a change spreads.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Machines of one type derive slightly different memory limits.
const MEMORY_TOLERANCE_PERCENT: u64 = 10;

/// What the log says about differences, and about settings that have no effect.
#[derive(Debug, Default)]
pub(super) struct DifferenceLog {
    next_check_at: Moment,
    /// How many checks in a row have found each setting to differ.
    check_counts: BTreeMap<String, u8>,
    has_logged_obstacle: bool,
}

impl DifferenceLog {
    pub(super) fn check(&mut self, state: &NodeState, log: &mut Outputs, now: Moment) {
        if now < self.next_check_at {
            return;
        }
        self.next_check_at = now + CHECK_INTERVAL;
        let before = std::mem::take(&mut self.check_counts);
        for difference in differences(state) {
            let count = before.get(&difference.name).map_or(1, |count| count.saturating_add(1));
            log.extend((count == 2).then(|| NodeAction::Warn(difference.to_string())));
            self.check_counts.insert(difference.name, count);
        }
        let obstacle = local_reads::obstacle(state);
        if !std::mem::replace(&mut self.has_logged_obstacle, obstacle.is_some()) {
            log.extend(obstacle.map(NodeAction::Warn));
        }
    }
}

pub(super) fn member_versions(state: &NodeState) -> BTreeMap<String, String> {
    let members = reporting_members(state).into_iter();
    members.map(|(member, it)| (member.name.clone(), version_text(it.version))).collect()
}

pub(super) fn differences(state: &NodeState) -> Vec<Difference> {
    let mut differences = reported_differences(state);
    differences.extend(credentials::differences(&state.gossip));
    differences
}

fn reported_differences(state: &NodeState) -> Vec<Difference> {
    let members = reporting_members(state);
    let limits = members.iter().map(|(member, report)| (report.memory_max, member.weight));
    let has_uneven_memory = is_memory_uneven(&limits.collect::<Vec<_>>());
    let mut codes = members.iter().map(|(member, it)| (member.copies, it.version, it.settings));
    if !has_uneven_memory
        && members.iter().all(|(member, it)| kept_release(member, it).is_none())
        && codes.next().is_none_or(|first| codes.all(|it| it == first))
    {
        return Vec::new();
    }
    let mut nodes: BTreeMap<&str, BTreeMap<String, Vec<String>>> = BTreeMap::new();
    for (member, report) in members {
        let others = [
            ("max-memory", has_uneven_memory.then(|| memory_text(report.memory_max))),
            ("replicas", Some(member.copies.to_string())),
            (COMPATIBLE_WITH, kept_release(member, report).map(|it| it.to_string())),
            (VERSION, Some(version_text(report.version))),
        ];
        for (name, value) in compared::decode(report.settings).into_iter().chain(others) {
            let Some(value) = value else { continue };
            nodes.entry(name).or_default().entry(value).or_default().push(member.name.clone());
        }
    }
    nodes.into_iter().filter_map(|(name, values)| Difference::of(name, values)).collect()
}

/// A member's `--compatible-with`.
fn kept_release(member: &Member, report: &Report) -> Option<Release> {
    Release::kept_by(major_and_minor(report), member.features)
}

fn major_and_minor(report: &Report) -> (u16, u16) {
    ((report.version >> 48) as u16, (report.version >> 32) as u16)
}

/// Omits the members whose shards have yet to publish their settings.
fn reporting_members(state: &NodeState) -> Vec<(&Member, &Report)> {
    let reports: BTreeMap<_, _> = state.reports().collect();
    let live = state.members().filter(|member| member.state.is_live());
    live.filter_map(|member| Some((member, *reports.get(&member.id)?)))
        .filter(|(_, it)| it.settings != [0; 8])
        .collect()
}

/// Whether memory limits, each with its node's weight, are neither about equal nor proportional.
fn is_memory_uneven(limits: &[(u64, u16)]) -> bool {
    let differs = |of: fn(&(u64, u16)) -> u64| {
        let range = limits.iter().map(of).min().zip(limits.iter().map(of).max());
        range.is_some_and(|(least, most)| most - least > most / 100 * MEMORY_TOLERANCE_PERCENT)
    };
    differs(|(bytes, _)| *bytes) && differs(|(bytes, weight)| bytes / u64::from(*weight).max(1))
}

fn memory_text(bytes: u64) -> String {
    if bytes == 0 { "no limit".to_owned() } else { format!("{} MiB", bytes.div_ceil(1 << 20)) }
}

pub(super) fn own_version() -> u64 {
    let numbers = env!("CARGO_PKG_VERSION").split(['.', '-']).take(3);
    let release = numbers.fold(0, |packed, it| packed << 16 | it.parse::<u64>().unwrap_or(0));
    release << 16 | u64::from(env!("CARGO_PKG_VERSION").contains('-'))
}

fn version_text(packed: u64) -> String {
    match [48, 32, 16, 0].map(|shift| (packed >> shift) as u16) {
        [0, 0, 0, 0] => "0.3.0 or older".to_owned(),
        [major, minor, patch, 0] => format!("{major}.{minor}.{patch}"),
        [major, minor, patch, _] => format!("{major}.{minor}.{patch}-dev"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reported_version_is_that_of_the_program() {
        assert_eq!(version_text(own_version()), env!("CARGO_PKG_VERSION"));
    }

    #[test]
    fn memory_limits_may_be_about_equal_or_follow_the_weights() {
        assert!(!is_memory_uneven(&[(1000, 1), (950, 2)]));
        assert!(!is_memory_uneven(&[(1000, 1), (2000, 2)]));
        assert!(is_memory_uneven(&[(1000, 1), (2000, 1)]));
        assert!(is_memory_uneven(&[(1000, 1), (0, 1)]));
    }
}
