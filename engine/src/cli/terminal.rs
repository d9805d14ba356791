//! What the standard output can show.

use std::io::IsTerminal;

/// Whether it understands the escape sequences of ANSI.
pub fn is_capable() -> bool {
    std::io::stdout().is_terminal() && std::env::var_os("TERM").is_none_or(|term| term != "dumb")
}

/// Whether colours are welcome there, too (source: no-color.org).
pub fn is_coloured() -> bool {
    is_capable() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}
