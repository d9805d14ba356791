//! The help of the three programs.

use std::process::Command;

use crate::harness::process::{cerializer, folder, loadgen, piccolo, run_ok};

#[test]
fn every_help_wraps_at_100_columns_in_a_pipe_and_on_a_wide_terminal() {
    for program in [piccolo(), cerializer(), loadgen()] {
        let help = |words: &[&str], columns| {
            let text = run_ok(Command::new(&program).args(words).env("COLUMNS", columns));
            assert_eq!(text.lines().find(|line| line.len() > 100), None, "{words:?}");
            text
        };
        let overview = help(&["--help"], "200");
        for name in commands(&overview) {
            help(&[name, "--help"], "");
            help(&[name, "-h"], "200");
        }
    }
}

#[test]
fn the_commands_of_piccolo_are_grouped_with_dev_first() {
    let overview = run_ok(Command::new(piccolo()).arg("--help"));
    assert!(overview.contains("\n\nTry it:\n  dev "), "{overview}");
    let pages = folder("help-pages");
    run_ok(Command::new(piccolo()).arg("man").arg(&pages));
    let files = std::fs::read_dir(pages).unwrap().map(|file| file.unwrap().file_name());
    let files: Vec<_> = files.map(|name| name.into_string().unwrap()).collect();
    let with_page = files.iter().filter_map(|it| it.strip_prefix("piccolo-")?.strip_suffix(".1"));
    let listed = commands(&overview);
    let has_parent = |name: &str| listed.iter().any(|it| name.starts_with(&format!("{it}-")));
    let mut expected: Vec<_> = with_page.filter(|name| !has_parent(name)).collect();
    let mut listed = listed.clone();
    expected.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, expected);
}

/// The commands that a program's help lists, except `help`.
fn commands(overview: &str) -> Vec<&str> {
    let list = overview.split_once("Usage: ").unwrap().1.split_once("\nOptions:").unwrap().0;
    let names = list.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let names: Vec<_> = names.filter(|name| !["", "help"].contains(name)).collect();
    assert!(!names.is_empty(), "{overview}");
    names
}
