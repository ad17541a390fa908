//! Searching, sorting and paging the list of keys.

use crate::{
    form::{Form, address},
    keys::{Key, Keys},
};

const PAGE_SIZE: usize = 50;

/// The column that the list is sorted by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SortColumn {
    Name,
    Status,
    Spec,
    Created,
}

/// The parameters of `/keys`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyQuery<'a> {
    pub(crate) search: &'a str,
    pub(crate) sort: SortColumn,
    pub(crate) is_descending: bool,
    /// Counted from 1.
    pub(crate) page: usize,
}

/// One page of the keys that match a query.
pub(crate) struct KeyPage<'a> {
    /// The query, with a page number that exists.
    pub(crate) query: KeyQuery<'a>,
    pub(crate) keys: Vec<&'a Key>,
    pub(crate) matches: usize,
    pub(crate) pages: usize,
}

impl SortColumn {
    pub(crate) fn parameter(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Status => "status",
            Self::Spec => "spec",
            Self::Created => "created",
        }
    }
}

impl<'a> KeyQuery<'a> {
    /// Uses the default for each parameter that is missing or invalid.
    pub(crate) fn parse(query: &'a Form) -> Self {
        let mut columns = [SortColumn::Status, SortColumn::Spec, SortColumn::Created].into_iter();
        let sort = columns.find(|column| query.get("sort") == Some(column.parameter()));
        let page = query.get("page").and_then(|page| page.parse().ok());
        Self {
            search: query.get("q").unwrap_or_default(),
            sort: sort.unwrap_or(SortColumn::Name),
            is_descending: query.get("order") == Some("desc"),
            page: page.unwrap_or(1),
        }
    }

    pub(crate) fn run(self, keys: &'a Keys) -> KeyPage<'a> {
        // Sorted by name, which the stable sorts below keep as the second criterion.
        let mut found = keys.search(self.search);
        let metadata = |key: &'a Key| key.main().map(|(_, place)| place);
        match self.sort {
            SortColumn::Name => {}
            SortColumn::Status => {
                found.sort_by_cached_key(|key| metadata(key).map(|it| it.effective_state()))
            }
            SortColumn::Spec => {
                found.sort_by_cached_key(|key| metadata(key).map(|it| &it.key_spec))
            }
            SortColumn::Created => found
                .sort_by_cached_key(|key| metadata(key).map(|it| (it.creation_date * 1e3) as u64)),
        }
        if self.is_descending {
            found.reverse();
        }
        let pages = found.len().div_ceil(PAGE_SIZE).max(1);
        let page = self.page.clamp(1, pages);
        let shown = found.chunks(PAGE_SIZE).nth(page - 1).unwrap_or_default();
        KeyPage {
            query: Self { page, ..self },
            keys: shown.to_vec(),
            matches: found.len(),
            pages,
        }
    }

    pub(crate) fn order(self) -> &'static str {
        if self.is_descending { "desc" } else { "asc" }
    }

    /// Returns the address of another page of the same list.
    pub(crate) fn link_to_page(self, page: usize) -> String {
        let page = page.to_string();
        let pairs = [
            ("q", self.search),
            ("sort", self.sort.parameter()),
            ("order", self.order()),
            ("page", &page),
        ];
        address("/keys", &pairs)
    }

    /// Returns the address that sorts by a column, or reverses the order if it already does.
    pub(crate) fn link_to_sort(mut self, column: SortColumn) -> String {
        self.is_descending = self.sort == column && !self.is_descending;
        self.sort = column;
        self.link_to_page(1)
    }
}
