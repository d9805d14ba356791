//! The progress bar of `piccolo leave` and `piccolo import`.

use std::ffi::OsStr;

use console::Term;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::terminal::is_ansi_term;

/// The limit on a bar's redraw rate: the default of indicatif.
const REDRAWS_PER_SECOND: u8 = 20;

/// Where a bar is drawn: on `stream` if it is a terminal that is not dumb, else nowhere. The
/// targets of indicatif itself are also hidden if `TERM` is unset.
pub(crate) fn draw_target(stream: Term) -> ProgressDrawTarget {
    let is_terminal = stream.is_term();
    draw_target_for_terminal(stream, is_terminal, std::env::var_os("TERM").as_deref())
}

fn draw_target_for_terminal(
    stream: Term,
    is_terminal: bool,
    term: Option<&OsStr>,
) -> ProgressDrawTarget {
    if is_terminal && is_ansi_term(term) {
        ProgressDrawTarget::term_like_with_hz(Box::new(stream), REDRAWS_PER_SECOND)
    } else {
        ProgressDrawTarget::hidden()
    }
}

/// Styles `bar` as `LABEL [####....] TEXT`, or as `LABEL TEXT` for 0 `columns`. The text is cut at
/// the edge of the terminal, and dropping the bar removes it.
pub(crate) fn apply_bar_style(bar: ProgressBar, label: &str, columns: usize) -> ProgressBar {
    let gauge = if columns == 0 { String::new() } else { format!(" [{{bar:{columns}}}]") };
    let style = ProgressStyle::with_template(&format!("{{prefix}}{gauge} {{wide_msg}}"));
    let style = style.expect("the template is valid").progress_chars("#.");
    bar.with_style(style).with_prefix(label.to_owned())
}

/// Redraws `bar`. The caller limits the rate.
pub(crate) fn draw(bar: &ProgressBar, done: u64, total: u64, text: String) {
    bar.update(|state| {
        state.set_len(total);
        state.set_pos(done);
    });
    bar.set_message(text);
    bar.force_draw();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_terminal_but_a_dumb_one_gets_a_bar() {
        let has_bar = |is_terminal, term: Option<&str>| {
            !draw_target_for_terminal(Term::buffered_stderr(), is_terminal, term.map(OsStr::new))
                .is_hidden()
        };
        let terms = [None, Some("xterm"), Some("dumb")];
        assert_eq!(terms.map(|term| has_bar(true, term)), [true, true, false]);
        assert_eq!(terms.map(|term| has_bar(false, term)), [false; 3]);
    }
}
