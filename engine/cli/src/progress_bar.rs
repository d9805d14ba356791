//! The progress bar of `piccolo leave` and `piccolo import`.

use indicatif::{ProgressBar, ProgressStyle};

/// Styles `bar` as `LABEL [####....] TEXT`, or as `LABEL TEXT` for 0 `columns`. The text is cut at
/// the edge of the terminal, and dropping the bar removes it.
pub(crate) fn styled(bar: ProgressBar, label: &str, columns: usize) -> ProgressBar {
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
