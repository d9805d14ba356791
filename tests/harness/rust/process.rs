//! Child processes that are killed when their test finishes, and print their log if it fails.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, PipeReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{env, process, thread};

use rustix::param::clock_ticks_per_second;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

pub(crate) use super::programs::{cerializer, loadgen, piccolo, rust_clients, tour};
use super::{HANG_TIMEOUT, until};

/// The maximum number of log lines that a failed test prints.
const LOG_LINES_SHOWN: usize = 60;

/// An environment variable that marks every process started by one test, so that leaked processes
/// can be found. It is not named `PICCOLO_*`: those are node settings, which `piccolo dev` does not
/// pass on to its nodes.
pub(crate) const MARKER_VARIABLE: &str = "CASE_OF_PICCOLO";

/// A child process and the file that captures its output.
#[derive(Debug)]
pub(crate) struct Process {
    child: Child,
    name: String,
    log: PathBuf,
}

impl Process {
    /// Starts `command`, with its output in a file under `folder`.
    #[track_caller]
    pub(crate) fn start(name: &str, mut command: Command, folder: &Path) -> Self {
        command.stdin(Stdio::null());
        Self::spawn(name, command, folder, None)
    }

    /// As [`Self::start`], but standard input stays open until [`Self::close_stdin`].
    #[track_caller]
    pub(crate) fn start_with_stdin(name: &str, mut command: Command, folder: &Path) -> Self {
        command.stdin(Stdio::piped());
        Self::spawn(name, command, folder, None)
    }

    /// As [`Self::start`], but standard error is a pipe, which the test may read.
    #[track_caller]
    pub(crate) fn start_piped(
        name: &str,
        mut command: Command,
        folder: &Path,
    ) -> (Self, PipeReader) {
        let (reader, writer) = io::pipe().expect("a pipe");
        command.stdin(Stdio::null());
        (Self::spawn(name, command, folder, Some(writer.into())), reader)
    }

    /// Sends EOF to a process started by [`Self::start_with_stdin`].
    pub(crate) fn close_stdin(&mut self) {
        drop(self.child.stdin.take());
    }

    #[track_caller]
    fn spawn(name: &str, mut command: Command, folder: &Path, stderr: Option<Stdio>) -> Self {
        let log = folder.join(format!("{name}.log"));
        let file = File::options().create(true).append(true).open(&log).expect("open the log");
        // Servers and loadgen stay in our process group, so that Ctrl-C on the tests stops them
        // too.
        let program = Path::new(command.get_program());
        let has_no_children = command.get_args().any(|argument| argument == "serve")
            || ["cerializer", "loadgen"].iter().any(|name| program.ends_with(name));
        if !has_no_children {
            command.process_group(0);
        }
        remove_test_variables(&mut command);
        command.stdout(file.try_clone().expect("a second handle of the log"));
        command.stderr(stderr.unwrap_or_else(|| file.into()));
        let child = command.spawn().unwrap_or_else(|error| panic!("start {command:?}: {error}"));
        Self { child, name: name.to_owned(), log }
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Its standard output and standard error so far.
    pub(crate) fn printed(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Waits until it has printed `text`.
    #[track_caller]
    pub(crate) fn wait_for_output(&self, text: &str) {
        until(HANG_TIMEOUT, &format!("{} prints {text:?}", self.name), || {
            let printed = self.printed();
            printed.contains(text).then_some(()).ok_or(printed)
        });
    }

    /// Sends a signal by name, as `kill -NAME` does, to the process alone.
    #[track_caller]
    pub(crate) fn signal(&self, signal: &str) {
        kill(signal, self.pid());
    }

    /// Sends a signal to its whole process group, as a terminal does on Ctrl-C.
    #[track_caller]
    pub(crate) fn signal_group(&self, signal: &str) {
        kill_process_group(Pid::from_child(&self.child), parse_signal(signal))
            .expect("signal a group");
    }

    /// Its exit status, or `None` while it runs.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("look at a child")
    }

    /// Waits until it exits.
    #[track_caller]
    pub(crate) fn wait(&mut self, limit: Duration) -> ExitStatus {
        let what = format!("{} ends", self.name);
        until(limit, &what, || self.exit_status().ok_or_else(|| "it still runs".to_owned()))
    }

    /// The CPU time that its threads have used, from `/proc`.
    pub(crate) fn cpu_time(&self) -> Duration {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("it runs");
        let (_, fields) = stat.rsplit_once(") ").expect("a name in parentheses");
        let user_and_system = fields.split(' ').skip(11).take(2);
        let ticks: u64 = user_and_system.map(|ticks| ticks.parse::<u64>().expect("ticks")).sum();
        Duration::from_millis(ticks * 1000 / clock_ticks_per_second())
    }

    /// Its resident set size, from `/proc`.
    pub(crate) fn resident_bytes(&self) -> u64 {
        self.memory("VmRSS:")
    }

    /// Its peak resident set size, from `/proc`.
    pub(crate) fn resident_bytes_peak(&self) -> u64 {
        self.memory("VmHWM:")
    }

    fn memory(&self, field: &str) -> u64 {
        let path = format!("/proc/{}/status", self.pid());
        let status = fs::read_to_string(path).expect("the process runs");
        let line = status.lines().find_map(|line| line.strip_prefix(field));
        let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
        kib.expect("a number of KiB") << 10
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.exit_status().is_none() {
            // Kill its process group first, so that its children exit too.
            _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
            drop(self.child.kill());
            drop(self.child.wait());
        }
        if thread::panicking() {
            let printed = self.printed();
            let lines: Vec<&str> = printed.lines().collect();
            let from = lines.len().saturating_sub(LOG_LINES_SHOWN);
            let head = format!("--- {} printed {} lines, the last:", self.name, lines.len());
            let shown = [&[head.as_str()], &lines[from..]].concat().join("\n    ") + "\n";
            show(&shown);
        }
    }
}

/// Creates an empty folder under `target/tmp/cases`, which is kept for inspection after a failure.
pub(crate) fn folder(case: &str) -> PathBuf {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let name = format!("{case}-{}-{number}", process::id());
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("cases").join(name);
    fs::create_dir_all(&folder).expect("make a folder for the logs");
    folder
}

/// Runs a program to completion. Returns its exit status, and its stdout followed by its stderr.
#[track_caller]
pub(crate) fn run(command: &mut Command) -> (ExitStatus, String) {
    remove_test_variables(command);
    let out = command.stdin(Stdio::null()).output();
    let out = out.unwrap_or_else(|error| panic!("run {command:?}: {error}"));
    let mut text = String::from_utf8_lossy(&out.stdout).into_owned();
    text.push_str(&String::from_utf8_lossy(&out.stderr));
    (out.status, text)
}

/// Runs a program, asserts that it succeeds, and returns its output.
#[track_caller]
pub(crate) fn run_ok(command: &mut Command) -> String {
    let (status, text) = run(command);
    assert!(status.success(), "{command:?}: {status}\n{text}");
    text
}

/// Removes the inherited `PICCOLO_*` variables, which configure the tests, from the environment of
/// our programs. A node treats each of them as a setting, and reports unknown ones.
fn remove_test_variables(command: &mut Command) {
    let ours = ["piccolo", "loadgen", "cerializer"];
    let program = Path::new(command.get_program()).file_name().unwrap_or_default();
    if !ours.iter().any(|name| program.to_string_lossy().starts_with(name)) {
        return;
    }
    let given: Vec<OsString> = command.get_envs().map(|(name, _)| name.to_owned()).collect();
    for (name, _) in env::vars_os() {
        if name.to_string_lossy().starts_with("PICCOLO_") && !given.contains(&name) {
            command.env_remove(name);
        }
    }
}

/// Sends a signal by name to a process that a test has started.
#[track_caller]
pub(crate) fn kill(signal: &str, pid: u32) {
    let pid = Pid::from_raw(pid as i32).expect("a process id");
    kill_process(pid, parse_signal(signal)).expect("signal a process");
}

#[track_caller]
fn parse_signal(signal: &str) -> Signal {
    match signal {
        "CONT" => Signal::CONT,
        "HUP" => Signal::HUP,
        "INT" => Signal::INT,
        "KILL" => Signal::KILL,
        "STOP" => Signal::STOP,
        "TERM" => Signal::TERM,
        _ => panic!("unknown signal {signal}"),
    }
}

#[expect(clippy::print_stderr, reason = "what a failed case has to say")]
pub(crate) fn show(text: &str) {
    eprint!("{text}");
}

#[test]
fn a_process_is_signalled_and_waited_for() {
    let mut reader = Command::new("sh");
    reader.args(["-c", "echo waiting; read line"]);
    let mut process = Process::start_with_stdin("sh", reader, &folder("process"));
    process.wait_for_output("waiting");
    assert!(process.exit_status().is_none());
    #[cfg(target_os = "linux")]
    assert!(process.resident_bytes() > 0);
    process.signal("TERM");
    assert!(!process.wait(HANG_TIMEOUT).success());
}

/// Unpacks an archive of `tests/data` into a new [`folder`].
pub(crate) fn unpack_fixture(name: &str) -> PathBuf {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("data/{name}.tar.gz"));
    let case = folder(name);
    run_ok(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(&case));
    case
}
