//! The rules by which `headcount load` tells usage from totals, and reads a file like a post.
//!
//! Invariant: right input is loaded with no flag, and a refusal stores nothing.

use serde_json::{Map, Value, json};

use super::export::parsed;
use super::taking_back::User;
use crate::api::meters::post;
use crate::checker::Dice;
use crate::node::Node;

const MAY: &str = "--from 2025-05-01 --to 2025-06-01 --format ndjson";
const DRY_RUN: &str = "load rows --dry-run --tz UTC --value-column n";
/// Names that a spreadsheet, an exporter or a typo would explain, if they were in another file.
const NAMES: &str = "aB3|Ab3|acme|ACME|acme.|None|NULL|Total|1|1.0|1.23457E+15|#N/A|=1|'=1|-a|a;=b|\
    a,\"b\"| x |café|cafe\u{301}|\u{feff}a|M\u{fffd}ller|id|tenant";

fn random_reading(dice: &mut Dice) -> Value {
    let names = Vec::from_iter(NAMES.split('|'));
    let mut named = |keys: &[&str], texts: &[&str]| {
        let pairs = (0..=dice.below(2)).map(|_| (dice.of(keys).into(), dice.of(texts).into()));
        Map::from_iter(pairs)
    };
    let amounts = ["0", "-0.5", "7", "1.250", "99999999999999999999"];
    let values = named(&["cost", "-n", "value"], &amounts);
    let dimensions = named(&["currency", "+k"], &[&names[..], &["", "a\r\nb"]].concat());
    json!({
        "tenant": dice.of(&names), "id": dice.of(&names), "revision": dice.below(3),
        "time": 1_746_100_800_000 + dice.below(1 << 30), "values": values, "dimensions": dimensions,
    })
}

fn digests(user: &User) -> [String; 3] {
    let digest = |meter| user.ok(&format!("usage --meter={meter} --measure digest {MAY}"));
    ["cost", "-n", "value"].map(digest)
}

#[tokio::test(flavor = "multi_thread")]
async fn any_export_loads_into_the_same_digests_and_is_voided_with_no_flag() {
    for (seed, format) in (0..).zip(["ndjson", "csv", "json"]) {
        let source = Node::start(&[]);
        let copy = Node::start(&[]);
        let mut dice = Dice::seeded(seed);
        let readings = Vec::from_iter((0..400).map(|_| random_reading(&mut dice)));
        post(&source, "/readings", json!(readings)).await;
        let source = User::of(source.url());
        let copy = User::of(copy.url());
        let export = source.ok(&format!("readings --format {format}"));
        copy.write("export", &export);
        assert_eq!(copy.types("load export", "").stderr, "", "{format}");
        assert!(digests(&source).iter().all(|it| it.lines().count() > 20));
        assert_eq!(digests(&copy), digests(&source), "{format}");
        assert_eq!(copy.types("void", &export).stderr, "", "{format}");
        assert_eq!(copy.ok("readings --format ndjson"), "", "{format}");
    }
}

/// A table from words such as `acme,1,p,5`: tenant, day of May, project and amount.
fn table(rows: &str) -> String {
    let row = |row: &str| row.replacen(',', ",2025-05-0", 1) + "\n";
    "tenant,time,project,n\n".to_owned() + &String::from_iter(rows.split(' ').map(row))
}

#[test]
fn a_total_with_a_time_refuses_its_file_but_a_sum_by_chance_does_not() {
    let user = User::of("http://localhost:1");
    for (rows, line) in [
        (
            "a,1,All,150 a,1,p,10 a,2,q,20 b,3,r,30 c,4,s,40 d,5,t,50",
            Some(2),
        ),
        (
            "a,1,p,-1 a,2,q,-2 b,3,r,-3 c,4,s,-4 d,5,t,-500 e,6,,-510.1",
            Some(7),
        ),
        // For each day, for each tenant, and for both.
        (
            "a,1,p,1 b,1,q,20 x,1,,21 a,2,p,5 b,2,q,70 x,2,,75 a,3,p,900",
            Some(4),
        ),
        ("a,1,p,1 a,2,q,20 a,3,,21 b,3,p,5 b,4,q,70 b,5,,75", Some(4)),
        (
            "a,1,p,1 a,1,q,20 a,1,,21 a,2,p,5 a,2,q,70 a,2,,75 b,1,p,3 b,1,q,6 b,1,,9",
            Some(4),
        ),
        // The word needs fewer amounts.
        ("Total,1,,3 a,1,p,1 a,2,q,2", Some(2)),
        (
            "a,1,p,1 a,1,Subtotal,1 b,2,p,4 b,2,Subtotal,4 x,3,Total,5",
            Some(3),
        ),
        ("a,1,p,1 a,1,q,2 a,1,r,3", None),
        ("a,1,Basic,10 b,2,Total,99 a,3,Plus,25", None),
        (
            "a,1,p,9000000 b,1,p,9000000 c,1,p,1 d,1,p,2 e,1,p,3 f,1,p,4 g,1,p,5",
            None,
        ),
    ] {
        user.write("rows", table(rows));
        let load = format!("{DRY_RUN} --id-from-row");
        if let Some(line) = line {
            let refused = user.fails(&load, &format!("line {line}: the amount"));
            assert!(refused.stderr.contains("--literal Total"), "{refused:?}");
            user.types(&format!("{load} --literal Total"), "");
        } else {
            assert_eq!(user.types(&load, "").stderr, "", "{rows}");
        }
    }
}

#[test]
fn subtotals_with_ids_are_refused_but_a_plan_called_total_is_not() {
    let user = User::of("http://localhost:1");
    let months =
        "a,1,p,1 a,2,p,20 a,3,p,300 a,4,Total,321 a,5,p,4 a,6,p,50 a,7,p,600 a,8,Total,654";
    for (rows, is_refused) in [(months, true), ("a,1,p,1 a,2,q,2 b,3,Total,3", false)] {
        let table = table(rows);
        let numbered = (table.lines().zip(0..)).map(|(row, number)| format!("{row},r{number}\n"));
        user.write("rows", String::from_iter(numbered));
        let ran = user.run(format!("{DRY_RUN} --id-column r0").split(' '), "");
        assert_eq!(
            ran.stderr.contains("line 5: the amount"),
            is_refused,
            "{ran:?}"
        );
        assert_eq!(ran.status.success(), !is_refused);
    }
}

#[test]
fn each_tenant_has_one_currency_and_one_spelling_of_its_ids() {
    let user = User::of("http://localhost:1");
    for (rows, why) in [
        ("1,a,5,USD 2,b,7,EUR 3,a,1,usd", ""),
        ("1,a,$5, 2,b,€7,", ""),
        ("1,0015000000Gv7qA,5, 2,0015000000Gv7qa,7,", ""),
        ("1.0,a,5, 1.1,a,7, 2,a,1,", ""),
        ("1,a,5,USD 2,b,7,EUR 3,a,1,EUR", "line 4: the tenant \"a\""),
        ("1,a,$5, 2,a,¥2,", "line 3: the tenant \"a\""),
        ("1,a,5, 2,a,7, 1.0,a,5,", "line 4: the id \"1.0\""),
    ] {
        let rows = String::from_iter(rows.split(' ').map(|row| format!("{row},2025-05-01\n")));
        user.write("rows", format!("id,tenant,n,currency,time\n{rows}"));
        match why {
            "" => user.types(DRY_RUN, ""),
            _ => user.fails(DRY_RUN, why),
        };
    }
}

#[test]
fn a_file_means_what_its_rows_mean_in_a_post() {
    let node = Node::start(&[]);
    let user = User::of(node.url());
    let total = |meter| parsed(&user.ok(&format!("usage a --meter {meter} {MAY}")))["total"].take();
    let flags = "--tenant a --value-column n --value-column m";
    let retried = "id,time,n,m\n1,2025-05-31T23:59:58Z,200,\n1,2025-06-01T00:00:03Z,200,\n";
    user.types(&format!("load {flags}"), retried);
    assert_eq!((total("n"), total("m")), (json!("200"), json!("0")));
    user.write("later", retried.replace("00:00:03", "00:15:00"));
    user.fails(&format!("load later {flags}"), "its reading differs");

    user.write("d/a", r#"{"id":2,"time":1746100800,"n":1}"#);
    user.write("d/b", r#"{"id":3,"time":1746100800,"m":4,"user":"u"}"#);
    user.fails(&format!("load d/a {flags}"), "no field m");
    user.fails(
        &format!("load d {flags} --dimension-column usr"),
        "no field usr",
    );
    assert_eq!(total("n"), "200");
    let loaded = user.types(&format!("load d {flags} --dimension-column user"), "");
    assert!(
        loaded
            .stderr
            .contains(r#""m" in 1 of the files, such as d/a"#)
    );
    assert_eq!((total("n"), total("m")), (json!("201"), json!("4")));

    user.write("export", user.ok("readings --format csv"));
    user.fails("load export --value-column value", "omit --value-column");
}
