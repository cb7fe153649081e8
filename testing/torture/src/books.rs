//! Closes the clients' readings in consecutive periods, while the clients correct and void them.
//!
//! Invariant: after the last closing, all closings together bill exactly the cluster's sums.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use headcount_checker::{METERED, METERS, ORIGIN_S, QUARTER_S};
use headcount_testkit::cluster::Cluster;
use headcount_testkit::node::headcount;
use headcount_testkit::process;
use serde_json::Value;

/// The length of a period. Three periods cover the time whose sums the checker verifies.
const PERIOD_S: u32 = 2 * QUARTER_S / 3;

/// A folder of closings.
pub(crate) struct Books {
    folder: PathBuf,
    closings: u32,
    /// The sum of all totals and adjustments, by meter.
    billed: BTreeMap<String, i64>,
}

fn amount(text: &Value) -> i64 {
    let amount = text.as_str().and_then(|text| text.parse().ok());
    amount.unwrap_or_else(|| panic!("{text} is not an amount"))
}

impl Books {
    /// Starts empty books in `folder`, and deletes the books of an earlier run.
    pub(crate) fn new(folder: PathBuf) -> Self {
        if folder.exists() {
            fs::remove_dir_all(&folder).expect("deleted");
        }
        Self {
            folder,
            closings: 0,
            billed: BTreeMap::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.closings == 0
    }

    fn end(&self) -> String {
        (ORIGIN_S + self.closings * PERIOD_S).to_string()
    }

    /// Closes the next period with `program`, which may be an earlier release.
    pub(crate) fn close(&mut self, mut program: Command, cluster: &Cluster) {
        let from = self.end();
        let url = cluster.coordinators()[0].url().expect("a coordinator");
        self.closings += 1;
        program.arg("close").arg(&self.folder);
        program.args([
            "--url", &url, "--json", "--tenant", METERED, "--by", "model",
        ]);
        program.args(METERS.map(|meter| format!("--meter={meter}")));
        let ran = process::run(program.args(["--from", &from, "--to", &self.end()]), "");
        assert!(ran.status.success(), "a closing failed: {}", ran.stderr);
        for line in ran.stdout.lines() {
            let row: Value = serde_json::from_str(line).expect("JSON");
            let meter = row["meter"].as_str().expect("a meter").to_owned();
            *self.billed.entry(meter).or_default() += amount(&row["value"]);
        }
    }

    /// Takes the last adjustments, once the clients have stopped, and compares the sums. Returns
    /// the number of closings.
    pub(crate) async fn verify(mut self, cluster: &mut Cluster) -> u32 {
        self.close(headcount(), cluster);
        let query = format!("from={ORIGIN_S}&to={}&consistency=strong", self.end());
        for meter in METERS {
            let path = format!("/items/{METERED}/meters/{meter}?{query}");
            let sum = amount(&cluster.get(0, &path).await.json["total"]);
            assert_eq!(self.billed.get(meter), Some(&sum), "the books of {meter}");
        }
        self.closings
    }
}
