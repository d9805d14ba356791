//! Checks that the guide's command reference matches the command table.

#[test]
fn the_page_of_commands_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/commands.md");
    let page = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        page == piccolo_command::page::page(),
        "docs/reference/commands.md is out of date; from the root of the project: cargo run -p \
         piccolo-command --example command_page > docs/reference/commands.md"
    );
}
