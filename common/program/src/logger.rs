//! The log on standard error: a [`tracing`] subscriber that never blocks the logging thread.
//!
//! ```text
//! tracing::info!(..) --> one line of text or JSON --> bounded queue --> thread "logger" --> stderr
//! ```
//!
//! `tracing-appender` limits its queue in lines instead of bytes, and cannot flush during a panic
//! without stopping its writer.

mod audit_record;
mod format;
mod queue;
mod refusal_limit;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::{self, Write as _};
use std::io::{self, Write as _};
use std::panic;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use log::LevelFilter;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_log::{AsTrace, LogTracer, NormalizeEvent};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::{Registry, filter, reload};

pub(crate) use audit_record::AuditRecord;
pub use format::LogFormat;
use queue::Queue;

/// How long an exiting process waits for standard error to take the queued lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The queue of this process, once [`start_nonblocking`] has run.
static QUEUE: OnceLock<Arc<Queue>> = OnceLock::new();
static LEVEL: OnceLock<reload::Handle<filter::LevelFilter, Registry>> = OnceLock::new();

/// Writes the queued lines when it is dropped. `main` keeps it until it returns.
#[derive(Debug)]
#[must_use = "lines that are queued at exit are lost without it"]
pub struct FlushGuard(());

impl Drop for FlushGuard {
    fn drop(&mut self) {
        if let Some(queue) = QUEUE.get() {
            queue.flush(FLUSH_TIMEOUT);
        }
    }
}

/// Starts logging records at `level` or more severe, through a queue. While standard error is
/// blocked and the queue is full, lines are dropped and counted. Only the first start counts. Also
/// spawns the writer thread, and replaces the panic hook by one that uses the queue.
pub fn start_nonblocking(level: LevelFilter, format: LogFormat) -> FlushGuard {
    start_nonblocking_to(io::stderr(), level, format)
}

/// As [`start_nonblocking`], with `output` in place of standard error.
pub fn start_nonblocking_to(
    output: impl io::Write + Send + 'static,
    level: LevelFilter,
    format: LogFormat,
) -> FlushGuard {
    let queue = Arc::new(Queue::new(format));
    let (producer, consumer) = (queue.clone(), queue.clone());
    let writer = thread::Builder::new().name("logger".into());
    if writer.spawn(move || consumer.write_forever(output)).is_err() {
        // The program cannot start its other threads either, and will report that.
        install_global_subscriber(level, LineLayer { format, write_line: write_blocking });
    } else if install_global_subscriber(
        level,
        LineLayer { format, write_line: move |line| producer.push(line) },
    ) {
        QUEUE.get_or_init(|| queue);
        flush_on_panic();
    }
    FlushGuard(())
}

/// Starts logging text, which the logging thread writes itself. For programs that may block on
/// standard error. Only the first start counts.
pub fn start(level: LevelFilter) {
    install_global_subscriber(
        level,
        LineLayer { format: LogFormat::Text, write_line: write_blocking },
    );
}

pub(crate) fn global_queue() -> Option<&'static Queue> {
    QUEUE.get().map(Arc::as_ref)
}

/// Queues a fatal error, `text` itself or a record of `message` in a JSON log, and waits up to
/// `FLUSH_TIMEOUT` until it is written. Returns `false` if there is no queue.
pub(crate) fn write_fatal(program: &str, message: &str, text: &str) -> bool {
    let Some(queue) = QUEUE.get() else { return false };
    queue.push_fatal(match queue.format {
        LogFormat::Text => text.to_owned(),
        LogFormat::Json => LogFormat::Json.format_line(Level::ERROR, program, message),
    });
    queue.flush(FLUSH_TIMEOUT);
    true
}

/// Changes the level of a logger that this module has started.
pub fn set_level(level: LevelFilter) {
    if LEVEL.get().is_some_and(|handle| handle.reload(level.as_trace()).is_ok()) {
        log::set_max_level(level);
    }
}

/// Installs the global subscriber, which also gets the records of crates that use `log`. Returns
/// false if the program already has a logger or a subscriber.
fn install_global_subscriber(
    level: LevelFilter,
    layer: LineLayer<impl Fn(String) + Send + Sync + 'static>,
) -> bool {
    let (filter, handle) = reload::Layer::new(level.as_trace());
    let subscriber = tracing_subscriber::registry().with(filter).with(layer);
    LogTracer::init_with_filter(level).is_ok()
        && tracing::subscriber::set_global_default(subscriber).is_ok()
        && LEVEL.set(handle).is_ok()
}

/// Writes a log line straight to standard error, without the queue.
#[expect(clippy::needless_pass_by_value, reason = "the output of a `LineLayer`")]
fn write_blocking(line: String) {
    // If standard error fails, there is nowhere to report it.
    io::stderr().write_all(line.as_bytes()).unwrap_or_default();
}

/// Installs a panic hook that reports through the queue and flushes it. The process may abort
/// without dropping the [`FlushGuard`], and the default hook would hang on a blocked standard
/// error, which prevents the abort.
fn flush_on_panic() {
    panic::set_hook(Box::new(|panic| {
        let thread = thread::current();
        let mut message = format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>"));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            write!(message, "\n{backtrace}").unwrap_or_default();
        }
        write_fatal("panic", &message, &format!("{message}\n"));
    }));
}

/// Formats each event as one line, and passes the line to `write_line`.
struct LineLayer<F> {
    format: LogFormat,
    write_line: F,
}

impl<S: Subscriber, F: Fn(String) + 'static> Layer<S> for LineLayer<F> {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let from_log = event.normalized_metadata();
        let metadata = from_log.as_ref().unwrap_or(event.metadata());
        let mut message = EventMessageVisitor(String::new());
        event.record(&mut message);
        (self.write_line)(self.format.format_line(
            *metadata.level(),
            metadata.target(),
            &message.0,
        ));
    }
}

/// An event's message, followed by its other fields as ` name=value`.
struct EventMessageVisitor(String);

impl Visit for EventMessageVisitor {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => write!(self.0, "{value:?}"),
            // The metadata of a `log` record.
            name if name.starts_with("log.") => Ok(()),
            name => write!(self.0, " {name}={value:?}"),
        }
        .unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use std::process::{self, Command};
    use std::{env, str};

    use serde_json::Value;

    use super::*;
    use crate::audit;
    use crate::exit::fail;

    /// Holds the log format in the child process of [`stderr_of`].
    const CHILD_VARIABLE: &str = "LOGGER_TEST_CHILD";
    /// Enough lines that some are still queued when the child exits.
    const LINES: usize = 2000;

    /// Runs the calling test again as a process, which calls `child` and exits at once.
    fn stderr_of(format: LogFormat, child: fn(LogFormat)) -> Vec<String> {
        if let Ok(format) = env::var(CHILD_VARIABLE) {
            child(format.parse().unwrap());
            process::exit(0);
        }
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--exact", thread::current().name().unwrap(), "--nocapture"]);
        command.env(CHILD_VARIABLE, format.to_string()).env_remove("RUST_BACKTRACE");
        let stderr = command.output().unwrap().stderr;
        str::from_utf8(&stderr).unwrap().lines().map(str::to_owned).collect()
    }

    fn start_and_log(format: LogFormat) -> FlushGuard {
        let guard = start_nonblocking(LevelFilter::Info, format);
        (0..LINES).for_each(|number| tracing::info!("line {number}"));
        guard
    }

    /// Checks the lines of [`start_and_log`], and returns the lines after them.
    fn after_log(lines: &[String]) -> &[String] {
        for (number, line) in lines[..LINES].iter().enumerate() {
            let message = format!("line {number}");
            assert!(line.trim_end_matches("\"}").ends_with(&message), "{line}");
        }
        &lines[LINES..]
    }

    fn only_record(lines: &[String]) -> Value {
        let [line] = lines else { panic!("{lines:?}") };
        serde_json::from_str(line).unwrap()
    }

    fn without_times(lines: &[String]) -> Vec<&str> {
        lines.iter().map(|line| line.split_once(' ').unwrap().1).collect()
    }

    #[test]
    fn a_normal_exit_writes_every_line() {
        let lines = stderr_of(LogFormat::Text, |format| drop(start_and_log(format)));
        assert!(after_log(&lines).is_empty());
    }

    #[test]
    fn a_fatal_error_follows_the_last_line() {
        let child = |format| {
            let _guard = start_and_log(format);
            fail("tool", "no disk", 1);
            process::exit(1);
        };
        assert_eq!(after_log(&stderr_of(LogFormat::Text, child)), ["tool: no disk"]);
        let record = only_record(after_log(&stderr_of(LogFormat::Json, child)));
        assert_eq!([&record["level"], &record["message"]], ["ERROR", "no disk"]);
    }

    #[test]
    fn a_panic_that_does_not_unwind_follows_the_last_line() {
        let child = |format| {
            let _guard = start_and_log(format);
            let hook = panic::take_hook();
            panic::set_hook(Box::new(move |panic| {
                hook(panic);
                process::exit(1);
            }));
            panic!("a bug");
        };
        assert!(after_log(&stderr_of(LogFormat::Text, child)).contains(&"a bug".to_owned()));
        let record = only_record(after_log(&stderr_of(LogFormat::Json, child)));
        assert!(record["message"].as_str().unwrap().ends_with("\na bug"), "{record}");
    }

    #[test]
    fn the_blocking_logger_filters_records_of_tracing_and_log_and_needs_no_flush() {
        let lines = stderr_of(LogFormat::Text, |_| {
            start(LevelFilter::Info);
            start(LevelFilter::Trace);
            tracing::warn!(slot = 7, "shown");
            tracing::debug!("hidden");
            log::info!("from log");
            log::debug!("hidden");
        });
        assert_eq!(without_times(&lines), ["WARN  shown slot=7", "INFO  from log"]);
    }

    #[test]
    fn a_program_with_its_own_logger_keeps_it() {
        let lines = stderr_of(LogFormat::Text, |_| {
            log::set_logger(log::logger()).unwrap();
            start(LevelFilter::Info);
            tracing::warn!("not on standard error");
        });
        assert!(lines.is_empty(), "{lines:?}");
    }

    #[test]
    fn the_target_is_the_module_that_logs() {
        let lines = stderr_of(LogFormat::Json, |format| {
            let _guard = start_nonblocking(LevelFilter::Info, format);
            tracing::info!("from tracing");
            log::info!("from log");
        });
        assert_eq!(only_record(&lines[..1])["target"], module_path!());
        assert_eq!(only_record(&lines[1..])["target"], module_path!());
    }

    #[test]
    fn audit_records_are_written_with_the_log_turned_off() {
        let child = |format| {
            let _guard = start_nonblocking(LevelFilter::Off, format);
            audit::record("flushdb", b"ops", "10.0.0.7:5", b"0");
            audit::record_refusal("login-failed", b"\n", "10.0.0.8:6", b"AUTH");
        };
        assert_eq!(
            without_times(&stderr_of(LogFormat::Text, child)),
            [
                r#"INFO  audit event=flushdb user="ops" client="10.0.0.7:5" detail="0""#,
                r#"WARN  audit event=login-failed user="\x0a" client="10.0.0.8:6" detail="AUTH""#,
            ]
        );
        let record = only_record(&stderr_of(LogFormat::Json, child)[1..]);
        let fields = ["target", "event", "user", "client", "detail"].map(|name| &record[name]);
        assert_eq!(fields, ["audit", "login-failed", r"\x0a", "10.0.0.8:6", "AUTH"]);
    }
}
