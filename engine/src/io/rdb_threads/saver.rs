//! Runs the saves of the RDB file that [`Saves`] asks for.

use std::io;
use std::sync::{Arc, MutexGuard};

use piccolo_cli::export::in_process::{Error, Exporter};
use piccolo_core::rdb::change_count;
use piccolo_core::rdb::saves::{Purpose, Saves};
use piccolo_core::shard::RedisSettings;
use piccolo_program::text::escaped;
use piccolo_schema::time::Now;

use super::RdbContext;
use crate::io::client_thread::ClientThread;
use crate::io::handoff::ReactorQueues;
use crate::io::redis_directory::DumpFile;
use crate::io::signals::StopSignal;

/// A summary of the saved file.
type Outcome = Result<String, Error>;

#[derive(Debug)]
pub(in crate::io) struct Saver {
    context: Arc<RdbContext>,
    dump: Arc<DumpFile>,
    settings: RedisSettings,
    running: Option<(Purpose, ClientThread<Outcome>)>,
    /// Periodic saves are retried every few seconds, and only the first failure is logged.
    has_failed: bool,
    has_saved_finally: bool,
    /// Whether `appendonly` has been `yes`, and so may be in Redis' configuration.
    appends: bool,
}

impl Saver {
    /// `None` unless the node keeps an RDB file.
    pub(in crate::io) fn new(context: Arc<RdbContext>, settings: RedisSettings) -> Option<Self> {
        let dump = context.dump.clone()?;
        Some(Self {
            context,
            appends: dump.files.is_append_only,
            dump,
            settings,
            running: None,
            has_failed: false,
            has_saved_finally: false,
        })
    }

    /// Must be called once the file is loaded, and before clients are accepted.
    pub(in crate::io) fn on_loaded(&self) {
        self.saves().on_loaded(change_count(&self.context.shards));
    }

    /// Ends and starts saves. Returns whether the node must stop now.
    pub(in crate::io) fn poll(&mut self, now: Now, shards: &mut ReactorQueues) -> bool {
        if !self.appends && self.settings.directive("appendonly").eq_ignore_ascii_case("yes") {
            self.appends = true;
            self.dump.block_redis();
        }
        if let Some((purpose, thread)) = &self.running
            && let Some(outcome) = thread.poll(shards)
            && self.finish(now, *purpose, outcome)
        {
            return true;
        }
        let (changes, points) =
            (change_count(&self.context.shards), || self.settings.directive("save"));
        let Some(purpose) = self.saves().start(now.moment, changes, points) else { return false };
        match self.start_thread(purpose) {
            Ok(thread) => self.running = Some((purpose, thread)),
            Err(error) => return self.finish(now, purpose, Err(error.into())),
        }
        false
    }

    /// Requests the final save if the signal calls for it, and returns whether it does. A second
    /// signal requests none.
    pub(in crate::io) fn saves_for(&self, signal: StopSignal) -> bool {
        let words = self.settings.directive(match signal {
            StopSignal::Terminate => "shutdown-on-sigterm",
            StopSignal::Interrupt => "shutdown-on-sigint",
        });
        let has = |word| words.split_whitespace().any(|it| it.eq_ignore_ascii_case(word));
        (has("save") || self.settings.saves_at_stop() && !has("nosave"))
            && !self.is_stopping()
            && self.context.requests().request_save(Purpose::Stop).is_some()
    }

    pub(in crate::io) fn is_stopping(&self) -> bool {
        self.saves().is_stopping()
    }

    /// Gives up any save, because the node stops.
    pub(in crate::io) fn close(&self) {
        self.saves().close();
    }

    /// Must be called once the WAL is closed.
    pub(in crate::io) fn on_exit(&self) {
        let unsaved = self.saves().unsaved_changes(change_count(&self.context.shards));
        if self.has_saved_finally {
            self.dump.mark_final();
        } else if unsaved > 0 && self.context.wal.is_some() {
            tracing::warn!(
                "the latest writes are not in {}: before going back to Redis, start Piccolo again \
                 and stop it with SHUTDOWN SAVE",
                self.dump.files.dump().display()
            );
        }
    }

    fn saves(&self) -> MutexGuard<'_, Saves> {
        self.context.requests().saves().expect("the node keeps a file")
    }

    fn start_thread(&self, purpose: Purpose) -> io::Result<ClientThread<Outcome>> {
        let (context, dump) = (self.context.clone(), self.dump.clone());
        let dir = dump.files.dir.clone();
        let guard = move |bytes| {
            if context.requests().saves().is_some_and(|it| it.is_canceled()) {
                return Err(io::Error::other("it was canceled"));
            }
            context.wal.as_ref().map_or(Ok(()), |wal| wal.check(&context.shards, &dir, bytes))
        };
        let (context, appends) = (self.context.clone(), self.appends);
        ClientThread::start("rdb-save", self.context.reactor.clone(), move |connect| {
            let exporter = &mut Exporter::new(connect);
            if purpose.is_final() {
                save_finally(&context, &dump, exporter, appends, guard)
            } else {
                dump.save(exporter, guard)
            }
        })
    }

    /// Returns whether the node must stop now.
    fn finish(&mut self, now: Now, purpose: Purpose, outcome: Outcome) -> bool {
        let outcome = outcome.map_err(|error| escaped(&error.to_string()));
        let (path, is_canceled) = (self.dump.files.dump(), self.saves().is_canceled());
        match &outcome {
            // Scripts wait for these words of Redis.
            Ok(summary) => tracing::info!("DB saved on disk: {} has {summary}", path.display()),
            Err(_) if is_canceled || self.has_failed && purpose == Purpose::Periodic => {}
            Err(why) => tracing::warn!("cannot save {}: {why}", path.display()),
        }
        self.running = None;
        self.has_failed = outcome.is_err() && !is_canceled;
        self.has_saved_finally = outcome.is_ok() && purpose.is_final();
        let stops = self.saves().finish(now, outcome.err());
        if !self.is_stopping() {
            self.context.requests().set_pauses_writes(false);
        }
        stops
    }
}

/// Saves a file that has every acknowledged write. The writes that follow wait.
fn save_finally(
    context: &RdbContext,
    dump: &DumpFile,
    exporter: &mut Exporter,
    appends: bool,
    guard: impl Fn(usize) -> io::Result<()> + Clone + 'static,
) -> Outcome {
    let requests = context.requests();
    requests.set_pauses_writes(true);
    // The refusal stops only what has outlasted the pause.
    drop(exporter.pause_writes());
    requests.set_refuses_writes(true);
    let is_unchanged = || {
        requests.saves().is_some_and(|it| it.unsaved_changes(change_count(&context.shards)) == 0)
    };
    // After this pause, each shard refuses writes, and has published its count.
    if appends && is_unchanged() && exporter.pause_writes().is_ok() && is_unchanged() {
        dump.offer_last_save_as_aof();
    }
    tracing::info!("saving the RDB file before the stop: writes wait");
    let outcome = dump.save(exporter, guard.clone());
    if outcome.is_ok() {
        dump.finish_for_redis(appends, guard);
    } else if requests.saves().is_some_and(|it| !it.is_stopping()) {
        // All shards must accept writes again before any of them resumes its clients.
        requests.set_refuses_writes(false);
        drop(exporter.pause_writes());
    }
    outcome
}
