//! `close`, `expire`, `usage` and `readings` beside tenants that have very many names.
//!
//! Invariant: such a tenant costs no other tenant a check, and a check that is not made is named.

use serde_json::{Value, json};

use super::{
    Books, MAY, Node, assert_warns, at, exchange, output, post, reading, recording, server,
};
use crate::cli::export::{failure, parsed};

const EXPIRE: &str = "expire --tz UTC --yes --allow-most --before";

fn using(tenant: &str, id: u64, values: Value, dimensions: Value) -> Value {
    let mut row = reading(tenant, id, "05-10", 0, 0);
    (row["values"], row["dimensions"]) = (values, dimensions);
    row
}

/// Posts 104,000 dimension names in the meter `a`, which hide the tenant's later meters and all
/// later tenants from the service's list.
async fn fill_list(node: &Node, tenant: &str) {
    let row = |id| {
        let names = (0..8).map(|number| (format!("d{id}-{number}"), json!("v")));
        using(tenant, id, json!({"a": 1}), names.collect())
    };
    post(node, "/readings", (100..13_100).map(row).collect()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_with_many_meters_do_not_hide_an_unbilled_one() {
    let node = Node::start(&[]);
    for (tenant, meters) in [("t", 1_100), ("t150", 1_100), ("zz", 999)] {
        let row = |id| {
            using(
                tenant,
                id,
                json!({format!("a-{tenant}-{id}"): 1}),
                json!({}),
            )
        };
        post(&node, "/readings", (0..meters).map(row).collect()).await;
    }
    let ordinary = (0..1_200).map(|number| reading(&format!("t{number}"), 5_000, "04-10", 1, 0));
    post(&node, "/readings", ordinary.collect()).await;
    let unbilled = using("t1500", 1, json!({"storage": 1, "vms": 1}), json!({}));
    post(&node, "/readings", unbilled).await;
    let proxy = recording(&node);
    let ran = Books::new().refusal(&proxy.url, MAY);
    assert_warns(&ran, "\"storage\", used by \"t1500\"");
    for tenant in ["t", "t150", "zz"] {
        assert_warns(&ran, &format!("the tenant {tenant:?}"));
    }
    assert!(ran.stderr.lines().count() < 30, "{}", ran.stderr);
    assert!(proxy.requests.lock().len() < 1_100);
    let free = Books::new().close(node.url(), &format!("{MAY} --ignore-other-meters"));
    assert_eq!(free.stderr, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_names_stop_a_closing_only_with_unbilled_usage_in_an_open_period() {
    let node = Node::start(&[]);
    let books = Books::new();
    fill_list(&node, "noisy").await;
    let billed = ["noisy", "other"].map(|tenant| reading(tenant, 1, "06-10", 4, 0));
    post(&node, "/readings", json!(billed)).await;
    books.close(node.url(), "--meter cost --from 2025-06-01 --to 2025-07-01");
    let rows = ["noisy", "other"].map(|tenant| format!("{tenant},cost,06-01,07-01,4,1,false,4"));
    assert_eq!(books.csv()[1..], rows);
    // The truncated list lacks this meter.
    let mut late = reading("noisy", 2, "06-20", 4, 0);
    late["values"]["hidden"] = json!(1);
    post(&node, "/readings", late).await;
    let why = "in the readings of the tenant \"noisy\",";
    books.refuses(node.url(), "--to 2025-08-01", why);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_list_neither_hides_a_typo_nor_invents_one() {
    let node = Node::start(&[]);
    fill_list(&node, "noisy").await;
    let rows = json!([
        using("noisy", 1, json!({"own": 1}), json!({"team": "x"})),
        using("noisy", 2, json!({"seats": 1}), json!({})),
        using(
            "other",
            1,
            json!({"cost": 1, "gb": 1}),
            json!({"user": "u"})
        ),
    ]);
    post(&node, "/readings", rows).await;
    let url = node.url();
    let period = "--from 2025-05-01 --to 2025-06-01";
    for (meter, why) in [
        ("cots", "the meter \"cots\" (the nearest is \"cost\")"),
        ("own:distinct:taem", "no tenant has the dimension \"taem\""),
    ] {
        Books::new().refuses(
            url,
            &format!("{period} --ignore-other-meters --meter {meter}"),
            why,
        );
    }
    let refusal = |flags| Books::new().refusal(url, &format!("{period} {flags}"));
    let ran = refusal("--meter own:distinct:team --meter cost --by usr --ignore-other-meters");
    assert_warns(
        &ran,
        "(the nearest is \"user\") in this period, so nothing was closed",
    );
    let ran = refusal("--meter own:distinct:team --meter cost");
    assert_warns(&ran, "\"gb\", used by \"other\"");
    assert_warns(&ran, "in the readings of the tenant \"noisy\",");
    assert_warns(
        &refusal("--meter own --by taem --ignore-other-meters"),
        "or --by",
    );
    let close = |flags| Books::new().close(url, &format!("{period} --ignore-other-meters {flags}"));
    let ran = close("--meter seats --meter cost --by user");
    assert!(!ran.stderr.contains("check --by"), "{}", ran.stderr);
    assert_warns(&refusal("--tenant other --meter cots"), "\"cost\", used by");
    assert!(
        !close("--tenant other --meter own")
            .stderr
            .contains("check --meter")
    );

    for command in [
        "usage --meter cost --by usr",
        "usage --meter cots --total",
        "usage noisy --meter own --where team:y",
        "readings noisy --meter own --where team:y",
    ] {
        let ran = at(url, &format!("{command} {period}"));
        assert_warns(&ran, "too many meters and dimensions to tell");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_without_the_billed_meters_is_noticed_beside_a_truncated_list() {
    let live = Node::start(&[]);
    let wrong = Node::start(&[]);
    let books = Books::new();
    post(&live, "/readings", reading("a", 1, "05-10", 5, 0)).await;
    books.close(live.url(), &format!("{MAY} --final-before 2025-06-01"));
    fill_list(&wrong, "noisy").await;
    let june = "--to 2025-07-01 --final-before 2025-07-01 --ignore-other-meters";
    books.refuses(wrong.url(), june, "none of the billed meters");
}

#[tokio::test(flavor = "multi_thread")]
async fn balances_are_guarded_and_carried_beside_a_truncated_list() {
    let node = Node::start(&[]);
    fill_list(&node, "noisy").await;
    let rows = json!([
        using("noisy", 1, json!({"credits": -3}), json!({"team": "x"})),
        using("other", 1, json!({"credits": -70}), json!({})),
    ]);
    post(&node, "/readings", rows).await;
    let url = node.url();
    let may = format!("{EXPIRE} 2025-05-02");
    // The noisy tenant's readings stay, so its list is still truncated at the second expiry.
    let old = ["noisy", "other"].map(|tenant| {
        let mut row = using(tenant, 2, json!({"credits": -5}), json!({}));
        row["time"] = json!("2025-04-10T00:00:00Z");
        row["dimensions"] = json!({"team": if tenant == "noisy" { "x" } else { "" }});
        row
    });
    post(&node, "/readings", json!(old)).await;
    failure(url, &may, "negative sums would expire");
    failure(
        url,
        &format!("{may} --carry credits"),
        "of the tenant \"noisy\"",
    );
    failure(
        url,
        &format!("{may} --force --carry credit"),
        "no reading has",
    );
    failure(
        url,
        &format!("{may} --force --carry credits:taem"),
        "no dimension",
    );
    output(url, &format!("{may} --force --carry credits:team"));
    let sums = output(url, "usage --meter credits --from 2025-05-02 --format csv");
    assert!(sums.contains(",-8,") && sums.contains(",-75,"), "{sums}");
    let later = format!("{EXPIRE} 2025-05-03 --carry credits");
    failure(url, &later, "previous carry, so add team");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_expiry_carries_every_wallet_that_a_truncated_list_hides() {
    let node = Node::start(&[]);
    fill_list(&node, "noisy").await;
    // The list ends within "noisy", and only that tenant has the meter `own`.
    let wallets = [
        ("early", "credits", "x", -11),
        ("noisy", "credits", "x", -12),
        ("noisy", "credits", "y", 13),
        ("noisy", "own", "x", -14),
        ("noisy2", "credits", "y", -15),
        ("other", "credits", "x", -16),
    ];
    let rows = (0..).zip(wallets).map(|(id, (tenant, meter, team, sum))| {
        let mut row = using(tenant, id, json!({meter: sum}), json!({"team": team}));
        row["time"] = json!("2025-04-10T00:00:00Z");
        row
    });
    post(&node, "/readings", rows.collect()).await;
    let flags = "--force --carry credits:team --carry own:team";
    for day in ["2025-05-02", "2025-05-03"] {
        output(node.url(), &format!("{EXPIRE} {day} {flags}"));
        for (tenant, meter, team, sum) in wallets {
            let wallet = format!("--meter {meter} --where team:{team}");
            let usage = format!("usage {wallet} --from {day} --format csv");
            let csv = output(node.url(), &usage);
            let is_of_tenant = |row: &&str| row.split(',').any(|cell| cell == tenant);
            let row = csv.lines().find(is_of_tenant).unwrap_or_default();
            assert!(row.contains(&format!(",{sum},")), "{usage}: {csv}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_dimensions_neither_invent_a_wallet_nor_hide_one() {
    let node = Node::start(&[]);
    let row = |id| {
        let names = (0..8).map(|number| (format!("d{id}-{number}"), json!("v")));
        using("noisy", id, json!({"credits": 1}), names.collect())
    };
    post(&node, "/readings", (0..140).map(row).collect()).await;
    let dry_run = format!("{EXPIRE} 2025-06-01 --dry-run --carry credits");
    let reserved = format!("{dry_run}:headcount_reserved");
    failure(node.url(), &reserved, "no dimension");
    let open = json!({"headcount_reserved": "true"});
    let open = using("noisy", 140, json!({"credits": 1}), open);
    post(&node, "/readings", open).await;
    let plan = output(node.url(), &dry_run);
    assert!(plan.contains("noisy           140\n"), "{plan}");
    assert!(!plan.contains("wallets"), "{plan}");
    let purchase = using("noisy", 141, json!({"credits": -1}), json!({"user": "ann"}));
    post(&node, "/readings", purchase).await;
    let plan = output(node.url(), &dry_run);
    assert!(plan.contains("(--carry credits:user)"), "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expiry_reads_a_rare_meter_only_of_the_tenants_that_may_have_it() {
    let node = Node::start(&[]);
    // With their dimensions, these meters are too many names for one list.
    let own = (0..120).map(|number| {
        let mut row = reading(&format!("t{number}"), 0, "06-10", 0, 0);
        row["values"] = json!({format!("m{number}"): 1});
        row["dimensions"] = Value::from_iter((0..8).map(|at| (format!("d{at}"), "v")));
        row
    });
    post(&node, "/readings", own.collect()).await;
    let rare = [
        ("t0", "ann", 5),
        ("t57", "bob", 9),
        ("t99", "ann", 7),
        ("t99", "cat", -1),
    ];
    let rare = (1..).zip(rare).map(|(id, (tenant, user, amount))| {
        using(tenant, id, json!({"rare": amount}), json!({"user": user}))
    });
    post(&node, "/readings", rare.collect()).await;
    let proxy = recording(&node);
    let dry_run = format!("{EXPIRE} 2025-06-01 --dry-run --json");
    let plan = parsed(&output(&proxy.url, &dry_run));
    let meters = plan["meters"].as_array().expect("listed");
    let (rare, own) = meters.split_last().expect("not empty");
    assert_eq!(rare["expiring"], json!({"count": "4", "sum": "20"}));
    assert_eq!(own.len(), 120);
    assert!(own.iter().all(|meter| meter["staying"]["sum"] == "1"));
    let objections = plan["objections"].to_string();
    assert!(objections.contains("wallets of rare"), "{objections}");
    for (line, _) in proxy.requests.lock().iter() {
        let is_of_many = line.starts_with("GET /meters/");
        assert!(!is_of_many || line.contains("prefix=t"), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_complete_list_is_used_whole_if_its_division_is_refused() {
    let node = Node::start(&[]);
    let row = |id| using("noisy", id, json!({format!("m{id}"): 1}), json!({}));
    post(&node, "/readings", (0..1_010).map(row).collect()).await;
    post(&node, "/readings", reading("other", 1, "05-10", 5, 0)).await;
    for path in ["GET /tenants?", "/noisy/meters"] {
        let url = node.url().to_owned();
        let proxy = server(move |(line, body), _| {
            if line.contains(path) {
                return "HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"
                    .to_owned();
            }
            exchange(&url, line, body)
        });
        let ran = Books::new().refusal(&proxy.url, MAY);
        assert_warns(&ran, "in the readings of the tenants,");
        let dry_run = format!("{EXPIRE} 2025-06-01 --dry-run --carry cost");
        let plan = output(&proxy.url, &dry_run);
        assert!(
            plan.contains("m999") && !plan.contains("may lack"),
            "{plan}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newline_and_its_escape_are_different_groups_in_csv() {
    let node = Node::start(&[]);
    let books = Books::new();
    let texts = (0..).zip(["a\nb", r"a\nb", r"a\u000ab"]);
    let rows = texts.map(|(id, text)| using("t", id, json!({"cost": 1}), json!({"u": text})));
    post(&node, "/readings", rows.collect()).await;
    let flags = format!("{MAY} --by u");
    books.close(node.url(), &flags);
    let usage = output(node.url(), &format!("usage {flags} --format csv"));
    for csv in [books.csv().join("\n"), usage] {
        for cell in [r",a\u000ab,", r",a\nb,", r",a\u005cu000ab,"] {
            assert_eq!(csv.matches(cell).count(), 1, "{csv}");
        }
    }
}
