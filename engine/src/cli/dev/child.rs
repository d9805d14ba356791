//! What `piccolo dev` starts: nodes, which are processes of this same program, and cerializer.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use log::LevelFilter;

use super::DevFlags;
use super::ports::Ports;
use crate::cli::error::CliError;

/// Bytes of a line of a node's output at most; longer ones are broken.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// A process that was started.
#[derive(Debug)]
pub(super) struct Child {
    /// Its name.
    pub(super) name: String,
    /// Where it says by HTTP whether it is ready.
    pub(super) health: SocketAddr,
    process: std::process::Child,
    is_hushed: Arc<AtomicBool>,
}

/// What is to be started.
#[derive(Debug)]
pub(super) struct Plan {
    /// For people.
    pub(super) name: String,
    pub(super) program: PathBuf,
    pub(super) arguments: Vec<String>,
    /// Where it will say by HTTP whether it is ready.
    pub(super) health: SocketAddr,
}

impl Plan {
    /// The node of that index, which creates the cluster if it has no `seed`.
    pub(super) fn node(
        index: usize,
        ports: Ports,
        seed: Option<SocketAddr>,
        flags: &DevFlags,
    ) -> Result<Self, CliError> {
        let name = format!("node-{}", index + 1);
        let mut arguments = arguments(&name, ports, seed, flags);
        arguments
            .extend(directory(index, flags).map(|path| format!("--data-dir={}", path.display())));
        Ok(Self { name, program: this_program()?, arguments, health: ports.admin() })
    }

    /// REST in front of nodes with these ports; `None` if the program is not beside this one.
    pub(super) fn cerializer(
        listen: SocketAddr,
        nodes: &[Ports],
        level: LevelFilter,
    ) -> Result<Option<Self>, CliError> {
        let program = this_program()?.with_file_name("cerializer");
        let addresses: Vec<String> = nodes.iter().map(|node| node.client().to_string()).collect();
        let arguments = vec![
            format!("--listen={listen}"),
            format!("--nodes={}", addresses.join(",")),
            format!("--log-level={level}"),
        ];
        let name = "cerializer".to_owned();
        Ok(program.is_file().then_some(Self { name, program, arguments, health: listen }))
    }
}

fn this_program() -> Result<PathBuf, CliError> {
    let failed = |error| CliError::System { what: "find this program", error };
    std::env::current_exe().map_err(failed)
}

impl Child {
    /// Starts it. Its output is shown line by line; `ended` is called when that ends, with whether
    /// there was any.
    pub(super) fn start(
        plan: Plan,
        ended: impl FnOnce(bool) + Send + 'static,
    ) -> Result<Self, CliError> {
        let failed = |error| CliError::System { what: "start a process", error };
        let Plan { name, program, arguments, health } = plan;
        let (output, its_output) = std::io::pipe().map_err(failed)?;
        let mut command = Command::new(program);
        command
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(its_output.try_clone().map_err(failed)?)
            .stderr(its_output)
            // Ctrl-C goes to a whole group: the nodes hear it from us, once.
            .process_group(0);
        for (variable, _) in std::env::vars_os() {
            if is_withheld(&variable.to_string_lossy()) {
                command.env_remove(&variable);
            }
        }
        let process = command.spawn().map_err(failed)?;
        // Here drops our end of its output, so that reading ends when the node does.
        drop(command);
        let is_hushed = Arc::default();
        let (prefix, hushed) = (name.clone(), Arc::clone(&is_hushed));
        let copy = move || ended(show(output, &prefix, &hushed));
        std::thread::Builder::new().name(name.clone()).spawn(copy).map_err(failed)?;
        Ok(Self { name, health, process, is_hushed })
    }

    /// Whether the process has not ended yet.
    pub(super) fn is_running(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
    }

    /// Its warnings are not shown from here on; errors are.
    pub(super) fn hush(&self) {
        self.is_hushed.store(true, Relaxed);
    }

    /// Asks it to stop. The shell has the only `kill` that is everywhere and needs no unsafe
    /// code. The id is ours until it is waited for, so no other process can have it.
    pub(super) fn terminate(&mut self) {
        let id = self.process.id().to_string();
        let sent = Command::new("sh").args(["-c", "kill -TERM \"$0\"", &id]).status();
        if !sent.is_ok_and(|status| status.success()) {
            self.kill();
        }
    }

    /// Ends it now, if it has not ended.
    pub(super) fn kill(&mut self) {
        // It fails only for one that has ended.
        self.process.kill().unwrap_or_default();
    }

    /// Waits for its end, and says how it ended if not in good order.
    pub(super) fn wait(&mut self) -> Result<(), String> {
        match self.process.wait() {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => Err(status.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Where the node of that index keeps its keys. One that a single node has used stays the first's.
pub(super) fn directory(index: usize, flags: &DevFlags) -> Option<PathBuf> {
    let all = flags.data_dir.as_ref()?;
    let is_own = index == 0 && all.join("node").is_file();
    Some(if is_own { all.clone() } else { all.join(format!("node-{}", index + 1)) })
}

fn arguments(name: &str, ports: Ports, seed: Option<SocketAddr>, flags: &DevFlags) -> Vec<String> {
    let mut arguments = vec![
        "serve".to_owned(),
        format!("--name={name}"),
        format!("--client={}", ports.client()),
        format!("--cluster-client={}", ports.cluster_client()),
        format!("--peer={}", ports.peer()),
        format!("--admin={}", ports.admin()),
        format!("--shards={}", flags.shards),
        format!("--pin={}", flags.pin),
        format!("--log-level={}", flags.log_level),
        // No client has to be spared while the slots are first shared out.
        "--move-steps-per-second=0".to_owned(),
        "--move-slots-max=1024".to_owned(),
    ];
    arguments.push(seed.map_or_else(|| "--create".into(), |seed| format!("--join={seed}")));
    arguments
}

/// Copies a node's output to standard error, each line behind the node's name, and says whether
/// there was any.
fn show(output: impl Read, name: &str, is_hushed: &AtomicBool) -> bool {
    let mut output = BufReader::new(output);
    let mut line = Vec::new();
    let mut spoke = false;
    loop {
        line.clear();
        match output.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line) {
            Ok(0) | Err(_) => return spoke,
            Ok(_) => {
                spoke = true;
                let text = String::from_utf8_lossy(&line);
                if is_hushed.load(Relaxed) && text.split(' ').nth(1) == Some("WARN") {
                    continue;
                }
                let shown = format!("{name} | {}\n", text.trim_end());
                // Read on even if nobody listens, or the node would wait for us for ever.
                std::io::stderr().write_all(shown.as_bytes()).unwrap_or_default();
            }
        }
    }
}

/// Settings would upset the plan, but for the web pages that may ask.
fn is_withheld(variable: &str) -> bool {
    let is_setting = variable.starts_with("PICCOLO_") || variable.starts_with("CERIALIZER_");
    is_setting && variable != "CERIALIZER_CORS_ORIGINS"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_words_are_spoken_of_only_where_there_were_some() {
        let told = |output: &[u8]| {
            let (node, status) = ("node-2".into(), "exit status: 1".into());
            let spoke = show(output, "node-2", &AtomicBool::new(false));
            CliError::NodeEnded { node, status, spoke }.to_string()
        };
        let plain = "node-2 ended by itself (exit status: 1)";
        assert_eq!(told(b""), plain);
        assert_eq!(told(b"so long\n"), format!("{plain}: its last words are above"));
        assert_eq!(told(b"so lo"), format!("{plain}: its last words are above"));
    }

    #[test]
    fn of_all_settings_only_the_origins_are_passed_on() {
        let variables = ["PICCOLO_JOIN", "CERIALIZER_TOKEN", "CERIALIZER_CORS_ORIGINS", "PATH"];
        assert_eq!(variables.map(is_withheld), [true, true, false, false]);
    }
}
