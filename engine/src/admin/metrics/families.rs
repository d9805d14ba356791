//! A builder for Prometheus metric families.

use prometheus::core::Desc;
use prometheus::proto::{
    Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType,
};

use piccolo_core::shard::{BOUNDS_MICROSECONDS, SharedDurations};

/// Microseconds per second.
pub(super) const MICROS_PER_SECOND: f64 = 1e6;

/// Label names with their values.
type Labels<'a> = &'a [(&'a str, &'a str)];

/// The families of one scrape.
#[derive(Debug, Default)]
pub(super) struct Families(Vec<MetricFamily>);

impl Families {
    /// Starts a counter family.
    pub(super) fn counter(&mut self, name: &str, help: &str) -> SeriesBuilder<'_> {
        self.start_family(MetricType::COUNTER, name, help)
    }

    /// Starts a gauge family.
    pub(super) fn gauge(&mut self, name: &str, help: &str) -> SeriesBuilder<'_> {
        self.start_family(MetricType::GAUGE, name, help)
    }

    /// Starts a histogram family.
    pub(super) fn histogram(&mut self, name: &str, help: &str) -> SeriesBuilder<'_> {
        self.start_family(MetricType::HISTOGRAM, name, help)
    }

    pub(super) fn into_inner(self) -> Vec<MetricFamily> {
        self.0
    }

    /// The descriptors that the registry needs when a collector is registered.
    pub(super) fn descriptions(self) -> Vec<Desc> {
        let of = |family: MetricFamily| {
            let (name, help) = (family.name().to_owned(), family.help().to_owned());
            Desc::new(name, help, Vec::new(), [].into())
                .unwrap_or_else(|error| unreachable!("{}: {error}", family.name()))
        };
        self.0.into_iter().map(of).collect()
    }

    fn start_family(&mut self, kind: MetricType, name: &str, help: &str) -> SeriesBuilder<'_> {
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        SeriesBuilder { family: self.0.push_mut(family) }
    }
}

/// Adds series to the most recently started family.
#[derive(Debug)]
pub(super) struct SeriesBuilder<'f> {
    family: &'f mut MetricFamily,
}

impl SeriesBuilder<'_> {
    /// Adds the family's only sample: an integer without labels.
    pub(super) fn set(self, value: u64) {
        self.with_sample(&[], value as f64);
    }

    /// Adds the family's only sample: a float without labels.
    pub(super) fn set_f64(self, value: f64) {
        self.with_sample(&[], value);
    }

    /// Adds the family's samples, one for each value of `label`.
    pub(super) fn set_by(
        mut self,
        label: &str,
        samples: impl IntoIterator<Item = (impl ToString, u64)>,
    ) {
        for (name, value) in samples {
            self = self.with_sample(&[(label, &name.to_string())], value as f64);
        }
    }

    /// Adds a sample with these labels.
    pub(super) fn with_sample(self, labels: Labels<'_>, value: f64) -> Self {
        let mut metric = Metric::from_label(to_label_pairs(labels));
        if self.family.get_field_type() == MetricType::COUNTER {
            let mut counter = Counter::default();
            counter.set_value(value);
            metric.set_counter(counter);
        } else {
            let mut gauge = Gauge::default();
            gauge.set_value(value);
            metric.set_gauge(gauge);
        }
        self.family.mut_metric().push(metric);
        self
    }

    /// Adds one histogram, in seconds, that merges the durations of all `shards`.
    pub(super) fn add_duration_histogram<'s>(
        self,
        labels: Labels<'_>,
        shards: impl Iterator<Item = &'s SharedDurations>,
    ) -> Self {
        let mut counts = [0; BOUNDS_MICROSECONDS.len() + 1];
        let mut microseconds = 0;
        for shard in shards {
            let more = shard.counts();
            counts.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
            microseconds += shard.microseconds();
        }
        self.add_histogram(labels, &BOUNDS_MICROSECONDS, &counts, microseconds)
    }

    /// Adds a histogram. `counts` has one non-cumulative count per bound, and a last one for times
    /// above all bounds. `microseconds` is the sum of all times.
    pub(super) fn add_histogram(
        self,
        labels: &[(&str, &str)],
        bounds_microseconds: &[u64],
        counts: &[u64],
        microseconds: u64,
    ) -> Self {
        let mut buckets = Vec::new();
        let mut total = 0;
        for (bound, count) in bounds_microseconds.iter().zip(counts) {
            total += count;
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(*bound as f64 / MICROS_PER_SECOND);
            bucket.set_cumulative_count(total);
            buckets.push(bucket);
        }
        let mut histogram = Histogram::default();
        histogram.set_bucket(buckets);
        histogram.set_sample_count(counts.iter().sum());
        histogram.set_sample_sum(microseconds as f64 / MICROS_PER_SECOND);
        let mut metric = Metric::from_label(to_label_pairs(labels));
        metric.set_histogram(histogram);
        self.family.mut_metric().push(metric);
        self
    }
}

/// Converts `labels` in the given order. Callers sort them by name, as in the text format.
fn to_label_pairs(labels: Labels<'_>) -> Vec<LabelPair> {
    let pair = |(name, value): &(&str, &str)| {
        let mut pair = LabelPair::default();
        pair.set_name((*name).to_owned());
        pair.set_value((*value).to_owned());
        pair
    };
    labels.iter().map(pair).collect()
}
