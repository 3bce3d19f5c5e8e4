//! Tables, and lists that the server filters, sorts and pages as the URL says.

use maud::{Html, html};

use super::icons::Icon;
use crate::limits::PAGE_ROWS;
use crate::text::count;
use crate::visit::Visit;

#[derive(Clone, Copy)]
pub(crate) struct Column {
    title: &'static str,
    class: &'static str,
    /// The value of `sort` in the URL; empty if it does not sort.
    key: &'static str,
}

pub(crate) const fn words(title: &'static str) -> Column {
    Column { title, class: "", key: "" }
}

/// Right-aligned, and sorted with the largest first.
pub(crate) const fn digits(title: &'static str) -> Column {
    Column { title, class: "num", key: "" }
}

/// A column whose title only screen readers get.
pub(crate) const fn unlabelled(title: &'static str) -> Column {
    Column { title, class: "unlabelled", key: "" }
}

impl Column {
    pub(crate) const fn by(self, key: &'static str) -> Self {
        Self { key, ..self }
    }
}

/// A table whose head is not a fixed list of [`Column`]s.
pub(crate) fn boxed(label: &str, head: Html, rows: Html) -> Html {
    html! {
        div.table tabindex="0" role="group" aria-label=(label) {
            table { thead { tr { (head) } } tbody { (rows) } }
        }
    }
}

pub(crate) fn table(label: &str, columns: &[Column], rows: Html) -> Html {
    let head = html! { @for it in columns { th class=(it.class) { span { (it.title) } } } };
    boxed(label, head, rows)
}

/// What was typed into a list's filter, in lower case.
pub(crate) struct NameFilter(String);

impl NameFilter {
    pub(crate) fn matches(&self, name: &str) -> bool {
        self.0.is_empty() || name.to_lowercase().contains(&self.0)
    }
}

/// The rows are known by their indexes, in whose order the key `name` sorts.
pub(crate) struct Listing<'a> {
    visit: &'a Visit,
    /// The column's key.
    pub sort: &'a str,
    is_descending: bool,
    matching: usize,
    first: usize,
}

impl<'a> Listing<'a> {
    /// A `-` in front of a key sorts downwards.
    pub(crate) fn new(visit: &'a Visit, default_sort: &'a str) -> Self {
        let sort =
            Some(visit.parameter("sort")).filter(|it| !it.is_empty()).unwrap_or(default_sort);
        Self {
            visit,
            sort: sort.trim_start_matches('-'),
            is_descending: sort.starts_with('-'),
            matching: 0,
            first: 0,
        }
    }

    pub(crate) fn filter(&self) -> NameFilter {
        NameFilter(self.visit.parameter("q").trim().to_lowercase())
    }

    /// The rows of this page, of `count`. `key` gives a row's value in the column `sort`, or `None`
    /// to leave the row out.
    pub(crate) fn select(
        &mut self,
        count: usize,
        key: &dyn Fn(usize) -> Option<i64>,
    ) -> Vec<usize> {
        let is_reversed = self.is_descending && self.sort == "name";
        // The value and the index in one number, which compares fastest.
        let mut rows: Vec<i128> = Vec::with_capacity(count);
        for index in 0..count {
            let Some(value) = key(index) else { continue };
            let value = if is_reversed { index as i128 } else { i128::from(value) };
            rows.push(((if self.is_descending { -value } else { value }) << 32) | index as i128);
        }
        self.matching = rows.len();
        let page: usize = self.visit.parameter("page").parse().unwrap_or(1);
        self.first = (page.clamp(1, rows.len().div_ceil(PAGE_ROWS).max(1)) - 1) * PAGE_ROWS;
        if rows.len() > self.first + PAGE_ROWS {
            rows.select_nth_unstable(self.first + PAGE_ROWS);
            rows.truncate(self.first + PAGE_ROWS);
        }
        rows.sort_unstable();
        rows[self.first..].iter().map(|row| *row as u32 as usize).collect()
    }

    /// [`Self::select`] for a list that is only filtered and paged.
    pub(crate) fn select_named(
        &mut self,
        count: usize,
        name: &dyn Fn(usize) -> String,
    ) -> Vec<usize> {
        let filter = self.filter();
        self.select(count, &|index| {
            (filter.0.is_empty() || filter.matches(&name(index))).then_some(0)
        })
    }

    pub(crate) fn toolbar(&self, label: &str, more: Html) -> Html {
        html! {
            div.toolbar {
                form.search data-filter role="search" action=(self.visit.path()) {
                    (Icon::Search)
                    input type="search" name="q" value=(self.visit.parameter("q"))
                        aria-label=(label)
                        placeholder=(label) autocomplete="off" spellcheck="false";
                    kbd { "/" }
                    @for (key, value) in self.visit.request.query.pairs() {
                        @if !matches!(key.as_str(), "q" | "page" | "done") {
                            input type="hidden" name=(key) value=(value);
                        }
                    }
                }
                (more)
            }
        }
    }

    fn heading(&self, column: Column) -> Html {
        let is_current = column.key == self.sort;
        let order = if self.is_descending { "descending" } else { "ascending" };
        let descends = if is_current { !self.is_descending } else { column.class == "num" };
        let sort = format!("{}{}", if descends { "-" } else { "" }, column.key);
        html! {
            th class=(column.class) aria-sort=[is_current.then_some(order)] {
                @if column.key.is_empty() {
                    span { (column.title) }
                } @else {
                    a href=(self.visit.url_with(&[("sort", &sort), ("page", "")])) {
                        (column.title)
                    }
                }
            }
        }
    }

    /// The table and its pager. Call [`Self::select`] first.
    pub(crate) fn table(&self, label: &str, columns: &[Column], rows: Html) -> Html {
        if self.matching == 0 {
            let hint = match self.visit.parameter("q").trim() {
                "" => "There is nothing to show in this view.".to_owned(),
                typed => format!("Nothing here contains “{typed}”."),
            };
            return super::empty(Icon::Search, "No match", &hint, None);
        }
        let (page, last) = (self.first / PAGE_ROWS + 1, self.matching.min(self.first + PAGE_ROWS));
        let url = |page: usize| self.visit.url_with(&[("page", &page.to_string())]);
        html! {
            (boxed(label, html! { @for column in columns { (self.heading(*column)) } }, rows))
            @if self.matching > PAGE_ROWS {
                nav.pager aria-label="Pages" {
                    span {
                        (count(self.first as i64 + 1)) "–" (count(last as i64))
                        " of " (count(self.matching as i64))
                    }
                    @if page > 1 { a.button href=(url(page - 1)) { "Previous" } }
                    @if last < self.matching { a.button href=(url(page + 1)) { "Next" } }
                }
            }
        }
    }
}
