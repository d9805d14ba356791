//! Bar charts of one figure for several targets: in a page, or together in a standalone SVG image.

use super::lines::SERIES_STYLES;
use super::text::{each, escape};
use crate::compare::MedianAndRange;

/// Sizes in pixels.
const HEADING_HEIGHT: usize = 44;
const ROW_HEIGHT: usize = 42;
const IMAGE_WIDTH: usize = 880;
const IMAGE_MARGIN: usize = 28;
const NOTE_HEIGHT: usize = 18;
/// What fits beside a value in the narrowest chart, and in a line of the image.
const NAME_CHARACTERS_MAX: usize = 22;
const NOTE_CHARACTERS_MAX: usize = 125;

#[derive(Debug)]
pub(super) struct BarChart {
    pub(super) title: &'static str,
    pub(super) caption: &'static str,
    pub(super) bars: Vec<Bar>,
}

/// A bar up to the median, with a whisker over the range.
#[derive(Debug)]
pub(super) struct Bar {
    pub(super) name: String,
    pub(super) value: Option<MedianAndRange>,
    pub(super) label: String,
}

impl BarChart {
    /// The chart as an element of a page.
    pub(super) fn render(&self) -> String {
        let (height, shapes) = (self.height(), self.shapes());
        format!("<figure><svg width=\"100%\" height=\"{height}\">{shapes}</svg></figure>\n")
    }

    fn height(&self) -> usize {
        HEADING_HEIGHT + ROW_HEIGHT * self.bars.len()
    }

    fn shapes(&self) -> String {
        let values = self.bars.iter().filter_map(|bar| bar.value);
        let max = values.map(|value| value.most).fold(f64::MIN_POSITIVE, f64::max);
        let rows = each(self.bars.iter().enumerate(), |(index, bar)| bar.shapes(index, max));
        format!(
            "<text class=\"heading\" y=\"15\">{}</text>\
             <text class=\"soft\" y=\"33\">{}</text>{rows}",
            self.title, self.caption
        )
    }
}

impl Bar {
    fn shapes(&self, index: usize, max: f64) -> String {
        let bar = each(self.value, |MedianAndRange { median, least, most }| {
            let [median, least, most] = [median, least, most].map(|value| 100.0 * value / max);
            format!(
                "<rect class=\"s{}\" y=\"21\" width=\"{median:.2}%\" height=\"14\" rx=\"2\"/>\
                 <line class=\"range\" x1=\"{least:.2}%\" x2=\"{most:.2}%\" y1=\"28\" y2=\"28\"/>",
                index % SERIES_STYLES
            )
        });
        format!(
            "<g transform=\"translate(0 {})\"><text y=\"15\">{}</text>\
             <text class=\"strong\" x=\"100%\" y=\"15\" text-anchor=\"end\">{}</text>{bar}</g>",
            HEADING_HEIGHT + ROW_HEIGHT * index,
            shortened(&self.name, NAME_CHARACTERS_MAX),
            escape(&self.label)
        )
    }
}

/// An SVG document with `charts` in a grid and `notes` below. It has an opaque background, because
/// an image cannot know the color of the page around it.
pub(super) fn image(title: &str, charts: &[BarChart], notes: &[String]) -> String {
    let columns = if charts.len().is_multiple_of(3) { 3 } else { 2 };
    let column_width = (IMAGE_WIDTH - IMAGE_MARGIN) / columns;
    let row_height = charts.first().map_or(0, BarChart::height) + IMAGE_MARGIN;
    let panels = each(charts.iter().enumerate(), |(at, chart)| {
        let x = IMAGE_MARGIN + at % columns * column_width;
        let y = IMAGE_MARGIN + at / columns * row_height;
        let width = column_width - IMAGE_MARGIN;
        format!("<svg x=\"{x}\" y=\"{y}\" width=\"{width}\">{}</svg>\n", chart.shapes())
    });
    let notes_y = IMAGE_MARGIN + charts.len().div_ceil(columns) * row_height;
    let height = notes_y + NOTE_HEIGHT * notes.len();
    let notes = each(notes.iter().enumerate(), |(at, note)| {
        let (y, note) = (notes_y + NOTE_HEIGHT * at, shortened(note, NOTE_CHARACTERS_MAX));
        format!("<text class=\"soft\" x=\"{IMAGE_MARGIN}\" y=\"{y}\">{note}</text>\n")
    });
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{IMAGE_WIDTH}\" height=\"{height}\" \
         viewBox=\"0 0 {IMAGE_WIDTH} {height}\" role=\"img\">\n<title>{}</title>\n\
         <style>{}</style>\n\
         <rect class=\"card\" x=\".5\" y=\".5\" width=\"{}\" height=\"{}\" rx=\"8\"/>\n\
         {panels}{notes}</svg>\n",
        escape(title),
        include_str!("charts.css"),
        IMAGE_WIDTH - 1,
        height - 1
    )
}

/// Escapes `text`. SVG does not wrap text, so a long one loses its middle.
fn shortened(text: &str, characters_max: usize) -> String {
    let mut characters: Vec<char> = text.chars().collect();
    if characters.len() > characters_max {
        characters.splice(characters_max / 2..=characters.len() - characters_max / 2, ['\u{2026}']);
    }
    escape(&String::from_iter(characters))
}
