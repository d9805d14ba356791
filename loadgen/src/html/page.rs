//! The document and its blocks of text. Each function escapes its text, and returns markup.

use super::environment::Environment;
use super::text::{each, escape};

/// The whole page around `blocks` of markup. Its policy forbids scripts and all loading.
pub(super) fn document(
    title: &str,
    subtitle: &str,
    blocks: &[String],
    environment: &Environment,
) -> String {
    let Environment { command_line, machine } = environment;
    let [title, subtitle, command_line, machine] =
        [title, subtitle, command_line, machine].map(escape);
    let head = include_str!("head.html");
    let style = concat!(include_str!("charts.css"), include_str!("page.css"));
    let (blocks, version) = (blocks.concat(), env!("CARGO_PKG_VERSION"));
    format!(
        r#"<!DOCTYPE html>
<html lang="en"><head>{head}<title>{title}</title><style>{style}</style></head>
<body><header><h1>{title}</h1><p class="soft">{subtitle}</p></header>
{blocks}<section><h2>Environment</h2><dl class="facts">
<dt>Command line</dt><dd><code>{command_line}</code></dd>
<dt>Machine that ran loadgen {version}</dt><dd>{machine}</dd></dl></section></body></html>
"#
    )
}

/// Blocks of markup side by side, as far as they fit.
pub(super) fn row(blocks: impl IntoIterator<Item = String>) -> String {
    format!("<div class=\"row\">{}</div>\n", String::from_iter(blocks))
}

/// The outcome of the run.
pub(super) fn banner(is_good: bool, heading: &str, details: &[String]) -> String {
    let class = if is_good { "good" } else { "bad" };
    let details = each(details, |detail| format!("<p>{}</p>", escape(detail)));
    format!("<section class=\"{class}\"><h2>{}</h2>{details}</section>\n", escape(heading))
}

/// Headline figures, each with its name.
pub(super) fn tiles(figures: &[(&'static str, String)]) -> String {
    let tiles = each(figures, |(name, value)| {
        format!("<div><dt>{name}</dt><dd>{}</dd></div>", escape(value))
    });
    format!("<dl class=\"tiles\">{tiles}</dl>\n")
}

/// A list; nothing if there are no `items`.
pub(super) fn list(title: &'static str, items: &[String]) -> String {
    if items.is_empty() {
        return String::new();
    }
    let items = each(items, |item| format!("<li>{}</li>", escape(item)));
    format!("<section><h2>{title}</h2><ul>{items}</ul></section>\n")
}

/// A table; nothing if there are no `rows`.
pub(super) fn table(
    title: &'static str,
    head: &[&str],
    rows: impl IntoIterator<Item = Vec<String>>,
) -> String {
    let rows = each(rows, |row| {
        format!("<tr>{}</tr>\n", each(row, |cell| format!("<td>{}</td>", escape(&cell))))
    });
    if rows.is_empty() {
        return rows;
    }
    let head = each(head, |cell| format!("<th>{}</th>", escape(cell)));
    format!(
        "<section><h2>{title}</h2><div class=\"scroll\" tabindex=\"0\"><table>\
         <thead><tr>{head}</tr></thead><tbody>{rows}</tbody></table></div></section>\n"
    )
}
