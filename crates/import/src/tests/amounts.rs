//! The decimal separator and the currency, as all amounts of a column show them.
//!
//! Invariant: no amount is read before it has one value.

use super::*;

const WORDS: &str = "for=t value=n waits";
const DOUBT: &str = "! line 2: value …with --decimal '.' or --decimal ','";

fn rows(delimiter: char, amounts: &str) -> String {
    let rows = amounts
        .split(' ')
        .map(|amount| format!("a{delimiter}\"{amount}\"\n"));
    format!("id{delimiter}n\n{}", String::from_iter(rows))
}

#[test]
fn one_amount_of_a_file_settles_the_separator_of_all() {
    for (amounts, told) in [
        ("2,25", &["2= --decimal ','", "a@t 2.25"][..]),
        ("1,250.5", &["2= --decimal '.'", "a@t 1250.5"]),
        (
            "3.000 7 12,50",
            &["4= --decimal ','", "a@t 3000", "a@t 7", "a@t 12.5"],
        ),
        ("3.000 12.50", &["3= --decimal '.'", "a@t 3", "a@t 12.5"]),
        ("1,250 0.5", &["3= --decimal '.'", "a@t 1250", "a@t 0.5"]),
        (
            "1,250 0,125",
            &["3= --decimal ','", "a@t 1.25", "a@t 0.125"],
        ),
        (
            "1.250 1.000.000",
            &["3= --decimal ','", "a@t 1250", "a@t 1000000"],
        ),
        ("12.50 3.000", &["a@t 12.5", "a@t 3"]),
        (
            "1.250 x 2,5",
            &["4= --decimal ','", "a@t 1250", "3: value \"x\"…", "a@t 2.5"],
        ),
        ("1,250 7", &[DOUBT]),
        ("1.250 1,250", &[DOUBT]),
        ("$1.250", &[DOUBT]),
    ] {
        for delimiter in [',', ';', '\t'] {
            check_file(rows(delimiter, amounts), WORDS, told);
        }
    }
}

#[test]
fn a_point_before_three_digits_is_decimal_except_in_a_spreadsheets_export() {
    let plain = ["a@t 1.137", "a@t 2"];
    check_file(rows(',', "1.137 2"), WORDS, &plain);
    check(rows(',', "1.137 2"), WORDS, &plain);
    check_file(r#"{"id":"a","n":"1.137"}"#, WORDS, &plain[..1]);
    for delimiter in [';', '\t'] {
        let content = rows(delimiter, "1.137 2");
        check_file(&content, WORDS, &[DOUBT]);
        check(&content, WORDS, &["2 waits", DOUBT]);
        check(&content, &format!("{WORDS} decimal=."), &plain);
        check(
            &content,
            &format!("{WORDS} decimal=,"),
            &["a@t 1137", "a@t 2"],
        );
    }
    // The decimal comma of another column takes that assumption away.
    check_file(
        "id,n,m\na,1.137,\"2,5\"\n",
        "for=t value=n value=m",
        &[DOUBT],
    );
}

#[test]
fn a_pipe_waits_from_its_first_doubtful_amount() {
    let content = rows(';', "7 3.000 8");
    let stopped = "! the reading was stopped";
    let open = |content: &str| events(content.as_bytes().chain(Stopped), WORDS);
    assert_eq!(open(&content), ["a@t 7", "3 waits", stopped]);
    let told = [
        "a@t 7",
        "3 waits",
        "5= --decimal ','",
        "a@t 3000",
        "a@t 8",
        "a@t 12.5",
        stopped,
    ];
    assert_eq!(open(&format!("{content}a;12,50\n")), told);
}

#[test]
fn a_contradiction_refuses_a_file_and_makes_a_row_of_a_pipe_invalid() {
    let amounts = "1.5 2,5 3";
    let why = "\"2,5\" has another decimal separator than \"1.5\" on line 2…--decimal";
    let content = rows(';', amounts);
    check_file(
        &content,
        WORDS,
        &["a@t 1.5", &format!("! line 3: value {why}")],
    );
    check(
        &content,
        WORDS,
        &["a@t 1.5", &format!("3: value {why}"), "a@t 3"],
    );
    let told = [
        "a@t 1.5",
        "3: value \"2,5\" of \"n\" does not fit --decimal…",
    ];
    check_file(rows(';', "1.5 2,5"), "for=t value=n decimal=.", &told);
}

#[test]
fn a_currency_may_have_several_names_and_each_column_its_own() {
    check_file(
        rows(';', "$1 2USD US$3 4"),
        WORDS,
        &["a@t 1", "a@t 2", "a@t 3", "a@t 4"],
    );
    check_file(
        "id;n;m\na;$1;2€\nb;$3;4 EUR\n",
        "for=t value=n value=m",
        &["a@t 1 2", "b@t 3 4"],
    );
}

#[test]
fn a_column_of_currencies_is_told_unless_a_flag_selects_it() {
    let table = "id,Currency,amount,n\na,usd,1,1\nb,usd,2,2\nc,nan,3,3\nd,THB,4,4\n";
    let told = [
        "2 in $", "a@t 1", "3 in $", "b@t 2", "c@t 3", "5 in THB", "d@t 4",
    ];
    check(table, "for=t value=n", &told);
    check("id,concurrency,n\na,4,1\n", "for=t value=n", &["a@t 1"]);
    for words in ["value=amount by=currency", "value=amount id=id,currency"] {
        let told = events_of_file(table, &format!("for=t {words}"));
        assert!(!told.concat().contains(" in $"), "{words}: {told:?}");
    }
    let json = r#"{"id":"a","user":{"currency":"GBP"},"data":{"cost":1}}
        {"id":"b","user":{"currency":"GBP"},"data":{"cost":2,"currency_code":"EUR"}}"#;
    check(json, "for=t value=data.cost", &["a@t 1", "2 in €", "b@t 2"]);
}

#[test]
fn only_the_billing_currency_of_rows_that_count_is_told() {
    let table =
        "id;cost;PricingCurrency;BillingCurrency\na;1.250;EUR;USD\nb;;EUR;GBP\nc;2,5;EUR;Euro\n";
    let told = events_of_file(table, "for=t value=cost null=");
    let currencies = Vec::from_iter(told.iter().filter(|event| event.contains(" in ")));
    assert_eq!(currencies, ["2 in $", "4 in EURO"]);
    let told = events_of_file(table, "for=t value=cost null= by=BillingCurrency");
    assert!(!told.concat().contains(" in "), "{told:?}");
}

#[test]
fn the_column_that_fits_the_amounts_best_has_their_currency() {
    for (names, words) in [
        ("payout_currency,currency", "by=payout_currency"),
        ("currency,BillingCurrency", ""),
        ("BillingCurrency,cost_currency", ""),
        ("currency_rate,CurrencyIsoCode", ""),
    ] {
        let table = format!("id,cost,{names}\na,1,USD,JPY\n");
        let told = events_of_file(table, &format!("for=t value=cost {words}"));
        assert_eq!(told[0], "2 in JPY", "{names}");
    }
    let late = "{\"id\":1,\"n\":1}\n".repeat(20) + r#"{"id":2,"n":1,"currency":"JPY"}"#;
    assert_eq!(events_of_file(late, "for=t value=n")[20], "21 in JPY");
}

#[test]
fn a_folder_may_name_the_currency() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("currency=JPY")).unwrap();
    std::fs::write(dir.path().join("currency=JPY/a.csv"), "").unwrap();
    let found = parts(dir.path().to_str().unwrap()).unwrap();
    let input = Input {
        name: "a.csv",
        bytes: Box::new(&b"id,price\na,6\n"[..]),
        file: None,
    };
    let told = events_of(input, found.first(), "for=t value=price");
    assert_eq!(told, ["2 in JPY", "a@t 6"]);
}

#[test]
#[cfg_attr(not(feature = "parquet"), ignore = "needs the feature parquet")]
fn the_currencies_of_parquet_are_told_and_change_no_hash() {
    let money = include_bytes!("../../samples/money.parquet");
    let told = ["1 in $", "a@t 1", "b@t 2", "3 in JPY", "c@t 3"];
    check(money, "for=t value=amount", &told);
    let mut hashed = events_of_file(money, "for=t row value=amount");
    hashed.retain(|event| !event.contains(" in "));
    let selected = events_of_file(money, "for=t row value=amount by=currency");
    let is_same = |(hashed, selected): (&String, &String)| selected.starts_with(hashed);
    assert!(hashed.len() == 3 && hashed.iter().zip(&selected).all(is_same));
}
