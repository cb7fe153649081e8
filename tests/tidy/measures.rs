//! The lists of measures that the Rust compiler does not see.
//!
//! Invariant: a new measure fails here until the other clients and the dashboard have it.

use headcount_model::{Aggregate, UsageMeasure};

/// Each file, and what stands in its line with the list.
const LISTS: [(&str, &str); 3] = [
    (
        "clients/python/src/headcount/_types.py",
        "Measure = Literal",
    ),
    ("clients/typescript/src/types.ts", "measure?:"),
    ("crates/http/assets/usage-form.js", "const measure = select"),
];

/// The same for meters, with the measures that each list omits.
const METER_LISTS: [(&str, &str, &[Aggregate]); 3] = [
    (LISTS[0].0, "MeterMeasure = Literal", &[]),
    (LISTS[1].0, "measure?: \"sum\"", &[]),
    // A checksum makes no chart.
    (
        "crates/http/assets/measures.js",
        "const MEASURES",
        &[Aggregate::Digest],
    ),
];

fn assert_listed(path: &str, mark: &str, measure: &str) {
    let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    let text = std::fs::read_to_string(file).expect(path);
    let line = text.lines().find(|line| line.contains(mark)).expect(mark);
    let name = format!("\"{measure}\"");
    let key = format!(" {measure}: \"");
    let is_listed = line.contains(&name) || line.contains(&key);
    assert!(is_listed, "{path} lacks the measure {name}");
}

#[test]
fn the_clients_and_the_dashboard_name_every_measure() {
    for (path, mark) in LISTS {
        for measure in UsageMeasure::ALL {
            assert_listed(path, mark, measure.as_str());
        }
    }
    for (path, mark, omitted) in METER_LISTS {
        for measure in Aggregate::ALL {
            if !omitted.contains(measure) {
                assert_listed(path, mark, measure.as_str());
            }
        }
    }
}
