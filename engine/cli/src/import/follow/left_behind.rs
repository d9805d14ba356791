//! Warns of the source's users and settings that the target lacks. Replication copies neither.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use piccolo_resp::value;

use crate::import::sides::Sides;
use crate::import::source::server::SourceDeployment;
use crate::transfer::error::ImportError;
use crate::transfer::progress::print_line;
use crate::transfer::remote::connection::RetryingConnection;

/// The settings that applications rely on. Others tune a server, and differ by design.
const SETTINGS: [(&str, Comparison); 4] = [
    ("appendonly", Comparison::Enabled { off: "no", advice: "start its nodes with --data-dir" }),
    (
        "maxmemory",
        Comparison::Enabled { off: "0", advice: "run `piccolo config set maxmemory SIZE`" },
    ),
    ("maxmemory-policy", Comparison::Equal),
    ("notify-keyspace-events", Comparison::Equal),
];

/// Words of `ACL LIST` that only some servers print, and that change no permission there.
const NEUTRAL_RULES: [&str; 4] =
    ["alldbs", "resetchannels", "sanitize-payload", "skip-sanitize-payload"];

type Compare =
    fn(&mut RetryingConnection, &mut RetryingConnection) -> Result<Vec<String>, ImportError>;

#[derive(Clone, Copy)]
enum Comparison {
    Equal,
    /// The target may have any value, but `off` only if the source has it too.
    Enabled {
        off: &'static str,
        advice: &'static str,
    },
}

/// Returns whether it has printed a warning. It neither fails nor retries: the keys are usable
/// anyway, and many providers forbid `CONFIG` and `ACL`.
pub(super) fn warn(sides: &Sides) -> bool {
    let warnings = find_warnings(sides)
        .unwrap_or_else(|error| [format!("users and settings were not compared: {error}")].into());
    for warning in &warnings {
        print_line(&format!("warning: {warning}"));
    }
    !warnings.is_empty()
}

fn find_warnings(sides: &Sides) -> Result<BTreeSet<String>, ImportError> {
    let mut target = RetryingConnection::new(sides.target.clone(), Duration::ZERO);
    // Each master of a Redis Cluster has its own users and settings.
    let mut masters = SourceDeployment::open(sides.source.clone(), Duration::ZERO)?.nodes;
    let mut warnings = BTreeSet::new();
    let parts: [(_, Compare); 2] = [("users", compare_users), ("settings", compare_settings)];
    for (what, compare) in parts {
        let outcome = masters.iter_mut().try_for_each(|(source, _)| {
            compare(source, &mut target).map(|differences| warnings.extend(differences))
        });
        warnings.extend(outcome.err().map(|error| format!("{what} were not compared: {error}")));
    }
    Ok(warnings)
}

/// Names only the users, since their rules include the hashes of passwords.
fn compare_users(
    source: &mut RetryingConnection,
    target: &mut RetryingConnection,
) -> Result<Vec<String>, ImportError> {
    let (source, target) = (rules_by_user(source)?, rules_by_user(target)?);
    let differences = source.iter().filter_map(|(name, rules)| {
        // `nopass` would remove the target's `--requirepass`.
        let is_open = name == "default" && rules.iter().any(|rule| rule == "nopass");
        let counts = |rule: &&String| !(is_open && is_password_rule(rule));
        let is_same = |it: &[String]| it.iter().filter(counts).eq(rules.iter().filter(counts));
        let problem = match target.get(name) {
            None => "is missing",
            Some(other) if is_same(other) => return None,
            Some(_) if is_open => "has other rules",
            Some(_) => "has other rules or passwords",
        };
        let except = if is_open { ", except `nopass`, which would open the target" } else { "" };
        let advice = format!("pass its rules from the source's ACL LIST to ACL SETUSER{except}");
        Some(format!("the user {name:?} {problem} at the target: {advice}"))
    });
    Ok(differences.collect())
}

fn is_password_rule(rule: &str) -> bool {
    rule == "nopass" || rule.starts_with('#')
}

fn compare_settings(
    source: &mut RetryingConnection,
    target: &mut RetryingConnection,
) -> Result<Vec<String>, ImportError> {
    let mut differences = Vec::new();
    for (name, comparison) in SETTINGS {
        let query = [b"CONFIG", &b"GET"[..], name.as_bytes()];
        let values = strings(source, &query)?.pop().zip(strings(target, &query)?.pop());
        let Some((wanted, found)) = values else {
            differences.push(format!("{name} was not compared: CONFIG GET does not show it"));
            continue;
        };
        let advice = match comparison {
            _ if wanted == found => continue,
            Comparison::Equal => "use `piccolo config set`",
            Comparison::Enabled { off, advice } if found == off => advice,
            Comparison::Enabled { .. } => continue,
        };
        differences.push(format!(
            "{name} is {wanted:?} at the source, but {found:?} at the target: {advice}"
        ));
    }
    Ok(differences)
}

fn rules_by_user(
    server: &mut RetryingConnection,
) -> Result<BTreeMap<String, Vec<String>>, ImportError> {
    let lines = strings(server, &[b"ACL", b"LIST"])?;
    let users = lines.iter().filter_map(|line| {
        let (name, rules) = line.strip_prefix("user ")?.split_once(' ')?;
        // The parenthesis of a selector is attached to its first rule.
        let rules = rules.split(' ').flat_map(|word| word.split_inclusive('('));
        let rules = rules.filter(|rule| !NEUTRAL_RULES.contains(rule));
        Some((name.to_owned(), rules.map(str::to_owned).collect()))
    });
    Ok(users.collect())
}

/// Sends a command whose reply is an array of strings.
fn strings(server: &mut RetryingConnection, words: &[&[u8]]) -> Result<Vec<String>, ImportError> {
    let reply = server.call(words)?;
    let text = |item| Some(String::from_utf8_lossy(value::bulk(item)?).into_owned());
    let strings = value::array_items(&reply).and_then(|items| items.map(text).collect());
    strings.ok_or_else(|| server.unexpected_reply_error(&reply))
}
