//! Teams: sets of up to `replicas` members that share their tokens, and therefore their slots.
//!
//! A member that replicates with only its teammates sends fewer messages, and few combinations of
//! crashes hit two replicas of one slot. `docs/internals/teams.md` explains the design.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::placement::{Candidate, WEIGHT_MAX};
use crate::workers::Workers;

/// The number of each member's team, by the member's name. Numbers start at 1.
pub type Teams = BTreeMap<String, u32>;

/// The name from which a team's tokens are computed.
pub fn team_name(team: u32) -> String {
    format!("team-{team}")
}

/// Decides who may share a team.
#[derive(Debug)]
pub struct TeamRules<'a> {
    replicas: usize,
    /// How many different zones a complete team has.
    zones: usize,
    /// How many different workers a complete team has.
    worker_count: usize,
    workers: &'a Workers,
}

/// The members of each team that has any.
type Rosters<'a> = BTreeMap<u32, Vec<&'a Candidate>>;

impl<'a> TeamRules<'a> {
    /// The rules for a ring of `candidates`. `zones` counts the zones of dead members too, so that
    /// their vacancies stay open for those zones.
    pub fn new(
        candidates: &[Candidate],
        replicas: usize,
        zones: usize,
        workers: &'a Workers,
    ) -> Self {
        let holders = candidates.iter().filter(|it| it.weight > 0);
        let worker_count = count_workers(holders, workers).min(replicas);
        Self { replicas, zones: zones.min(replicas), worker_count, workers }
    }

    /// Gives each of the `present` members a team. It keeps the team in `claims` if that has room
    /// for it. An `absent` member keeps its claim only if no present member has taken its place.
    /// Both lists are sorted by name.
    pub fn assign(&self, present: &[&Candidate], absent: &[&Candidate], claims: &Teams) -> Teams {
        let mut rosters = Rosters::new();
        for member in self.honor_claims(&mut rosters, present, claims) {
            let unused = || (1..=u32::MAX).find(|team| !rosters.contains_key(team));
            let team = self.fullest_vacancy(&rosters, member).or_else(unused);
            rosters.entry(team.expect("some number is unused")).or_default().push(member);
        }
        self.honor_claims(&mut rosters, absent, claims);
        teams_of(&rosters)
    }

    /// As [`Self::assign`]. In addition, a `retired` member keeps its claim while that place is
    /// vacant, so that it returns to the slots that its disk still has.
    pub fn assign_with_retired(
        &self,
        present: &[&Candidate],
        absent: &[&Candidate],
        retired: &[&Candidate],
        claims: &Teams,
    ) -> Teams {
        let mut rosters = Rosters::new();
        let others = self.assign(present, absent, claims);
        self.honor_claims(&mut rosters, &[present, absent].concat(), &others);
        self.honor_claims(&mut rosters, retired, claims);
        teams_of(&rosters)
    }

    /// The next step in merging incomplete teams: a member of the emptiest team, and a team that is
    /// at least as full and has a vacancy for it. Each step raises the sum of the squares of the
    /// teams' sizes, so the steps end.
    pub fn next_merge<'m>(
        &self,
        members: &[&'m Candidate],
        teams: &Teams,
    ) -> Option<(&'m Candidate, u32)> {
        let mut rosters = Rosters::new();
        self.honor_claims(&mut rosters, members, teams);
        // A smaller cluster would spare no node a partner.
        if rosters.values().map(Vec::len).sum::<usize>() < 2 * self.replicas {
            return None;
        }
        rosters.retain(|_, roster| roster.len() < self.replicas);
        let incomplete: Vec<_> = rosters.values().flatten().copied().collect();
        rosters.retain(|_, roster| self.can_form_team(&incomplete, roster[0].weight));
        let mut emptiest_first: Vec<_> = rosters.clone().into_iter().collect();
        emptiest_first.sort_by_key(|(team, roster)| (roster.len(), Reverse(*team)));
        emptiest_first.into_iter().find_map(|(team, roster)| {
            let mut others = rosters.clone();
            others.retain(|other, theirs| *other != team && theirs.len() >= roster.len());
            roster.iter().find_map(|member| Some((*member, self.fullest_vacancy(&others, member)?)))
        })
    }

    /// Adds the members whose claims fit to `rosters`, and returns the others that take slots.
    fn honor_claims<'m>(
        &self,
        rosters: &mut Rosters<'m>,
        members: &[&'m Candidate],
        claims: &Teams,
    ) -> Vec<&'m Candidate> {
        let mut members: Vec<_> = members.iter().copied().filter(|it| it.weight > 0).collect();
        // A member whose weight has changed must not displace the teammates whose weight has not.
        let mut peers = BTreeMap::<_, usize>::new();
        let kind = |it: &Candidate| (claims.get(&it.name), it.weight);
        for member in &members {
            *peers.entry(kind(member)).or_default() += 1;
        }
        members.sort_by_cached_key(|it| Reverse(peers[&kind(it)]));
        let mut others = Vec::new();
        for member in members {
            let has_room = |team: &&u32| rosters.get(team).is_none_or(|it| self.fits(member, it));
            match claims.get(&member.name).filter(has_room) {
                Some(team) => rosters.entry(*team).or_default().push(member),
                None => others.push(member),
            }
        }
        others.sort_by_key(|it| &it.name);
        others
    }

    /// Whether those of `members` that have this weight suffice for a complete team.
    fn can_form_team(&self, members: &[&Candidate], weight: u16) -> bool {
        let pool = || members.iter().copied().filter(|it| it.weight == weight);
        pool().count() >= self.replicas
            && count_zones(pool()) >= self.zones
            && count_workers(pool(), self.workers) >= self.worker_count
    }

    fn fullest_vacancy(&self, rosters: &Rosters<'_>, member: &Candidate) -> Option<u32> {
        let vacant = rosters.iter().filter(|(_, roster)| self.fits(member, roster));
        vacant.min_by_key(|(_, roster)| Reverse(roster.len())).map(|(team, _)| *team)
    }

    /// Whether the team would still have room for the zones and the workers that it lacks.
    fn fits(&self, member: &Candidate, roster: &[&Candidate]) -> bool {
        let Some(room) = self.replicas.checked_sub(roster.len() + 1) else { return false };
        let team = || roster.iter().copied().chain([member]);
        roster.iter().all(|it| it.weight.min(WEIGHT_MAX) == member.weight.min(WEIGHT_MAX))
            && count_zones(team()) + room >= self.zones
            && count_workers(team(), self.workers) + room >= self.worker_count
    }
}

fn teams_of(rosters: &Rosters<'_>) -> Teams {
    let seats = rosters.iter().flat_map(|(team, all)| all.iter().map(move |it| (it, team)));
    seats.map(|(member, team)| (member.name.clone(), *team)).collect()
}

fn count_zones<'a>(members: impl Iterator<Item = &'a Candidate>) -> usize {
    members.map(|it| &it.zone).collect::<BTreeSet<_>>().len()
}

/// A member without a known worker has one of its own.
fn count_workers<'a>(members: impl Iterator<Item = &'a Candidate>, workers: &Workers) -> usize {
    let worker = |it: &'a Candidate| (&it.zone, workers.get(&it.id).ok_or(&it.name));
    members.map(worker).collect::<BTreeSet<_>>().len()
}
