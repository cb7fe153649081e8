//! The HTTP API, as the checker's clients use it: requests and the answers to them.
//!
//! Invariant: an answer has the form that was asked for, or it is none.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::{Answer, Item, Read, Shown, What};

/// The problems after which a client cannot know whether its items count.
const UNKNOWN: [&str; 2] = [
    "urn:headcount:problem:outcome-unknown",
    "urn:headcount:problem:batch-too-large",
];

/// The body that posts these items.
pub fn body(items: &[Item]) -> Value {
    let item = |item: &Item| json!({"id": item.id, "tenant": item.tenant});
    match items {
        [one] => item(one),
        many => many.iter().map(item).collect(),
    }
}

/// Whether a problem says that no item of a post counts.
pub fn is_rejection(problem: &Value) -> bool {
    let kind = problem["type"].as_str();
    kind.is_some_and(|kind| !UNKNOWN.contains(&kind))
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// The path and the query string that ask for a read.
pub fn path(read: &Read) -> String {
    let mut path = match &read.what {
        What::Counts(tenants) => match tenants.as_slice() {
            [one] => format!("/items/{}/count?", encoded(one)),
            several => {
                let named = |tenant: &String| format!("tenant={}&", encoded(tenant));
                let named: String = several.iter().map(named).collect();
                format!("/counts?{named}")
            }
        },
        What::Item(item) => {
            let (tenant, id) = (encoded(&item.tenant), encoded(&item.id));
            format!("/items/{tenant}/ids/{id}?")
        }
        What::Page(page) => {
            let cursor = page.cursor.as_deref();
            let cursor = cursor.map(|name| format!("cursor={}&", encoded(name)));
            let (prefix, limit) = (encoded(&page.prefix), page.limit);
            let cursor = cursor.unwrap_or_default();
            format!("/tenants?prefix={prefix}&limit={limit}&{cursor}")
        }
    };
    let consistency = read.consistency.as_str();
    path += &format!("consistency={consistency}&timeout_ms={}", read.timeout_ms);
    if let Some(token) = &read.after {
        path += &format!("&after={}", token.text);
    }
    path
}

/// The answer to a read, if it is one.
pub fn parse(json: &Value, what: &What) -> Option<Answer> {
    let shown = match what {
        What::Counts(tenants) => Shown::Counts(match tenants.as_slice() {
            [one] => vec![count_of(json, one)?],
            several => {
                let rows = json["counts"].as_array()?;
                if rows.len() != several.len() {
                    return None;
                }
                let rows = several.iter().zip(rows);
                rows.map(|(tenant, row)| count_of(row, tenant))
                    .collect::<Option<_>>()?
            }
        }),
        What::Item(item) => {
            let same = json["tenant"] == *item.tenant && json["id"] == *item.id;
            let counted = json["counted"].as_bool().filter(|_| same)?;
            Shown::Item { counted }
        }
        What::Page(_) => {
            let rows = json["tenants"].as_array()?.iter();
            let row = |row: &Value| {
                let tenant = row["tenant"].as_str()?;
                Some((tenant.to_owned(), row["count"].as_u64()?))
            };
            Shown::Page {
                tenants: rows.map(row).collect::<Option<_>>()?,
                next_cursor: match json.get("next_cursor") {
                    Some(cursor) => Some(cursor.as_str()?.to_owned()),
                    None => None,
                },
            }
        }
    };
    let exact = json["exact"].as_bool()?;
    Some(Answer { exact, shown })
}

fn count_of(row: &Value, tenant: &str) -> Option<u64> {
    let same = row["tenant"] == *tenant;
    row["count"].as_u64().filter(|_| same)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::samples::{count_of, item, read};
    use crate::{Consistency, Ledger, Page};

    #[test]
    fn a_read_says_all_that_it_asks_for() {
        let mut ledger = Ledger::new(1);
        let token = ledger.posts(0, "t", &["a"]);
        let end = "consistency=session&timeout_ms=0";
        assert_eq!(
            path(&read(count_of("a/b"))),
            format!("/items/a%2Fb/count?{end}")
        );
        let both = What::Counts(vec!["s".to_owned(), "t".to_owned()]);
        assert_eq!(
            path(&read(both)),
            format!("/counts?tenant=s&tenant=t&{end}")
        );
        let one = What::Item(item("t", "a b"));
        assert_eq!(path(&read(one)), format!("/items/t/ids/a%20b?{end}"));
        let page = Page {
            prefix: "t".to_owned(),
            limit: 2,
            cursor: Some("t0".to_owned()),
        };
        let strong = read(What::Page(page)).consistency(Consistency::Strong);
        assert_eq!(
            path(&Read {
                timeout_ms: 20,
                ..strong.after(&token)
            }),
            "/tenants?prefix=t&limit=2&cursor=t0&consistency=strong&timeout_ms=20&after=a token"
        );
    }

    #[test]
    fn an_answer_is_what_was_asked_for_or_none() {
        let one = count_of("t");
        let json = json!({"tenant": "t", "count": 3, "exact": true});
        let shown = Shown::Counts(vec![3]);
        assert_eq!(parse(&json, &one), Some(Answer { exact: true, shown }));
        assert_eq!(parse(&json, &count_of("s")), None);
        assert_eq!(parse(&json!({"tenant": "t", "count": 3}), &one), None);

        let both = What::Counts(vec!["s".to_owned(), "t".to_owned()]);
        let row = |tenant: &str, count: u64| json!({"tenant": tenant, "count": count});
        let json = json!({"counts": [row("s", 1), row("t", 2)], "exact": false});
        let shown = Shown::Counts(vec![1, 2]);
        assert_eq!(
            parse(&json, &both),
            Some(Answer {
                exact: false,
                shown
            })
        );
        let swapped = json!({"counts": [row("t", 1), row("s", 2)], "exact": false});
        assert_eq!(parse(&swapped, &both), None);
        let fewer = json!({"counts": [row("s", 1)], "exact": false});
        assert_eq!(parse(&fewer, &both), None);

        let asked = What::Item(item("t", "a"));
        let json = json!({"tenant": "t", "id": "a", "counted": true, "exact": true});
        let shown = Shown::Item { counted: true };
        assert_eq!(parse(&json, &asked), Some(Answer { exact: true, shown }));
        assert_eq!(parse(&json, &What::Item(item("t", "b"))), None);

        let page = What::Page(Page::default());
        let json = json!({"tenants": [row("s", 1)], "next_cursor": "s", "exact": true});
        let shown = Shown::Page {
            tenants: vec![("s".to_owned(), 1)],
            next_cursor: Some("s".to_owned()),
        };
        assert_eq!(parse(&json, &page), Some(Answer { exact: true, shown }));
        let null = json!({"tenants": [], "next_cursor": null, "exact": true});
        assert_eq!(parse(&null, &page), None);
    }
}
