//! The position of a reader in a list that has pages.
//!
//! Invariant: the cursor advances only past a page that was returned, so a failed call can be
//! repeated.

use crate::reading_list::AllReadingsPage;
use crate::{MeterPage, ReadingsPage, TenantsPage, UsagePage};

/// A page of a list.
pub trait Page {
    /// `None` for the last page.
    fn next_cursor(&self) -> Option<&str>;

    /// Whether the page includes everything that the read requires.
    fn is_exact(&self) -> bool;
}

macro_rules! pages {
    ($($page:ty),*) => {$(
        impl Page for $page {
            fn next_cursor(&self) -> Option<&str> {
                self.next_cursor.as_deref()
            }

            fn is_exact(&self) -> bool {
                self.exact
            }
        }
    )*};
}

pages!(MeterPage, ReadingsPage, TenantsPage, UsagePage);

impl Page for AllReadingsPage {
    fn next_cursor(&self) -> Option<&str> {
        self.common.next_cursor()
    }

    fn is_exact(&self) -> bool {
        self.common.exact
    }
}

/// Which page comes next.
#[derive(Debug, Default)]
pub(crate) enum NextPage {
    #[default]
    First,
    At(String),
    None,
}

impl NextPage {
    pub(crate) fn is_none(&self) -> bool {
        matches!(self, Self::None)
    }

    /// The cursor to ask with. The first page has none.
    pub(crate) fn cursor(&self) -> Option<&str> {
        match self {
            Self::At(cursor) => Some(cursor),
            Self::First | Self::None => None,
        }
    }

    pub(crate) fn at(cursor: Option<&str>) -> Self {
        cursor.map_or(Self::None, |cursor| Self::At(cursor.to_owned()))
    }
}
