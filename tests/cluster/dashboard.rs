//! The dashboard's pages of usage on a cluster with several partitions, in Chromium.
//!
//! Invariant: they show and save the same numbers as on a single node.

use crate::cluster::Cluster;
use crate::partitions::setup;
use headcount_testkit::browser::Browser;

#[tokio::test(flavor = "multi_thread")]
async fn people_select_and_save_usage_and_notice_a_silent_coordinator() {
    let mut cluster = Cluster::start(setup()).await;
    cluster.wait_until_complete().await;
    let coordinator = &mut cluster.coordinator(0).process;
    let mut browser = Browser::start("cluster-usage", &[&coordinator.url()]);
    browser.expect("stop");
    coordinator.pause();
    browser.expect("start");
    coordinator.resume();
    browser.expect("ok");
}
