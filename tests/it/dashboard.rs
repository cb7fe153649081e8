//! The dashboard at `/`, in Chromium.
//!
//! Invariant: it shows what the service knows while it changes, and to nobody what their key does
//! not allow.

mod outages;
mod sub_paths;

use reqwest::Method;
use reqwest::header::{COOKIE, ORIGIN, SET_COOKIE};

use crate::cli::export::{FIELDS, fill};
use crate::node::{ApiResponse, Node, run};
use crate::security::keys::add;
use headcount_testkit::browser::Browser;

#[test]
fn people_see_and_count_items_with_every_screen_theme_and_keyboard() {
    let node = Node::start(&[]);
    Browser::start("open", &[node.url(), &node.id().to_string()]).expect("ok");
}

#[test]
fn people_sign_in_until_their_key_is_revoked() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let scopes = ["write", "read", "admin"];
    let keys = scopes.map(|scope| add(&data_dir, scope, &["--scope", scope]));
    let node = Node::start_in(&data_dir, &[]);
    let mut browser = Browser::start("keys", &[node.url(), &keys[0], &keys[1], &keys[2]]);
    browser.expect("revoke");
    let dir = data_dir.display().to_string();
    run(&["key", "revoke", "admin", "--data-dir", &dir]);
    browser.expect("ok");
}

#[test]
fn people_choose_read_and_download_usage_in_any_zone() {
    let node = Node::start(&[]);
    Browser::start("usage", &[node.url()]).expect("ok");
}

#[test]
fn people_compare_and_invoice_all_tenants_and_see_windows_and_cohorts() {
    let node = Node::start(&[]);
    Browser::start("all-usage", &[node.url()]).expect("ok");
}

#[test]
fn every_panel_link_and_download_obeys_the_address() {
    let node = Node::start(&[]);
    Browser::start("selection", &[node.url()]).expect("ok");
}

#[test]
fn a_link_keeps_its_look_up_its_page_and_its_month() {
    let node = Node::start(&[]);
    Browser::start("addresses", &[node.url()]).expect("ok");
}

#[test]
fn every_view_is_reached_by_its_address_in_any_order() {
    let node = Node::start(&[]);
    Browser::start("walks", &[node.url()]).expect("ok");
}

#[test]
fn a_download_has_every_row_and_a_search_finds_any_group() {
    let node = Node::start(&[]);
    Browser::start("downloads", &[node.url()]).expect("ok");
}

#[test]
fn the_focus_stays_and_a_phone_shows_whole_amounts_and_invalid_days() {
    let node = Node::start(&[]);
    Browser::start("hands", &[node.url()]).expect("ok");
}

#[test]
fn people_find_the_top_tenants_and_users() {
    let node = Node::start(&[]);
    Browser::start("rankings", &[node.url()]).expect("ok");
}

#[test]
fn people_stack_and_download_the_exact_amounts_of_a_meter() {
    let node = Node::start(&[]);
    Browser::start("meters", &[node.url()]).expect("ok");
}

#[test]
fn figures_name_their_measure_and_each_meter_keeps_the_chosen_one() {
    let node = Node::start(&[]);
    Browser::start("measures", &[node.url()]).expect("ok");
}

#[test]
fn a_key_for_one_tenant_opens_the_page_of_that_tenant() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let admin = add(&data_dir, "ops", &["--scope=admin"]);
    let options = ["--scope=read", "--tenant=a/b?c#d%", "--tenant=other"];
    let one = add(&data_dir, "customer", &options[..2]);
    let two = add(&data_dir, "reseller", &options);
    let node = Node::start_in(&data_dir, &[]);
    Browser::start("home", &[node.url(), &admin, &one, &two]).expect("ok");
}

#[test]
fn people_go_from_a_number_to_its_readings() {
    let node = Node::start(&[]);
    Browser::start("readings", &[node.url()]).expect("ok");
}

#[test]
fn people_void_erase_and_reopen_after_a_confirmation() {
    let node = Node::start(&[]);
    Browser::start("taking-back", &[node.url()]).expect("ok");
}

#[test]
fn people_see_flagged_posts_within_the_tenants_of_their_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let admin = add(&data_dir, "ops", &["--scope=admin"]);
    let read = add(&data_dir, "customer", &["--scope=read", "--tenant=acme"]);
    let node = Node::start_in(&data_dir, &[]);
    Browser::start("flagged", &[node.url(), &admin, &read]).expect("ok");
}

#[test]
fn every_page_follows_the_horizon_while_readings_expire() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let admin = add(&data_dir, "ops", &["--scope=admin"]);
    let read = add(&data_dir, "customer", &["--scope=read", "--tenant=acme"]);
    let node = Node::start_in(&data_dir, &[]);
    Browser::start("retention", &[node.url(), &admin, &read]).expect("ok");
}

#[test]
fn a_key_shows_the_usage_of_its_tenants_only() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let write = add(&data_dir, "app", &["--scope=write"]);
    let read = add(&data_dir, "customer", &["--scope=read", "--tenant=acme"]);
    let node = Node::start_in(&data_dir, &[]);
    Browser::start("usage-keys", &[node.url(), &write, &read]).expect("ok");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_download_equals_the_export_or_does_not_happen() {
    let node = Node::start(&[]);
    fill(&node, FIELDS.map(|(name, _)| name)).await;
    fill(&node, (0..10_500).map(|n| format!("t-{n:05}"))).await;
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, run(&["export", "--url", node.url()]).stdout).expect("written");
    let path = file.path().display().to_string();
    Browser::start("download", &[node.url(), &path]).expect("ok");
}

#[tokio::test]
async fn only_pages_of_the_service_use_its_cookie() {
    let dir = tempfile::tempdir().expect("a directory");
    let data_dir = dir.path().join("data");
    let key = add(&data_dir, "ops", &["--scope=admin"]);
    let other = "https://other.example";
    let node = Node::start_in(&data_dir, &["--cors-origins", other]);
    let session = node.request(Method::POST, "/dashboard/session");
    let signed_in = session.bearer_auth(&key).send().await.expect("an answer");
    let cookie = signed_in.headers()[SET_COOKIE].to_str().expect("text");
    assert!(
        cookie.ends_with("; Path=/; HttpOnly; SameSite=Strict"),
        "{cookie}"
    );
    let cookie = cookie.split(';').next().expect("a pair");
    let ask = |cookie: &str| node.request(Method::GET, "/tenants").header(COOKIE, cookie);
    let own = ApiResponse::of(ask(cookie)).await;
    assert_eq!(own.status, 200, "{}", own.text);
    let foreign = ApiResponse::of(ask(cookie).header(ORIGIN, other)).await;
    foreign.assert_problem(401, "key-required");
    let wrong = ApiResponse::of(ask("headcount-key=hck_0")).await;
    wrong.assert_problem(401, "key-required");
}

#[tokio::test]
async fn signing_out_removes_the_cookie_of_the_page() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = Node::start_in(&dir.path().join("data"), &[]);
    let request = node.request(Method::DELETE, "/dashboard/session");
    let answer = request.header("Headcount-Page", "443/a/").send().await;
    let own = "headcount-key-443%2Fa%2F=; Path=/a/; HttpOnly; SameSite=Strict; Max-Age=0";
    assert_eq!(answer.expect("an answer").headers()[SET_COOKIE], own);
}
