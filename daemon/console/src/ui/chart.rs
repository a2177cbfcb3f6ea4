//! Charts over time. The marks are one SVG that stretches; axes and legend are text around it, so they keep their size.

use super::text;
use maud::{Markup, Render, html};
use std::fmt::Write as _;

/// Units of the SVG's height, and of the width of one slot of time.
const HEIGHT: u64 = 1_000;
const SLOT: usize = 10;

pub struct Series {
    pub name: String,
    /// Which of the style sheet's six colours.
    pub colour: usize,
    /// One for each slot, the oldest first; `None`: nothing was measured.
    pub values: Vec<Option<u64>>,
    /// Stands beside the name in the legend.
    pub summary: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Marks {
    StackedBars,
    Lines,
}

pub struct Chart<'a> {
    /// What a screen reader says.
    pub about: &'a str,
    pub marks: Marks,
    pub series: &'a [Series],
    pub slot_s: u64,
    pub format: fn(u64) -> String,
    /// The top of the axis when all values are smaller.
    pub top_min: u64,
}

impl Chart<'_> {
    fn slots(&self) -> usize {
        let lengths = self.series.iter().map(|series| series.values.len());
        lengths.max().unwrap_or(0)
    }

    fn values(&self, slot: usize) -> impl Iterator<Item = u64> {
        let values = self.series.iter();
        values.map(move |series| series.values.get(slot).copied().flatten().unwrap_or(0))
    }

    /// A round number that no mark exceeds, and whose half is round too.
    fn top(&self) -> u64 {
        let height = |slot| match self.marks {
            Marks::StackedBars => self.values(slot).sum(),
            Marks::Lines => self.values(slot).max().unwrap_or(0),
        };
        let highest = (0..self.slots()).map(height).max().unwrap_or(0);
        let highest = highest.max(self.top_min).max(2);
        let unit = 10_u64.pow(highest.ilog10());
        let steps = [2, 4, 6, 8, 10].map(|step| unit.saturating_mul(step));
        let tops = std::iter::once(unit).chain(steps);
        tops.into_iter()
            .find(|top| *top >= highest)
            .unwrap_or(highest)
    }

    fn bars(&self, index: usize, top: u64) -> String {
        let mut path = String::new();
        for slot in 0..self.slots() {
            let below: u64 = self.values(slot).take(index).sum();
            if let Some(value @ 1..) = self.values(slot).nth(index) {
                let (from, to) = (y(below, top), y(below + value, top));
                // The smallest count is still seen.
                let to = to.min(from.saturating_sub(12));
                let _ = write!(path, "M{} {from}V{to}h7V{from}z", slot * SLOT + 1);
            }
        }
        path
    }

    fn tip(&self, slot: usize, labels: &[String]) -> String {
        let ago = || before((self.slots() - 1 - slot) as u64 * self.slot_s);
        let mut tip = labels.get(slot).cloned().unwrap_or_else(ago);
        for (series, value) in self.series.iter().zip(self.values(slot)) {
            if value > 0 {
                let _ = write!(tip, "\n{}: {}", text(&series.name), (self.format)(value));
            }
        }
        tip
    }
}

fn y(value: u64, top: u64) -> u64 {
    HEIGHT - (value.saturating_mul(HEIGHT) / top).min(HEIGHT)
}

/// The line through the values, which is broken where nothing was measured, and the area below it.
fn line(values: &[Option<u64>], top: u64) -> (String, String) {
    let (mut line, mut area, mut slot) = (String::new(), String::new(), 0);
    for run in values.split(Option::is_none) {
        let x = |at: usize| (slot + at) * SLOT + SLOT / 2;
        let points = run.iter().flatten().enumerate();
        let points: Vec<_> = points
            .map(|(at, value)| format!("{} {}", x(at), y(*value, top)))
            .collect();
        if !points.is_empty() {
            let points = points.join(" ");
            let _ = write!(line, "M{points}h.1");
            let _ = write!(area, "M{} {HEIGHT} {points}V{HEIGHT}z", x(0));
        }
        slot += run.len() + 1;
    }
    (line, area)
}

fn before(seconds: u64) -> String {
    match seconds {
        0 => "now".to_owned(),
        7_200.. if seconds.is_multiple_of(3_600) => format!("{} h ago", seconds / 3_600),
        7_200.. => format!("{} h {} min ago", seconds / 3_600, seconds / 60 % 60),
        _ if seconds.is_multiple_of(60) => format!("{} min ago", seconds / 60),
        _ => format!("{seconds} s ago"),
    }
}

impl Render for Chart<'_> {
    fn render(&self) -> Markup {
        self.with_labels(&[])
    }
}

impl Chart<'_> {
    /// `labels` name the slots. Without them, the last slot is now.
    pub fn with_labels(&self, labels: &[String]) -> Markup {
        let (slots, top) = (self.slots(), self.top());
        let (width, seconds) = (slots.max(1) * SLOT, slots as u64 * self.slot_s);
        html! {
            figure.chart {
                div.y aria-hidden="true" { span { "0" } span { ((self.format)(top / 2)) } span { ((self.format)(top)) } }
                svg viewBox={ "0 0 " (width) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label=(self.about) {
                    path.grid d={ "M0 0H" (width) "M0 " (HEIGHT / 2) "H" (width) "M0 " (HEIGHT) "H" (width) } {}
                    @for (index, series) in self.series.iter().enumerate() {
                        g class={ "series-" (series.colour) } {
                            @if self.marks == Marks::StackedBars {
                                path.bars d=(self.bars(index, top)) {}
                            } @else {
                                @let (line, area) = line(&series.values, top);
                                @if index == 0 { path.area d=(area) {} }
                                path.line d=(line) {}
                            }
                        }
                    }
                    @for slot in (0..slots).filter(|slot| self.values(*slot).any(|value| value > 0)) {
                        rect.slot x=(slot * SLOT) width=(SLOT) height=(HEIGHT) { title { (self.tip(slot, labels)) } }
                    }
                }
                div.x aria-hidden="true" {
                    @if let Some((first, last)) = labels.first().zip(labels.last()) { span { (first) } span { (last) } }
                    @else { span { (before(seconds)) } span { (before(seconds / 2)) } span { "now" } }
                }
                ul.legend {
                    @for series in self.series {
                        li class={ "series-" (series.colour) } { (text(&series.name)) " " b { (series.summary) } }
                    }
                }
            }
        }
    }
}
