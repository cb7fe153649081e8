//! The connection of a command to a service: it retries requests, and reads lists page by page.
//! Only the program `headcount` uses this module, and any release may change it.
//!
//! Invariant: nothing here writes to a terminal. The command decides how a wait is shown.

mod pages;
mod service;
mod words;

pub use crate::paging::Page;
pub use crate::reading_list::AllReadingsPage;
pub use pages::{AllReadingsList, ListPages, MeterList, PageSize, PagedList, ReadingList};
pub use service::{Retry, RetryLimits, ServiceClient};
pub use words::{first_names, remedy};
