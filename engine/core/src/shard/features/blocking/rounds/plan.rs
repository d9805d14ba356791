//! Assigns elements to pops, as if the pops ran one after another.

/// What one pop wants.
#[derive(Debug)]
pub(super) struct Demand {
    /// The indices of its keys among the counts, by priority.
    pub(super) keys: Vec<usize>,
    /// The most elements that it takes.
    pub(super) count: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Choice {
    /// From the pop's key at `position`. It `skips` if other pops must empty an earlier key.
    Take { position: usize, skips: bool },
    /// No element is left.
    Nothing,
    /// A key has no count, or may have got its elements after an earlier key was found empty.
    Undecided,
}

#[derive(Debug)]
pub(super) struct Plan {
    /// One for each demand.
    pub(super) choices: Vec<Choice>,
    /// The keys with elements that some take skips, each after the index of the first such demand.
    pub(super) skipped_keys: Vec<(usize, usize)>,
}

impl Plan {
    /// `counts` were asked for after all `earlier_counts` had arrived.
    pub(super) fn new(
        demands: &[Demand],
        earlier_counts: &[Option<u32>],
        counts: &[Option<u32>],
    ) -> Self {
        let (mut left, mut is_skipped) = (counts.to_vec(), vec![false; counts.len()]);
        let mut skipped_keys = Vec::new();
        let choose = |(index, Demand { keys, count }): (usize, &Demand)| {
            let Some(position) = keys.iter().position(|key| left[*key] != Some(0)) else {
                return Choice::Nothing;
            };
            let (key, mut skips) = (keys[position], false);
            let (Some(left), Some(1..)) = (&mut left[key], earlier_counts[key]) else {
                return Choice::Undecided;
            };
            *left = (*left as usize).saturating_sub(*count) as u32;
            for key in keys[..position].iter().filter(|key| counts[**key] != Some(0)) {
                skips = true;
                if !std::mem::replace(&mut is_skipped[*key], true) {
                    skipped_keys.push((index, *key));
                }
            }
            Choice::Take { position, skips }
        };
        let choices = demands.iter().enumerate().map(choose).collect();
        Self { choices, skipped_keys }
    }

    pub(super) fn has_undecided(&self) -> bool {
        self.choices.contains(&Choice::Undecided)
    }

    pub(super) fn has_takes(&self) -> bool {
        self.choices.iter().any(|choice| matches!(choice, Choice::Take { .. }))
    }
}

#[cfg(test)]
mod tests {
    use super::Choice::{Nothing, Take, Undecided};
    use super::{Demand, Plan};

    #[test]
    fn each_pop_gets_its_first_key_that_is_known_to_have_elements_left() {
        let earlier = [Some(0), Some(3), Some(1), Some(0), Some(1)];
        let counts = [Some(0), Some(3), Some(1), Some(1), None];
        let (demands, expected): (Vec<_>, Vec<_>) = [
            ([0, 1, 2], 2, Take { position: 1, skips: false }),
            ([1, 0, 2], usize::MAX, Take { position: 0, skips: false }),
            ([0, 3, 2], 1, Undecided),
            ([0, 4, 2], 1, Undecided),
            ([0, 1, 2], 1, Take { position: 2, skips: true }),
            ([2, 1, 0], 1, Nothing),
        ]
        .into_iter()
        .map(|(keys, count, choice)| (Demand { keys: keys.into(), count }, choice))
        .unzip();
        let plan = Plan::new(&demands, &earlier, &counts);
        assert_eq!((plan.choices, plan.skipped_keys), (expected, vec![(4, 1)]));
    }
}
