//! Runs the examples from the pages of the guide, and checks that they behave as described.
//!
//! The pages on REST are run by `tests/suites/rest/test_guide.py`.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use piccolo_ring::placement::{Candidate, Placement};
use piccolo_schema::ids::{NodeId, Slot};

use crate::harness::process::{MARKER_VARIABLE, folder, piccolo, run_ok};
use crate::harness::{Admin, HANG_TIMEOUT, Process, until};

/// The examples of a page: every line of its untagged code blocks, with continuation lines joined.
/// A comment, which follows two spaces, is cut off.
fn examples(page: &str) -> Vec<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ has a parent");
    let text = fs::read_to_string(root.join("docs").join(page)).expect("read the page");
    let (mut found, mut inside, mut open) = (Vec::<String>::new(), false, false);
    for line in text.replace("\\\n", " ").lines() {
        if line.starts_with("```") {
            inside = !inside;
            open = inside && line == "```";
        } else if inside && open {
            let command = line.split("  ").next().unwrap_or(line);
            // A continued line begins with spaces of its own.
            let command = if line.starts_with("piccolo serve") { line } else { command };
            found.push(command.split_whitespace().collect::<Vec<_>>().join(" "));
        }
    }
    found.retain(|command| !command.is_empty());
    found
}

/// A `PATH` in which our programs come first.
pub(crate) fn path_with_programs() -> String {
    let programs = piccolo().parent().map(PathBuf::from).expect("a program has a folder");
    format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default())
}

/// Runs a command as a shell would, with our programs in its path.
fn shell(command: &str, folder: &Path) -> Command {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", &format!("exec {command}")])
        .env("PATH", path_with_programs())
        .env(MARKER_VARIABLE, folder);
    shell.current_dir(folder);
    shell
}

/// The admin address in a command line.
fn admin(command: &str) -> Admin {
    let address = command.split_once("--admin ").and_then(|(_, rest)| rest.split(' ').next());
    let address: Option<SocketAddr> = address.and_then(|address| address.parse().ok());
    Admin(address.expect("the example names its admin address"))
}

#[test]
#[ignore = "needs curl and the default ports"]
fn the_getting_started_examples_work() {
    let folder = folder("guide");
    let examples = examples("start/getting-started.md");
    let with = |start: &str| -> Vec<&String> {
        examples.iter().filter(|line| line.starts_with(start)).collect()
    };

    assert_eq!(with("cargo run --profile quick -- dev").len(), 1);
    let mut dev = Process::start_with_stdin("dev", shell("piccolo dev", &folder), &folder);
    dev.wait_for_output("Ctrl-C ends it.");
    assert!(dev.printed().starts_with("Watch the cluster at http://127.0.0.1:7381/\n"));
    let tries = [with("piccolo call"), with("curl http://127.0.0.1:8080")].concat();
    assert!(tries.len() >= 4, "{examples:?}");
    for command in tries {
        let output = run_ok(&mut shell(command, &folder));
        let expected = ["OK", "good day", "greeting"];
        assert!(expected.iter().any(|text| output.starts_with(text)), "{command} said {output}");
    }
    let demo = self::examples("../README.md");
    let demo = demo.iter().filter(|line| !line.starts_with("cargo "));
    let run = |line: &String| {
        let line = format!("{} 2>/dev/null", line.trim_start_matches("target/quick/"));
        run_ok(&mut shell(&line, &folder))
    };
    assert_eq!(demo.map(run).collect::<Vec<_>>(), ["OK\n", "Lisbon\n", "Lisbon"]);
    for query in ["status", "members", "ring", "locate", "moves"] {
        let command = with(&format!("piccolo {query}"))[0];
        assert!(!run_ok(&mut shell(command, &folder)).trim().is_empty(), "{command} said nothing");
    }
    for (start, outcome) in [
        ("load", "clients send"),
        // A failover can end before node-2 is suspected. `heal` would then change no state.
        ("cut", "node-2 is declared dead"),
        ("heal", "node-2 is alive"),
        ("pause", "node-2 runs again"),
        ("kill", "node-2 has exited"),
        ("restart", "node-2 is ready"),
        ("add", "node-4 is ready"),
        ("leave", "node-3 has left"),
    ] {
        let typed = with(start).first().map(|line| format!("{line}\n")).expect("an example");
        fs::write(format!("/proc/{}/fd/0", dev.pid()), typed).unwrap();
        dev.wait_for_output(outcome);
    }
    dev.signal_group("INT");
    assert!(dev.wait(HANG_TIMEOUT).success(), "{}", dev.printed());

    let mut nodes = Vec::new();
    for command in with("piccolo serve") {
        if command.ends_with("...") {
            continue;
        }
        let name = format!("node-{}", nodes.len());
        nodes.push(Process::start(&name, shell(command, &folder), &folder));
        until(HANG_TIMEOUT, &format!("{name} is ready"), || admin(command).ready());
    }
    assert_eq!(nodes.len(), 3, "{examples:?}");
    for command in with("piccolo leave") {
        run_ok(&mut shell(command, &folder));
    }
    let left = nodes.pop().map(|mut node| node.wait(HANG_TIMEOUT));
    assert!(left.is_some_and(|status| status.success()));
}

#[test]
fn the_config_file_of_the_guide_is_valid() {
    let folder = folder("guide-file");
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ has a parent");
    let text = fs::read_to_string(root.join("docs/reference/configuration.md")).unwrap();
    let (_, rest) = text.split_once("```toml\n").expect("a file");
    let (file, _) = rest.split_once("```").expect("the end of the file");
    let path = folder.join("piccolo.toml");
    fs::write(&path, file).unwrap();
    let command = format!("piccolo serve --config {} --print-config", path.display());
    let output = run_ok(&mut shell(&command, &folder));
    for wanted in ["name = \"anna\"", "max-memory = \"4g\"", "expect = 3"] {
        assert!(output.contains(wanted), "{output}");
    }
}

#[test]
fn the_memory_table_of_the_guide_matches_the_ring_with_one_node_down() {
    let percent = |nodes: usize| {
        let candidate = |at: usize| Candidate {
            name: format!("db{at}"),
            id: NodeId(at as u128),
            zone: String::new(),
            weight: 1,
        };
        let others: Vec<_> = (1..nodes).map(candidate).collect();
        let replicas = Placement::new(&others, 3).owners(Slot::default()).len();
        format!("{} %", (100 * replicas).div_ceil(others.len()))
    };
    assert_eq!(percent(3), percent(4));
    let row = [4, 5, 7, 10].map(percent).join(" | ");
    assert!(include_str!("../../docs/operations/operating.md").contains(&row), "{row}");
}
