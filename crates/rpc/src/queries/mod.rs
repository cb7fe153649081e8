//! The queries, one in each file, and the list of all of them.
//!
//! Invariant: every [`Replica`](crate::Replica) answers every query of the list, and a counter's
//! node has a route for each.

mod contains;
mod counts;
mod items;
mod list;
mod meters;
mod usage;

pub use contains::{Contains, ContainsQuery};
pub use counts::{Counts, CountsQuery};
pub use items::ItemsQuery;
pub use list::{ListQuery, Listing};
pub use meters::MeterQuery;
pub use usage::{ScannedUsage, UsageQuery};

use futures_util::future::BoxFuture;

use crate::error::QueryError;
use crate::query::Query;
use crate::requirement::{Answer, ReadRequirement};

macro_rules! queries {
    ($($query:ty),+) => {
        /// A counter that answers all queries.
        pub trait AnswersAll: $(Answers<$query> +)+ 'static {}

        impl<C: $(Answers<$query> +)+ 'static> AnswersAll for C {}

        /// Shows each type of query to `visitor`.
        pub fn visit_all<V: Visitor>(visitor: V) -> V {
            visitor$(.visit::<$query>())+
        }
    };
}

queries!(
    ContainsQuery,
    CountsQuery,
    ItemsQuery,
    ListQuery,
    MeterQuery,
    UsageQuery
);

/// Code that runs once for each type of query.
pub trait Visitor: Sized {
    /// Runs for the type `Q`.
    #[must_use = "the result has what the visit added"]
    fn visit<Q: ListedQuery>(self) -> Self;
}

/// A counter that answers queries of the type `Q`.
pub trait Answers<Q: Query>: Send + Sync {
    /// Answers a query from one commit, once that covers the requirement or the wait is over.
    fn read<'a>(&'a self, query: &'a Q, requirement: &'a ReadRequirement) -> Answering<'a, Q>;
}

/// The pending answer of one counter.
pub type Answering<'a, Q> = BoxFuture<'a, Result<Answer<<Q as Query>::Value>, QueryError>>;

/// A query of the list. Generic code needs this bound to ask a counter of an unknown type.
pub trait ListedQuery: Query {
    /// Sends this query to `counter`'s [`Answers::read`].
    fn ask<'a>(
        &'a self,
        counter: &'a dyn AnswersAll,
        requirement: &'a ReadRequirement,
    ) -> Answering<'a, Self>;
}

impl<Q: Query> ListedQuery for Q
where
    dyn AnswersAll: Answers<Q>,
{
    fn ask<'a>(
        &'a self,
        counter: &'a dyn AnswersAll,
        requirement: &'a ReadRequirement,
    ) -> Answering<'a, Self> {
        counter.read(self, requirement)
    }
}
