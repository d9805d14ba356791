//! The range and the ticks of a chart's axis.

/// More labels would overlap on a phone.
const STEPS_MAX: f64 = 5.5;

/// Maps values to positions.
#[derive(Clone, Debug)]
pub(super) struct Axis {
    min: f64,
    max: f64,
    is_logarithmic: bool,
    pub(super) ticks: Vec<(f64, String)>,
}

impl Axis {
    /// From 0 to exactly `max`.
    pub(super) fn up_to(max: f64, label: fn(f64) -> String) -> Self {
        let max = if max > 0.0 { max } else { 1.0 };
        Self::with_step(max, round_step(max), label)
    }

    /// From 0 to the first tick that covers all `values`.
    pub(super) fn linear(values: impl Iterator<Item = f64>, label: fn(f64) -> String) -> Self {
        let max = values.fold(1.0, f64::max);
        let step = round_step(max);
        Self::with_step((max / step).ceil() * step, step, label)
    }

    /// From 0 to `max`, with a tick at each multiple of `step`.
    pub(super) fn with_step(max: f64, step: f64, label: fn(f64) -> String) -> Self {
        let values = (0..=(max / step + 1e-9) as u32).map(|at| f64::from(at) * step);
        let ticks = values.map(|value| (value, label(value))).collect();
        Self { min: 0.0, max, is_logarithmic: false, ticks }
    }

    /// The powers of ten, from 1 up, that cover all `values`.
    pub(super) fn logarithmic(values: impl Iterator<Item = f64>, label: fn(f64) -> String) -> Self {
        let powers: Vec<_> = values.map(|value| value.max(1.0).log10()).collect();
        let min = powers.iter().copied().reduce(f64::min).unwrap_or(0.0).floor();
        let max = powers.iter().copied().fold(min + 1.0, f64::max).ceil();
        let factors: &[f64] = if max - min > 2.0 { &[1.0] } else { &[1.0, 2.0, 5.0] };
        let ticks = (min as i32..max as i32)
            .flat_map(|power| factors.iter().map(move |factor| factor * 10_f64.powi(power)))
            .chain([10_f64.powf(max)])
            .map(|value| (value, label(value)));
        Self { min, max, is_logarithmic: true, ticks: ticks.collect() }
    }

    /// The position of `value`, from 0 to 100.
    pub(super) fn percent(&self, value: f64) -> f64 {
        let value = if self.is_logarithmic { value.log10() } else { value };
        (100.0 * (value - self.min) / (self.max - self.min)).clamp(0.0, 100.0)
    }
}

/// The smallest round number that reaches `max` in few enough steps.
fn round_step(max: f64) -> f64 {
    let power = 10_f64.powf((max / STEPS_MAX).log10().floor());
    let factor = [1.0, 2.0, 5.0].into_iter().find(|factor| factor * power * STEPS_MAX >= max);
    factor.unwrap_or(10.0) * power
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::quantity;

    fn labels(axis: Axis) -> String {
        axis.ticks.into_iter().map(|(_, label)| label).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn ticks_are_round_and_cover_the_values() {
        assert_eq!(labels(Axis::linear([61e3].into_iter(), quantity)), "0 20k 40k 60k 80k");
        assert_eq!(labels(Axis::up_to(0.3, quantity)), "0 0.1 0.2 0.3");
        assert_eq!(labels(Axis::logarithmic([30.0, 2e3].into_iter(), quantity)), "10 100 1k 10k");
    }

    #[test]
    fn an_axis_without_values_still_has_positions() {
        let none = std::iter::empty;
        let axes = [Axis::linear(none(), quantity), Axis::logarithmic(none(), quantity)];
        for axis in axes.into_iter().chain([Axis::up_to(0.0, quantity)]) {
            assert!(axis.percent(0.0).is_finite(), "{axis:?}");
        }
    }
}
