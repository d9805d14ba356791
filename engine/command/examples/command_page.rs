//! Prints the guide's command reference: `cargo run -p piccolo-command --example command_page`.
//! Append `> docs/reference/commands.md` to update the page.

use std::io::Write as _;

fn main() -> std::io::Result<()> {
    std::io::stdout().write_all(piccolo_command::page::page().as_bytes())
}
