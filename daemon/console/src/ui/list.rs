//! Lists that are searched and paged. The search and the page are kept in the URL, as `q` and `page`.

use super::{Icon, words::count};
use crate::Visit;
use maud::{Markup, html};
use serde::Deserialize;

/// Rows of a page.
pub const ROWS: usize = 50;

/// Which part of a list a URL asks for.
#[derive(Debug, Deserialize)]
#[serde(default)]
pub struct Listing {
    pub q: String,
    /// From 1.
    pub page: usize,
    /// Rows of a page.
    #[serde(skip)]
    pub rows: usize,
}

impl Default for Listing {
    fn default() -> Self {
        Self {
            q: String::new(),
            page: 1,
            rows: ROWS,
        }
    }
}

impl Listing {
    /// What is searched for, if anything.
    pub fn text(&self) -> Option<String> {
        Some(self.q.trim().to_owned()).filter(|text| !text.is_empty())
    }

    /// Rows before this page, for a call that pages by itself.
    pub fn skip(&self) -> usize {
        self.page.saturating_sub(1).saturating_mul(self.rows)
    }

    /// Whether one of a row's texts contains what is searched for, in any case of ASCII letters.
    pub fn finds(&self, texts: &[&str]) -> bool {
        let wanted = self.q.trim().as_bytes();
        let has = |text: &&str| {
            let mut parts = text.as_bytes().windows(wanted.len());
            parts.any(|part| part.eq_ignore_ascii_case(wanted))
        };
        wanted.is_empty() || texts.iter().any(has)
    }

    /// Rows before this page. A page beyond the end is the last one.
    pub fn offset(&self, total: usize) -> usize {
        (self.page.min(total.div_ceil(self.rows)).max(1) - 1) * self.rows
    }

    pub fn rows<'r, T>(&self, all: &'r [T]) -> &'r [T] {
        let rest = &all[self.offset(all.len())..];
        &rest[..rest.len().min(self.rows)]
    }

    /// A search form that submits itself. `more` has further filters, and the hidden fields that the page needs.
    pub fn search(&self, label: &str, more: Markup) -> Markup {
        html! {
            form.toolbar role="search" aria-label=(label) data-auto {
                div.search {
                    (Icon::Search)
                    input type="search" name="q" value=(self.q) placeholder=(label) aria-label=(label) autocomplete="off";
                    kbd.needs-script aria-hidden="true" { "/" }
                }
                (more)
                button.button.no-script { "Search" }
            }
        }
    }

    /// The foot of a list's card, if there is more than one page.
    pub fn pager(&self, visit: &Visit, total: usize) -> Markup {
        let offset = self.offset(total);
        let (page, end) = (offset / self.rows + 1, total.min(offset + self.rows));
        let to = |page: usize| visit.here_with("page", &page.to_string());
        html! {
            @if total > self.rows || self.page > 1 && total > 0 {
                footer.pager {
                    span { (count(offset as u64 + 1)) "–" (count(end as u64)) " of " (count(total as u64)) }
                    span.push {}
                    @if self.page > 1 { a.button.small href=(to(self.page.min(page + 1) - 1)) rel="prev" { (Icon::Back) "Previous" } }
                    @if end < total { a.button.small href=(to(page + 1)) rel="next" { "Next" (Icon::Forward) } }
                }
            }
        }
    }
}

/// A table. Each column is a heading and its classes: `num` aligns figures, `wide` and `wider` hide it in narrow windows.
/// Its cells need the same classes.
pub fn table(columns: &[(&str, &str)], rows: Markup) -> Markup {
    html! {
        table {
            thead { tr {
                @for (heading, class) in columns {
                    th scope="col" class=(class) {
                        @if heading.is_empty() { span.unseen { "Actions" } } @else { (heading) }
                    }
                }
            } }
            tbody { (rows) }
        }
    }
}
