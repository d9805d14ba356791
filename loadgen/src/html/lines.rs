//! A line chart. Positions are percentages, so it fits any width and its text keeps its size.

use super::axis::Axis;
use super::text::{each, escape};

/// The number of series that `charts.css` has a color and a dash pattern for.
pub(super) const SERIES_STYLES: usize = 6;
/// A line with more points has dots only where a point has no neighbor.
const DOTTED_POINTS_MAX: usize = 24;

#[derive(Debug)]
pub(super) struct LineChart {
    pub(super) title: &'static str,
    /// What the axes show.
    pub(super) caption: &'static str,
    pub(super) x: Axis,
    pub(super) y: Axis,
    pub(super) lines: Vec<Line>,
    pub(super) marks: Vec<Mark>,
}

/// One series. A point without a value interrupts the line.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) name: String,
    pub(super) points: Vec<(f64, Option<f64>)>,
}

/// An annotation on the x axis.
#[derive(Clone, Debug)]
pub(super) enum Mark {
    /// A shaded range.
    Gap { from: f64, to: f64, label: String },
    /// A cross on the axis.
    Errors { at: f64, label: String },
    /// A vertical line, and a bar for its duration in a row with its label.
    Event { from: f64, to: f64, label: String, row: usize },
    /// A vertical line.
    Rule { at: f64, label: String },
}

/// The y values of all `lines`.
pub(super) fn values(lines: &[Line]) -> impl Iterator<Item = f64> {
    lines.iter().flat_map(|line| &line.points).filter_map(|(_, y)| *y)
}

impl LineChart {
    pub(super) fn render(&self) -> String {
        let Self { title, caption, .. } = self;
        let (legend, grid) = (self.legend(), self.grid());
        let lines = each(self.lines.iter().enumerate(), |(at, line)| self.line(at, line));
        let marks = each(&self.marks, |mark| self.mark(mark));
        format!(
            "<figure><h2>{title}</h2><p class=\"soft\">{caption}</p>\
             <ul class=\"legend\">{legend}</ul><div class=\"plot\">\
             <svg role=\"img\" aria-label=\"{title}\">{grid}{lines}{marks}</svg></div></figure>\n"
        )
    }

    fn legend(&self) -> String {
        let item = |symbol: &str, name: &str| {
            format!("<li><svg aria-hidden=\"true\">{symbol}</svg>{}</li>", escape(name))
        };
        let mut items = each(self.lines.iter().enumerate(), |(at, line)| {
            let style = at % SERIES_STYLES;
            item(&format!(r#"<path class="line s{style}" d="M0 6H26"/>"#), &line.name)
        });
        if self.marks.iter().any(|mark| matches!(mark, Mark::Gap { .. })) {
            items += &item(r#"<rect class="gap" width="26" height="12"/>"#, "gap");
        }
        if self.marks.iter().any(|mark| matches!(mark, Mark::Errors { .. })) {
            items += &item(r#"<path class="errors" d="M14 2l8 8m0-8l-8 8"/>"#, "errors");
        }
        items
    }

    fn grid(&self) -> String {
        let rows = each(&self.y.ticks, |(value, label)| {
            let y = 100.0 - self.y.percent(*value);
            format!(
                "<line class=\"grid\" x2=\"100%\" y1=\"{y:.2}%\" y2=\"{y:.2}%\"/>\
                 <text class=\"soft\" x=\"-8\" y=\"{y:.2}%\" dy=\"4\" text-anchor=\"end\">\
                 {label}</text>"
            )
        });
        rows + &each(&self.x.ticks, |(value, label)| {
            let x = self.x.percent(*value);
            format!(
                "<line class=\"grid\" x1=\"{x:.2}%\" x2=\"{x:.2}%\" y1=\"100%\" y2=\"103%\"/>\
                 <text class=\"soft\" x=\"{x:.2}%\" y=\"100%\" dy=\"21\" text-anchor=\"middle\">\
                 {label}</text>"
            )
        })
    }

    fn line(&self, index: usize, line: &Line) -> String {
        let position =
            |(x, y): &(f64, Option<f64>)| Some((self.x.percent(*x), 100.0 - self.y.percent((*y)?)));
        let positions: Vec<_> = line.points.iter().map(position).collect();
        let parts = || positions.split(Option::is_none).filter(|part| !part.is_empty());
        let path = each(parts(), |part| {
            format!("M{}", each(part.iter().flatten(), |(x, y)| format!("{x:.2},{y:.2} ")))
        });
        let dotted = parts().filter(|part| part.len() == 1 || positions.len() <= DOTTED_POINTS_MAX);
        let dots = each(dotted.flatten().flatten(), |(x, y)| {
            format!(r#"<circle cx="{x:.2}%" cy="{y:.2}%" r="3"/>"#)
        });
        format!(
            "<g class=\"s{}\"><title>{}</title>\
             <svg viewBox=\"0 0 100 100\" preserveAspectRatio=\"none\">\
             <path class=\"line\" d=\"{path}\"/></svg>{dots}</g>",
            index % SERIES_STYLES,
            escape(&line.name)
        )
    }

    fn mark(&self, mark: &Mark) -> String {
        match mark {
            Mark::Gap { from, to, label } => {
                let (x, end) = (self.x.percent(*from), self.x.percent(*to));
                let (width, label) = (end - x, label_above(x.midpoint(end), label));
                format!(
                    r#"<rect class="gap" x="{x:.2}%" width="{width:.2}%" height="100%"/>{label}"#
                )
            }
            Mark::Errors { at, label } => format!(
                "<svg x=\"{:.2}%\" y=\"100%\"><path class=\"errors\" d=\"M-4-4l8 8m0-8l-8 8\">\
                 <title>{}</title></path></svg>",
                self.x.percent(*at),
                escape(label)
            ),
            Mark::Event { from, to, label, row } => {
                let (x, y) = (self.x.percent(*from), 18 * *row as i64);
                let (width, label) = (self.x.percent(*to).min(100.0) - x, escape(label));
                let (dx, anchor) = if x < 75.0 { (4, "start") } else { (-4, "end") };
                format!(
                    "<line class=\"rule\" x1=\"{x:.2}%\" x2=\"{x:.2}%\" y1=\"{}\" y2=\"100%\"/>\
                     <rect class=\"event\" x=\"{x:.2}%\" width=\"{width:.2}%\" y=\"{}\" \
                     height=\"3\"/>\
                     <text class=\"strong halo\" x=\"{x:.2}%\" dx=\"{dx}\" y=\"{}\" \
                     text-anchor=\"{anchor}\">{label}</text>",
                    y - 16,
                    y - 2,
                    y - 6
                )
            }
            Mark::Rule { at, label } => {
                let x = self.x.percent(*at);
                let label = label_above(x, label);
                format!(r#"<line class="rule" x1="{x:.2}%" x2="{x:.2}%" y2="100%"/>{label}"#)
            }
        }
    }
}

fn label_above(x: f64, label: &str) -> String {
    let anchor = match x {
        ..15.0 => "start",
        85.0.. => "end",
        _ => "middle",
    };
    let label = escape(label);
    format!(r#"<text class="strong" x="{x:.2}%" y="-7" text-anchor="{anchor}">{label}</text>"#)
}
