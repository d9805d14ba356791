//! How the commands show teams, and what `piccolo status` advises about them.

use std::collections::BTreeMap;

use piccolo_admin_api::changes::DetailedMember;
use piccolo_admin_api::status::MemberState;
use piccolo_text::plural::{count_phrase, join_names};

/// The cells of a table's column for these members' teams; none unless there are several teams.
pub(super) fn column(teams: impl Iterator<Item = Option<u32>> + Clone) -> Vec<Option<String>> {
    let are_several = teams.clone().flatten().min() != teams.clone().flatten().max();
    teams.filter(|_| are_several).map(|team| team.map(name)).collect()
}

fn name(team: u32) -> String {
    format!("team-{team}")
}

/// Which joins would complete a team, and which leaves keep the others complete. `None` without
/// teams, and unless `is_always_shown` if all are complete or every node holds every slot.
pub(super) fn describe(
    members: &[DetailedMember],
    replicas: usize,
    is_always_shown: bool,
) -> Option<String> {
    let mut rosters = BTreeMap::<u32, Vec<String>>::new();
    for member in members {
        if let Some(team) = member.details.team {
            // Its team may be about to change.
            if member.status.state != MemberState::Alive {
                return None;
            }
            rosters.entry(team).or_default().push(member.status.name.clone());
        }
    }
    let mut teams: Vec<_> = rosters.into_iter().collect();
    teams.sort_by_key(|(_, names)| replicas.saturating_sub(names.len()));
    let (complete, all) =
        (teams.partition_point(|(_, names)| names.len() >= replicas), teams.len());
    let count = |teams: &[(u32, Vec<String>)]| teams.iter().map(|it| it.1.len()).sum::<usize>();
    if !is_always_shown && (complete == all || count(&teams) <= replicas) {
        return None;
    }
    let mut parts = vec![format!("{complete} of {all} complete")];
    let is_in_incomplete_team =
        |it: &&DetailedMember| teams[complete..].iter().any(|team| it.details.team == Some(team.0));
    let weights = || members.iter().filter(is_in_incomplete_team).map(|it| it.status.weight);
    let can_merge =
        weights().any(|weight| weights().filter(|it| *it == weight).count() >= replicas);
    if can_merge && count(&teams) >= 2 * replicas {
        parts.push(
            "the others merge by themselves, if their zones fit and moves are not paused".into(),
        );
        return Some(parts.join("; "));
    }
    if let Some((team, names)) = teams.get(complete) {
        let nodes = count_phrase(replicas - names.len(), "more node", "more nodes");
        parts.push(format!("{nodes} would complete {}", name(*team)));
    }
    let (emptiest, names) = teams.last()?;
    if count(&teams) - names.len() >= replicas {
        parts.push(format!("to scale in, let {} of {} leave", join_names(names), name(*emptiest)));
    }
    Some(parts.join("; "))
}

#[cfg(test)]
mod tests {
    use piccolo_admin_api::changes::MemberDetails;

    use super::*;

    /// Each digit is the team of a member. The members of team 9 have another weight.
    fn advice(teams: &str, is_always_shown: bool) -> Option<String> {
        let member = |(team, name): (char, char)| {
            let status = serde_json::json!({
                "name": name, "id": "", "state": "alive", "client": "", "peer": "", "admin": "",
                "shards": 1, "weight": 1 + u8::from(team == '9'), "zone": "", "cluster_client": "",
            });
            let details = MemberDetails { team: team.to_digit(10), ..MemberDetails::default() };
            DetailedMember { status: serde_json::from_value(status).unwrap(), details }
        };
        let members: Vec<_> = teams.chars().zip('a'..='z').map(member).collect();
        describe(&members, 3, is_always_shown)
    }

    #[test]
    fn the_fullest_team_should_grow_and_the_emptiest_leave() {
        assert_eq!(
            advice("22333-", false).unwrap(),
            "1 of 2 complete; 1 more node would complete team-2; to scale in, let a and b of \
             team-2 leave"
        );
        assert!(advice("122333", false).unwrap().contains("the others merge by themselves"));
        assert!(advice("922333", false).unwrap().contains("1 more node would complete team-2"));
        assert_eq!(
            advice("111222", true).unwrap(),
            "2 of 2 complete; to scale in, let d, e and f of team-2 leave"
        );
        assert_eq!(advice("111", true).unwrap(), "1 of 1 complete");
        assert_eq!(
            [advice("111222", false), advice("112", false), advice("-", true)],
            [const { None }; 3]
        );
    }
}
