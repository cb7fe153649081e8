//! The lists of measures that the Rust compiler does not see.
//!
//! Invariant: a new measure fails here until the other clients and the dashboard have it.

use headcount_model::Measure;

/// Each file, and what stands in its line with the list.
const LISTS: [(&str, &str); 3] = [
    (
        "clients/python/src/headcount/_types.py",
        "Measure = Literal",
    ),
    ("clients/typescript/src/types.ts", "measure?:"),
    ("crates/http/assets/usage-form.js", "const measure = select"),
];

#[test]
fn the_clients_and_the_dashboard_name_every_measure() {
    for (path, mark) in LISTS {
        let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
        let text = std::fs::read_to_string(file).expect(path);
        let line = text.lines().find(|it| it.contains(mark)).expect(mark);
        for measure in Measure::ALL {
            let name = format!("\"{}\"", measure.as_str());
            assert!(line.contains(&name), "{path} lacks the measure {name}");
        }
    }
}
