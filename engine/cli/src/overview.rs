//! One node's view of the whole cluster, which `piccolo status` and `piccolo top` both display.

use piccolo_admin_api::changes::DetailedMember;
use piccolo_admin_api::health::ClusterReply;
use piccolo_admin_api::status::{MemberState, NodeHealth};
use piccolo_admin_api::summary::Summary;
use piccolo_admin_api::verdict::{Grade, Verdict};
use serde::Serialize;

use super::error::CliError;
use super::{QueryFlags, http};

/// The cluster's state, and the verdict on it.
#[derive(Debug, Serialize)]
pub(super) struct ClusterOverview {
    /// The health grade (OK, degraded or down), and the findings behind it.
    #[serde(flatten)]
    pub(super) verdict: Verdict,
    #[serde(skip)]
    summary: Summary,
    /// The queried node's reply to `GET /v1/cluster`.
    #[serde(flatten)]
    pub(super) cluster: ClusterReply,
    #[serde(skip)]
    pub(super) members: Vec<DetailedMember>,
    /// The flags that another command needs to reach the same node.
    #[serde(skip)]
    flags: String,
}

impl ClusterOverview {
    /// Fetches the state and grades it.
    pub(super) fn fetch(flags: &QueryFlags) -> Result<Self, CliError> {
        let reply: ClusterReply = http::fetch(&flags.admin, "/v1/cluster")?;
        let members: Vec<_> = http::fetch(&flags.admin, "/v1/cluster/members")?;
        let verdict = reply.verdict(&members);
        let summary = Summary::of(&verdict, &reply, &members);
        Ok(Self { verdict, summary, cluster: reply, members, flags: flags.admin.flags() })
    }

    /// Each member that has not left, with its own health report if it responds.
    pub(super) fn members_with_health(
        &self,
    ) -> impl Iterator<Item = (&DetailedMember, Option<&NodeHealth>)> {
        let members = self.members.iter().filter(|it| it.status.state != MemberState::Left);
        members.map(|it| (it, self.cluster.nodes.iter().find(|node| node.name == it.status.name)))
    }

    /// The grade with the headline, then each other finding on its own line.
    pub(super) fn format_grade_and_findings(&self, colored: bool) -> String {
        let Summary { headline, details, is_warning } = &self.summary;
        let (word, color) = match self.verdict.state {
            Grade::Ok => ("OK", if *is_warning { 33 } else { 32 }),
            Grade::Degraded => ("DEGRADED", 33),
            Grade::Down => ("DOWN", 31),
        };
        let word = if colored { format!("\x1b[1;{color}m{word}\x1b[0m") } else { word.into() };
        let headline = if *is_warning || !details.is_empty() { headline } else { "all is well" };
        let head = format!("{word}: {}", with_connection_flags(headline, &self.flags));
        let details = details.iter().map(|text| with_connection_flags(text, &self.flags));
        details.fold(head, |lines, text| lines + "\n* " + &text)
    }
}

/// Appends `flags` to each command in `advice`, so that it can be pasted as is. A node's name may
/// have backticks, both in a sentence and in a quoted argument.
fn with_connection_flags(advice: &str, flags: &str) -> String {
    let (mut text, mut rest) = (String::new(), advice);
    while let Some(start) = rest.find("`piccolo ").map(|at| at + 1)
        && let Some(length) = command_length(&rest[start..])
    {
        text.extend([&rest[..start + length], flags, "`"]);
        rest = &rest[start + length + 1..];
    }
    text + rest
}

/// The position of the first backtick that a shell would not take for quoted.
fn command_length(text: &str) -> Option<usize> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    text.bytes().position(|byte| {
        if std::mem::take(&mut is_escaped) {
            return false;
        }
        is_quoted ^= byte == b'\'';
        is_escaped = byte == b'\\' && !is_quoted;
        byte == b'`' && !is_quoted
    })
}

#[cfg(test)]
mod tests {
    use piccolo_text::shell::quoted;

    use super::*;

    #[test]
    fn flags_follow_the_whole_command_whatever_the_name_of_its_node() {
        for name in ["ben", "a`b", "`", "a``b", "it's`", "a\\", "a\\'`b"] {
            let advice = |flags| {
                let remove = format!("`piccolo remove {}{flags}`", quoted(name));
                format!("{name} is dead: run {remove}, not `kill`; it's in `piccolo top{flags}`")
            };
            assert_eq!(with_connection_flags(&advice(""), " --admin a:1"), advice(" --admin a:1"));
        }
    }
}
