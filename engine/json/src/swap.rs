//! Removes members as RedisJSON does: the last member of the object takes the free position.

use std::collections::BTreeMap;

use crate::location::Rank;
use crate::plan::{Edit, Target};
use crate::rewrite::Splices;
use crate::string::unquote;
use crate::tree::Tree;
use crate::value::Value;

/// An object keeps its order rather than move a longer member, which would have to be replicated.
const MOVED_BYTES_MAX: usize = 1 << 10;

/// The order in which several members of one object are removed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RemovalOrder {
    /// By name, with numeric names last and descending, and after all additions, as in `JSON.DEL`.
    ByName,
    /// In the order of the calls that add and remove members, as in `JSON.MERGE`.
    ByCall,
}

/// The additions and removals of members in a batch.
#[derive(Debug)]
pub(crate) struct Swaps<'a> {
    order: RemovalOrder,
    /// With the offset of the object's closing bracket.
    steps: Vec<(usize, Step<'a>)>,
}

/// An index relative to an object's old length, so -1 is its last member.
type Position = isize;

#[derive(Clone, Copy, Debug)]
enum Step<'a> {
    Add { edit: usize },
    Remove(Position, Value<'a>),
}

#[derive(Clone, Copy)]
enum Member {
    Added { edit: usize },
    Old(Position),
}

impl<'a> Swaps<'a> {
    pub(crate) fn new(order: RemovalOrder) -> Self {
        Self { order, steps: Vec::new() }
    }

    pub(crate) fn add(&mut self, object: Value<'a>, edit: usize) {
        self.steps.push((object.offset() + object.text_bytes() - 1, Step::Add { edit }));
    }

    pub(crate) fn remove(&mut self, member: Value<'a>) {
        let position = -1 - member.later_sibling_count() as Position;
        let closing = member.delimiter_after(usize::MAX).offset();
        self.steps.push((closing, Step::Remove(position, member)));
    }

    /// Adds the moves to `edits`, which has the additions and removals.
    pub(crate) fn add_moves(mut self, tree: Tree<'_>, edits: &mut Vec<Edit>) {
        self.steps.sort_by_key(|(object, _)| *object);
        for steps in self.steps.chunk_by_mut(|one, next| one.0 == next.0) {
            if self.order == RemovalOrder::ByName {
                steps.sort_by_cached_key(|(_, step)| rank_of(step.removed()?.1, tree));
            }
            move_members(steps, edits);
        }
    }
}

impl<'a> Step<'a> {
    fn removed(self) -> Option<(Position, Value<'a>)> {
        if let Self::Remove(position, member) = self { Some((position, member)) } else { None }
    }
}

fn rank_of(member: Value<'_>, tree: Tree<'_>) -> Option<Rank<'static>> {
    let name = Splices::default().apply_to_text(tree, member.name_range()?);
    unquote(name.into()).map(Rank::of_name)
}

/// Handles the steps of one object.
fn move_members(steps: &[(usize, Step<'_>)], edits: &mut Vec<Edit>) {
    let removed = steps.iter().filter_map(|(_, step)| step.removed());
    let Some((earliest, member)) = removed.min_by_key(|it| it.0) else { return };
    let old = |position: Position| member.later_sibling(position.abs_diff(earliest));
    let (mut moves, mut additions) = (Vec::new(), Vec::new());
    for (position, member) in simulate(steps).range(..0) {
        let destination = Target::at(old(*position).delimiter_before());
        match *member {
            Member::Added { edit } => additions.push((edit, destination)),
            Member::Old(source) => {
                let source = Target::of_children(old(source), 0);
                if source.range().len() > MOVED_BYTES_MAX {
                    return;
                }
                moves.extend(Edit::to_move(source, destination));
            }
        }
    }
    for (edit, destination) in additions {
        edits[edit].target = destination;
    }
    edits.append(&mut moves);
}

/// The positions that have another member after the steps.
fn simulate(steps: &[(usize, Step<'_>)]) -> BTreeMap<Position, Member> {
    let (mut members, mut end) = (BTreeMap::new(), 0);
    // Where old members have moved; `None` once they are removed.
    let mut positions = BTreeMap::new();
    for (_, step) in steps {
        match *step {
            Step::Add { edit } => {
                members.insert(end, Member::Added { edit });
                end += 1;
            }
            Step::Remove(old, _) => {
                let Some(free) = positions.insert(old, None).unwrap_or(Some(old)) else { continue };
                end -= 1;
                let last = members.remove(&end).unwrap_or(Member::Old(end));
                if free < end {
                    members.insert(free, last);
                    if let Member::Old(moved) = last {
                        positions.insert(moved, Some(free));
                    }
                }
            }
        }
    }
    members
}
