//! The requests of one connection: the contents of the next request, and its bytes.
//!
//! Invariant: a new id consists of run, connection and counter, so that no two are equal, and its
//! tenant is drawn from these alone. A duplicate repeats an id of an earlier request of the same
//! connection, with the same tenant.

use std::ops::Range;
use std::sync::Arc;

use super::draw::{Draws, TenantDistribution, below};
use super::options::{BenchOptions, RequestKind};

/// Width of `Content-Length`. HTTP ignores spaces before a header value, so that the value can be
/// filled in later.
const LENGTH_DIGITS: usize = 8;

/// The number of a connection's events that share one timestamp.
const EVENTS_PER_SECOND: u64 = 100;

/// Settings of all connections.
#[derive(Debug)]
pub(super) struct Recipe {
    pub(super) options: BenchOptions,
    /// Value of the `Host` header.
    pub(super) authority: String,
    /// The line with the header `Authorization`, if there is one.
    pub(super) authorization: String,
    /// Path before `/items`: empty, or a prefix that a proxy removes.
    pub(super) base: String,
    /// Prefix of tenant names.
    pub(super) prefix: String,
    /// Prefix of ids, different for each run.
    pub(super) run: String,
    pub(super) tenants: TenantDistribution,
}

/// The requests of one connection.
#[derive(Debug)]
pub(super) struct RequestGenerator {
    recipe: Arc<Recipe>,
    /// Draws the tenant of each id or of each read.
    of_tenants: Draws,
    /// Draws whether an item is a duplicate, and of which id.
    of_duplicates: Draws,
    /// Number of draws for duplicates so far.
    drawn: u64,
    /// Counters of the new ids in the last request.
    new: Range<u64>,
    /// Bytes of the last request.
    bytes: Vec<u8>,
    /// Length of the head, which is the same in each request.
    head_bytes: usize,
    /// Bytes before the counter of an id.
    before_id: Vec<u8>,
    /// Bytes between an id and its tenant's number, or before the tenant's number of a read.
    before_tenant: Vec<u8>,
    /// Bytes after the tenant's number.
    after_tenant: Vec<u8>,
}

impl RequestGenerator {
    /// Creates the generator of connection number `connection`.
    pub(super) fn new(recipe: Arc<Recipe>, connection: u32) -> Self {
        let Recipe {
            authority,
            authorization,
            base,
            prefix,
            run,
            ..
        } = &*recipe;
        let consistency = recipe.options.consistency.as_deref();
        let query = consistency.map_or(String::new(), |level| format!("?consistency={level}"));
        let (route, end) = match recipe.options.work {
            RequestKind::Events => ("events", "\",\"time\":\"2025-05-01T"),
            _ => ("items", "\"}"),
        };
        let (head, before_id, before_tenant, after_tenant) = match recipe.options.work {
            RequestKind::Items | RequestKind::Events => (
                format!(
                    "POST {base}/{route} HTTP/1.1\r\nHost: {authority}\r\n{authorization}\
                     Content-Type: application/json\r\nContent-Length:{:LENGTH_DIGITS$}\r\n\r\n",
                    ""
                ),
                format!("{{\"id\":\"{run}-{connection}-"),
                format!("\",\"tenant\":\"{prefix}-t"),
                end.to_owned(),
            ),
            RequestKind::Counts => (
                String::new(),
                String::new(),
                format!("GET {base}/items/{prefix}-t"),
                format!("/count{query} HTTP/1.1\r\nHost: {authority}\r\n{authorization}\r\n"),
            ),
            RequestKind::Listings => (
                String::new(),
                String::new(),
                format!("GET {base}/tenants?prefix={prefix}-t&cursor={prefix}-t"),
                format!(
                    "{} HTTP/1.1\r\nHost: {authority}\r\n{authorization}\r\n",
                    query.replace('?', "&")
                ),
            ),
        };
        let stream = 2 * u64::from(connection);
        Self {
            of_tenants: Draws::new(recipe.options.seed, stream),
            of_duplicates: Draws::new(recipe.options.seed, stream + 1),
            drawn: 0,
            new: 0..0,
            head_bytes: head.len(),
            bytes: head.into_bytes(),
            before_id: before_id.into_bytes(),
            before_tenant: before_tenant.into_bytes(),
            after_tenant: after_tenant.into_bytes(),
            recipe,
        }
    }

    /// Builds the next request.
    pub(super) fn advance(&mut self) {
        self.bytes.truncate(self.head_bytes);
        self.new = self.new.end..self.new.end;
        match self.recipe.options.work {
            RequestKind::Items | RequestKind::Events => self.make_post(),
            RequestKind::Counts | RequestKind::Listings => {
                self.new.end += 1;
                self.push_tenant(self.new.start);
            }
        }
    }

    /// The bytes of the last request.
    pub(super) fn request(&self) -> &[u8] {
        &self.bytes
    }

    /// The tenant of each new id in the last request.
    pub(super) fn new_tenants(&self) -> impl ExactSizeIterator<Item = u32> {
        let new = match self.recipe.options.work {
            RequestKind::Items | RequestKind::Events => self.new.clone(),
            RequestKind::Counts | RequestKind::Listings => 0..0,
        };
        (new.start as usize..new.end as usize).map(|counter| self.tenant(counter as u64))
    }

    /// The number of items per request.
    pub(super) fn items(&self) -> u64 {
        match self.recipe.options.work {
            RequestKind::Items | RequestKind::Events => self.recipe.options.items_per_request,
            RequestKind::Counts | RequestKind::Listings => 0,
        }
    }

    fn make_post(&mut self) {
        let many = self.recipe.options.items_per_request > 1;
        if many {
            self.bytes.push(b'[');
        }
        for item in 0..self.recipe.options.items_per_request {
            if item > 0 {
                self.bytes.push(b',');
            }
            let counter = self.next_counter();
            self.bytes.extend_from_slice(&self.before_id);
            push_number(&mut self.bytes, counter);
            self.push_tenant(counter);
            if self.recipe.options.work == RequestKind::Events {
                push_time(&mut self.bytes, counter / EVENTS_PER_SECOND);
            }
        }
        if many {
            self.bytes.push(b']');
        }
        let mut length = self.bytes.len() - self.head_bytes;
        let end = self.head_bytes - "\r\n\r\n".len();
        for digit in self.bytes[end - LENGTH_DIGITS..end].iter_mut().rev() {
            *digit = match length {
                0 => b' ',
                _ => b'0' + (length % 10) as u8,
            };
            length /= 10;
        }
    }

    /// The counter of a new id or, with the probability `duplicates`, of an id in an earlier
    /// request.
    fn next_counter(&mut self) -> u64 {
        let earlier = self.new.start;
        if self.recipe.options.duplicates > 0.0 && earlier > 0 {
            let coin = self.of_duplicates.bits(self.drawn);
            let pick = self.of_duplicates.bits(self.drawn + 1);
            self.drawn += 2;
            if (coin as f64) < self.recipe.options.duplicates * u64::MAX as f64 {
                return below(pick, earlier);
            }
        }
        let counter = self.new.end;
        self.new.end += 1;
        counter
    }

    fn tenant(&self, counter: u64) -> u32 {
        self.recipe.tenants.draw(self.of_tenants.bits(counter))
    }

    fn push_tenant(&mut self, counter: u64) {
        let tenant = self.tenant(counter);
        self.bytes.extend_from_slice(&self.before_tenant);
        push_number(&mut self.bytes, tenant.into());
        self.bytes.extend_from_slice(&self.after_tenant);
    }
}

/// Appends `second` as a time of day, and closes the event's JSON object.
fn push_time(bytes: &mut Vec<u8>, second: u64) {
    let mut text = *b"00:00:00Z\"}";
    let parts = [second / 3600 % 24, second / 60 % 60, second % 60];
    for (digits, part) in text.chunks_mut(3).zip(parts) {
        digits[0] += (part / 10) as u8;
        digits[1] += (part % 10) as u8;
    }
    bytes.extend_from_slice(&text);
}

/// Appends the decimal digits of a number, without the cost of `fmt`.
fn push_number(bytes: &mut Vec<u8>, mut number: u64) {
    let start = bytes.len();
    loop {
        bytes.push(b'0' + (number % 10) as u8);
        number /= 10;
        if number == 0 {
            return bytes[start..].reverse();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use serde_json::Value;

    use super::*;
    use crate::options::tests::parse;

    fn recipe(args: &str) -> Arc<Recipe> {
        let args: Vec<&str> = args.split_whitespace().collect();
        Arc::new(Recipe {
            options: parse(&args).expect("valid"),
            authority: "a:1".to_owned(),
            authorization: String::new(),
            base: "/x".to_owned(),
            prefix: "p".to_owned(),
            run: "r".to_owned(),
            tenants: TenantDistribution::new(7, 1.0),
        })
    }

    /// The head and the items of the next request of a generator.
    fn next(generator: &mut RequestGenerator) -> (String, Vec<(String, String)>) {
        generator.advance();
        let text = std::str::from_utf8(generator.request()).expect("UTF-8");
        let (head, body) = text.split_once("\r\n\r\n").expect("a head");
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("Content-Length:"));
        let length: usize = length.expect("a length").trim().parse().expect("a number");
        assert_eq!(length, body.len());
        let items = match serde_json::from_str(body).expect("JSON") {
            Value::Array(items) => items,
            one => vec![one],
        };
        let text = |item: &Value, name: &str| item[name].as_str().expect("text").to_owned();
        let pairs = items
            .iter()
            .map(|item| (text(item, "id"), text(item, "tenant")));
        (head.to_owned(), pairs.collect())
    }

    #[test]
    fn a_single_item_is_an_object() {
        let mut generator = RequestGenerator::new(recipe(""), 3);
        for counter in 0..1_200 {
            let (head, items) = next(&mut generator);
            assert!(
                head.starts_with("POST /x/items HTTP/1.1\r\nHost: a:1\r\n"),
                "{head}"
            );
            assert_eq!(items[0].0, format!("r-3-{counter}"));
            let tenants: Vec<String> = generator.new_tenants().map(|n| format!("p-t{n}")).collect();
            assert_eq!(tenants, [items[0].1.clone()]);
        }
        assert!(generator.request().starts_with(b"POST") && !generator.request().contains(&b'['));
    }

    #[test]
    fn duplicates_repeat_items_of_earlier_requests() {
        let mut generator =
            RequestGenerator::new(recipe("--items-per-request 10 --duplicates 0.3"), 0);
        let mut seen: HashMap<String, String> = HashMap::new();
        let mut repeated = 0;
        for _ in 0..2_000 {
            let (_, items) = next(&mut generator);
            assert_eq!(items.len(), 10);
            let (old, new): (Vec<_>, Vec<_>) =
                items.into_iter().partition(|(id, _)| seen.contains_key(id));
            for (id, tenant) in &old {
                assert_eq!(seen.get(id), Some(tenant));
            }
            repeated += old.len();
            let tenants: Vec<String> = generator.new_tenants().map(|n| format!("p-t{n}")).collect();
            let of_new: Vec<&String> = new.iter().map(|(_, tenant)| tenant).collect();
            assert_eq!(of_new, tenants.iter().collect::<Vec<_>>());
            let ids: HashSet<&String> = new.iter().map(|(id, _)| id).collect();
            assert_eq!(ids.len(), new.len());
            seen.extend(new);
        }
        assert!((5_700..6_300).contains(&repeated), "{repeated}");
    }

    #[test]
    fn a_read_asks_for_a_count() {
        let mut generator = RequestGenerator::new(recipe("--work counts --consistency strong"), 0);
        let mut asked = HashSet::new();
        for _ in 0..200 {
            generator.advance();
            let text = String::from_utf8(generator.request().to_vec()).expect("UTF-8");
            let rest = text.strip_prefix("GET /x/items/p-t").expect("a path");
            let end = "/count?consistency=strong HTTP/1.1\r\nHost: a:1\r\n\r\n";
            asked.insert(rest.strip_suffix(end).expect("a query").to_owned());
            assert_eq!(generator.new_tenants().len(), 0);
        }
        assert_eq!(asked.len(), 7);
    }

    #[test]
    fn numbers_are_written_in_decimal() {
        for number in [0, 9, 10, 1_234_567, u64::MAX] {
            let mut bytes = Vec::new();
            push_number(&mut bytes, number);
            assert_eq!(bytes, number.to_string().as_bytes());
        }
    }
}
