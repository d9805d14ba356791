//! Runs the workers of all models at once. Each model has `-t` threads and `-c` clients.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::{panic, thread};

use super::checker::Checker;
use super::commands::Commands;
use super::findings::Findings;
use super::model::bank::{Bank, KEYS_PER_BANK};
use super::model::{Model, Objects, counter::Counter, queue::Queue};
use super::verdict::{ModelKind, Verdict};
use super::worker::{Plan, Worker};
use crate::cli::VerifyFlags;
use crate::protocol::{Http, NativeProtocol, Protocol, Resp};
use crate::series::{Collector, Recorder, SeriesWriter};
use crate::target::ProtocolKind;

const SINGLE_SLOT_NOTE: &str =
    "each transfer stays in one slot, as Redis Cluster requires: use resp:// to cross slots";

/// Merges the findings of all workers. A worker's error ends the run, and is returned unless
/// another worker has found a violation.
pub(super) fn run(
    flags: &VerifyFlags,
    plan: &Plan,
    writer: SeriesWriter,
) -> Result<Verdict, String> {
    let (models, threads) =
        (BTreeSet::from_iter(flags.models.clone()), flags.clients.threads as usize);
    let shares = models
        .iter()
        .flat_map(|model| (0..threads).map(|number| Share::of(plan, *model, number, threads)));
    let (collector, recorders) =
        Collector::start(plan.started_at, models.len() * threads, Some(writer));
    let (mut verdict, mut first_error) = (Verdict::default(), None);
    if plan.routes_by_slot && models.contains(&ModelKind::Transfer) {
        verdict.total.add_error_message(SINGLE_SLOT_NOTE.to_owned());
    }
    thread::scope(|scope| {
        let mut workers = Vec::new();
        for (share, series) in shares.zip(recorders) {
            let model = share.model;
            let stop = |_: &String| plan.stop_writing_flag.store(true, Ordering::Relaxed);
            let work = move || share.run(flags.targets[0].protocol, series).inspect_err(stop);
            workers.push((model, scope.spawn(work)));
        }
        for (model, worker) in workers {
            match worker.join().unwrap_or_else(|cause| panic::resume_unwind(cause)) {
                Ok(findings) => verdict.add(model, findings),
                Err(error) => {
                    verdict.total.add_error_message(error.clone());
                    first_error.get_or_insert(error);
                }
            }
        }
    });
    verdict.series = collector.finish();
    first_error.filter(|_| !verdict.total.has_violations()).map_or(Ok(verdict), Err)
}

/// One thread's part of a model's clients and keys.
struct Share {
    model: ModelKind,
    number: usize,
    plan: Plan,
}

impl Share {
    fn of(plan: &Plan, model: ModelKind, number: usize, threads: usize) -> Self {
        let share = |all: usize| (all + threads - 1 - number) / threads;
        let keys_per_object = if model == ModelKind::Transfer { KEYS_PER_BANK } else { 1 };
        let key_count = share(plan.key_count as usize).div_ceil(keys_per_object) as u64;
        let plan = Plan { client_count: share(plan.client_count), key_count, ..plan.clone() };
        Self { model, number, plan }
    }

    fn run(self, protocol: ProtocolKind, series: Recorder) -> Result<Findings, String> {
        match (self.model, protocol) {
            (ModelKind::Register | ModelKind::Cache, ProtocolKind::Http) => {
                self.run_registers::<Http>(series)
            }
            (ModelKind::Register | ModelKind::Cache, ProtocolKind::Native) => {
                self.run_registers::<NativeProtocol>(series)
            }
            (ModelKind::Register | ModelKind::Cache, _) => self.run_registers::<Resp>(series),
            (ModelKind::Counter, _) => self.run_objects::<Counter>(series),
            (ModelKind::Queue, _) => self.run_objects::<Queue>(series),
            (ModelKind::Transfer, _) => self.run_objects::<Bank>(series),
        }
    }

    fn run_registers<P: Protocol>(self, series: Recorder) -> Result<Findings, String> {
        let Plan { run_id, key_count, client_count, value_bytes, .. } = self.plan;
        let is_cache = self.model == ModelKind::Cache;
        // Each thread of the two models has its own keys.
        let first_key = (self.number as u64) << 32 | u64::from(is_cache) << 31;
        let mut checker = Checker::new(run_id, first_key, key_count, client_count, value_bytes);
        checker.is_cache = is_cache;
        checker.is_unknown_strict = self.plan.is_unknown_strict;
        Worker::<P, _>::new(self.plan, self.number, checker)?.run(Some(series))
    }

    fn run_objects<M: Model>(self, series: Recorder) -> Result<Findings, String> {
        let Self { model, number, plan } = self;
        let prefix = format!("verify:{:016x}:{}", plan.run_id, model.name());
        // A hash tag gives all keys of an object the slot of its name.
        let (open, close) = if plan.routes_by_slot { ("{", "}") } else { ("", "") };
        let names = (0..plan.key_count).map(|key| format!("{prefix}:{open}{number}.{key}{close}"));
        let mut objects = Objects::<M>::new(names.collect(), plan.seed.wrapping_add(number as u64));
        objects.is_unknown_strict = plan.is_unknown_strict;
        Worker::<Commands, _>::new(plan, number, objects)?.run(Some(series))
    }
}
