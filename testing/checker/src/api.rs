//! The HTTP API, as the checker's clients use it: requests and the answers to them.
//!
//! Invariant: an answer has the form that was asked for, or it is none.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::{
    Answer, Change, Dated, Flags, Item, ORIGIN_S, Post, QUARTER_S, Read, Shown, Usage, What,
};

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

/// The path and the body of a post.
pub fn request(post: &Post) -> (&'static str, Value) {
    let event = |Dated { item, second }: &Dated| {
        let time = match second % 2 {
            0 => json!(instant(*second)),
            _ => json!(ORIGIN_S + second),
        };
        json!({"id": item.id, "tenant": item.tenant, "time": time})
    };
    match post {
        Post::Items(items) => ("/items", body(items)),
        Post::Events(events) if events.len() == 1 => ("/events", event(&events[0])),
        Post::Events(events) => ("/events", events.iter().map(event).collect()),
    }
}

/// The path of a change, and the body to post. Without one, the method is DELETE.
pub fn change(change: &Change) -> (String, Option<Value>) {
    match change {
        Change::Add(post) => {
            let (path, body) = request(post);
            (path.to_owned(), Some(body))
        }
        Change::Void(items) => match items.as_slice() {
            [Item { tenant, id }] => (format!("/items/{}/ids/{id}", encoded(tenant)), None),
            several => ("/voids".to_owned(), Some(body(several))),
        },
        Change::Erase(tenant) => (format!("/tenants/{}", encoded(tenant)), None),
    }
}

/// The flags of a look-up or of a single count.
pub fn flags(json: &Value) -> Flags {
    Flags {
        voided: json["voided"] == true,
        erased: json["erased"] == true,
    }
}

/// A time in the month that begins at [`ORIGIN_S`], by RFC 3339.
pub fn instant(second: u32) -> String {
    let day = 1 + second / 86_400;
    let hour = second / 3_600 % 24;
    let minute = second / 60 % 60;
    let second = second % 60;
    format!("2025-05-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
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
            let tenant = encoded(&item.tenant);
            let id = encoded(&item.id);
            format!("/items/{tenant}/ids/{id}?")
        }
        What::Page(page) => {
            let cursor = page.cursor.as_deref();
            let cursor = cursor.map(|name| format!("cursor={}&", encoded(name)));
            let prefix = encoded(&page.prefix);
            let limit = page.limit;
            let cursor = cursor.unwrap_or_default();
            format!("/tenants?prefix={prefix}&limit={limit}&{cursor}")
        }
        What::Usage(usage) => usage_path(usage),
    };
    let consistency = read.consistency.as_str();
    path += &format!("consistency={consistency}&timeout_ms={}", read.timeout_ms);
    if let Some(token) = &read.after {
        path += &format!("&after={}", token.text);
    }
    path
}

/// The path of a read of usage, to which its consistency can be appended.
pub fn usage_path(usage: &Usage) -> String {
    let tenant = encoded(&usage.tenant);
    let route = if usage.is_listed {
        // No other name with this prefix comes before it.
        format!("/usage?prefix={tenant}&limit=1&")
    } else {
        format!("/items/{tenant}/usage?")
    };
    let [from, to] =
        [usage.period.start, usage.period.end].map(|quarter| instant(quarter * QUARTER_S));
    let step = usage.step.map(|step| format!("step={}&", step.as_str()));
    let step = step.unwrap_or_default();
    let measure = usage.measure.as_str();
    format!("{route}from={from}&to={to}&{step}measure={measure}&")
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
        What::Usage(usage) => usage_in(json, usage)?,
    };
    let exact = json["exact"].as_bool()?;
    Some(Answer { exact, shown })
}

fn usage_in(json: &Value, usage: &Usage) -> Option<Shown> {
    if json["measure"] != usage.measure.as_str() {
        return None;
    }
    let is_asked = |row: &&Value| row["tenant"] == *usage.tenant;
    let row = if usage.is_listed {
        json["tenants"].as_array()?.iter().find(is_asked)
    } else {
        Some(Some(json).filter(is_asked)?)
    };
    let spans = usage.buckets();
    let Some(row) = row else {
        // A page has no tenants without items.
        return Some(usage.model::<()>([]));
    };
    let buckets = row["buckets"].as_array()?;
    if buckets.len() != spans.len() {
        return None;
    }
    let buckets = spans.iter().zip(buckets).map(|(span, bucket)| {
        let is_at = |field: &str, quarter: u32| bucket[field] == instant(quarter * QUARTER_S);
        let same = is_at("from", span.start) && is_at("to", span.end);
        bucket["count"].as_u64().filter(|_| same)
    });
    Some(Shown::Usage {
        total: row["total"].as_u64()?,
        buckets: buckets.collect::<Option<_>>()?,
    })
}

fn count_of(row: &Value, tenant: &str) -> Option<u64> {
    let same = row["tenant"] == *tenant;
    row["count"].as_u64().filter(|_| same)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::samples::{count_of, item, read, usage, usage_of};
    use crate::{Consistency, Ledger, Measure, Page};

    #[test]
    fn usage_has_the_measure_and_the_boundaries_that_were_asked_for() {
        let asked = usage_of("t", Measure::New, 95..96);
        let from = "2025-05-01T23:45:00Z";
        let to = "2025-05-02T00:00:00Z";
        let what = What::Usage(asked.clone());
        let begins = format!("/items/t/usage?from={from}&to={to}&step=15m&measure=new&");
        assert!(path(&read(what.clone())).starts_with(&begins));
        let answer = |measure: &str, to: &str| {
            let buckets = json!([{"from": from, "to": to, "count": 2}]);
            let mut json = json!({"tenant": "t", "total": 2, "buckets": buckets, "exact": true});
            json["measure"] = measure.into();
            json
        };
        let shown = |json: Value, what: &What| parse(&json, what).map(|answer| answer.shown);
        assert_eq!(shown(answer("new", to), &what), Some(usage(2, &[2])));
        assert_eq!(shown(answer("distinct", to), &what), None);
        assert_eq!(shown(answer("new", from), &what), None);

        let is_listed = true;
        let listed = What::Usage(Usage { is_listed, ..asked });
        let page = |rows: Value| json!({"measure": "new", "tenants": rows, "exact": true});
        let with_it = page(json!([answer("new", to)]));
        assert_eq!(shown(with_it, &listed), Some(usage(2, &[2])));
        assert_eq!(shown(page(json!([])), &listed), Some(usage(0, &[0])));
    }

    #[test]
    fn a_request_path_has_all_options_of_the_read() {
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
    fn an_answer_that_does_not_match_its_request_is_rejected() {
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
