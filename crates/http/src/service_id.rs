//! Tells clients which service answers, so that they spool items for that service alone.
//!
//! Invariant: a post that names a service counts only at that service, or at a restored copy.

use axum::http::{HeaderName, HeaderValue};

use crate::app::App;
use crate::error::Problem;
use crate::request::post_query::Meant;
use headcount_replication::{Service, ServiceId};

const HEADER: HeaderName = HeaderName::from_static("headcount-service");

/// The header of every response, unless a coordinator has not heard a counter yet.
pub(crate) fn header(service: &Service) -> Option<(HeaderName, HeaderValue)> {
    let id = HeaderValue::try_from(service.name()?.to_string()).ok()?;
    Some((HEADER, id))
}

/// Refuses a post that is meant for another service.
pub(crate) fn check(app: &App, meant: Meant) -> Result<(), Problem> {
    match meant {
        Meant::Id(id) => check_id(&app.service.borrow(), id),
        Meant::Keyed if app.keys.are_needed() => Ok(()),
        Meant::Keyed => Err(Problem::other_service(
            "The items are for a service with API keys, and this service has none. Keep them until \
             their service answers.",
        )),
    }
}

/// A cluster's name can change, so any of its ids passes.
fn check_id(service: &Service, meant: ServiceId) -> Result<(), Problem> {
    match service.name() {
        Some(_) if service.ids().contains(&meant) => Ok(()),
        Some(own) => Err(Problem::other_service(format!(
            "The items are for the service {meant}, and this is the service {own}. Keep them until \
             their service, or its restored copy, answers."
        ))),
        None => Err(Problem::not_ready(
            "The coordinator has heard no complete counter, so it does not know its service. No \
             items were accepted. Resend the request.",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_takes_posts_for_each_of_its_ids_and_for_no_other() {
        let [old, young, other] = [1, 2, 3].map(|at| ServiceId::new(at, 7));
        let status = |service, id| check_id(service, id).err().map(|it| it.status());
        let known = Service::from(vec![young, old]);
        let unknown = Service::default();
        let statuses = [old, young, other].map(|id| status(&known, id));
        assert_eq!(statuses, [None, None, Some(409)]);
        assert_eq!(status(&unknown, old), Some(503));
        assert_eq!(header(&known).expect("known").1, old.to_string());
        assert_eq!(header(&unknown), None);
    }
}
