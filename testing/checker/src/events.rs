//! Events: items with a time, and what a ledger learns from their posts.
//!
//! Invariant: an event is an item too. Whatever is known of an event is known of its id.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::history::Event;
use super::{Book, Item, Ledger};

/// The Unix time from which the checker's times count: 2025-05-01T00:00:00Z. No event is earlier.
pub const ORIGIN_S: u32 = 1_746_057_600;

/// The length of a quarter-hour, in seconds.
pub const QUARTER_S: u32 = 900;

/// An event.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Dated {
    pub item: Item,
    /// Its time, in seconds since [`ORIGIN_S`].
    pub second: u32,
}

impl Dated {
    /// The number of its quarter-hour since [`ORIGIN_S`].
    pub fn quarter(&self) -> u32 {
        self.second / QUARTER_S
    }
}

/// What one request posts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Post {
    Items(Vec<Item>),
    Events(Vec<Dated>),
}

impl Ledger {
    /// Call this before an event is posted.
    pub fn attempt_event(&mut self, event: &Dated) {
        self.tell(Event::AttemptedEvent(Cow::Borrowed(event)));
        let book = self.book(&event.item.tenant);
        book.attempt(&event.item.id);
        book.sightings.attempt(event);
    }

    /// A coordinator refused a post of these events: it counts nothing.
    pub fn refuse_events(&mut self, events: &[Dated]) {
        self.tell(Event::RefusedEvents(events.into()));
        for event in events {
            let book = self.book(&event.item.tenant);
            book.refuse(&event.item.id);
            book.sightings.refuse(event);
        }
    }

    /// A coordinator answered a post of these events with 200 and this token.
    pub fn acknowledge_events(&mut self, coordinator: usize, events: &[Dated], token: &str) {
        self.tell(Event::AcknowledgedEvents {
            face: coordinator,
            events: events.into(),
            token: token.into(),
        });
        for event in events {
            let book = self.book(&event.item.tenant);
            book.acknowledge(&event.item.id);
            book.sightings.acknowledge(event);
        }
        let items = events.iter().map(|event| event.item.clone());
        self.keep_token(token, items.collect(), events.to_vec());
    }

    pub fn attempt_post(&mut self, post: &Post) {
        match post {
            Post::Items(items) => items.iter().for_each(|item| self.attempt(item)),
            Post::Events(events) => events.iter().for_each(|event| self.attempt_event(event)),
        }
    }

    pub fn refuse_post(&mut self, post: &Post) {
        match post {
            Post::Items(items) => self.refuse(items),
            Post::Events(events) => self.refuse_events(events),
        }
    }

    pub fn acknowledge_post(&mut self, coordinator: usize, post: &Post, token: &str) {
        match post {
            Post::Items(items) => self.acknowledge(coordinator, items, token),
            Post::Events(events) => self.acknowledge_events(coordinator, events, token),
        }
    }

    /// Every sighting that may count, as tenant, id and quarter-hour, and whether it must.
    pub fn possible_sightings(&self) -> impl Iterator<Item = (&str, &str, u32, bool)> {
        self.books.iter().flat_map(|(tenant, book)| {
            let all = book.sightings.named();
            all.map(|(id, quarter, must)| (tenant.as_str(), id, quarter, must))
        })
    }

    /// The number of ids of a tenant that may count, and are in no period.
    pub fn undated(&self, tenant: &str) -> u64 {
        let undated = |book: &Book| {
            let ids = book.possible_ids();
            ids.filter(|(id, _)| !book.sightings.may_have(id)).count()
        };
        self.books.get(tenant).map_or(0, undated) as u64
    }
}
