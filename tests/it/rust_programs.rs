//! Rust programs of users: code that was written against release 0.9, and the client's builders.
//!
//! Invariant: the code of release 0.9 is never adapted. If that code no longer compiles, the change
//! breaks programs; CONTRIBUTING.md has the recipes that do not.

use std::sync::Arc;

use headcount::cli::{self, Command};
use headcount::config::{ApiArgs, CommonArgs, CoordinatorArgs, CounterArgs, ServeArgs, StoreArgs};
use headcount_client::{
    Client, CountsParams, CountsRequest, MeterParams, MeterRequest, MeterTenants, PublicClient,
    Reading, ReadingsParams, ReadingsRequest, TenantsParams, TenantsRequest, UsagePageRequest,
    UsageParams, UsageRequest,
};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::node::Node;

/// Takes a struct apart and builds it again, without `..`, so that any new field is an error.
macro_rules! rebuilt {
    ($value:expr, $name:ident: $($field:ident)+) => {{
        let $name { $($field),+ } = $value;
        $name { $($field),+ }
    }};
}

fn parsed(line: &str) -> Command {
    cli::parse(line.split(' ').map(Into::into))
        .1
        .expect("valid")
}

#[test]
fn code_of_release_0_9_takes_the_arguments_of_nodes_apart() {
    let Command::Serve(serve) = parsed("headcount serve --items-max=5") else {
        panic!("serve")
    };
    let serve = rebuilt!(*serve, ServeArgs: common store division api secret);
    let api = rebuilt!(serve.api, ApiArgs: items_max body_bytes_max bodies_bytes_max body_timeout_ms
        accept_timeout_ms waiting_bytes_max waiting_posts_max batch_bytes_max date_items reading_ids
        cors_origins hosts keys insecure);
    assert_eq!(api.items_max, 5);

    let line = "headcount coordinator --amqp-url=amqp://broker --counters=c1 --connections-max=6";
    let Command::Coordinator(coordinator) = parsed(line) else {
        panic!("coordinator")
    };
    let coordinator = rebuilt!(*coordinator, CoordinatorArgs: common cluster api division
        queue_messages_max management_url management_url_file);
    let common = rebuilt!(coordinator.common, CommonArgs: config listen probe_listen tls
        connections_max address_connections_max idle_timeout_ms shutdown_delay_ms drain_timeout_ms
        audit_file log log_format);
    assert_eq!(common.connections_max, 6);

    let line = "headcount counter --amqp-url=amqp://broker --name=c1 --memory-mb=7";
    let Command::Counter(counter) = parsed(line) else {
        panic!("counter")
    };
    let counter = rebuilt!(*counter, CounterArgs: common store cluster name division adopt
        prefetch);
    let store = rebuilt!(counter.store, StoreArgs: dir memory_mb);
    assert_eq!(store.memory_mb, 7 << 20);
}

#[tokio::test]
#[allow(
    clippy::default_trait_access,
    reason = "a generic parameter would break such calls"
)]
async fn code_of_release_0_9_reads_with_request_structs() {
    let node = Node::start(&[]);
    let client = Client::new(node.url()).expect("a client");
    client.add("acme", "1").await.expect("queued");
    let reading = Reading::new("acme", "1").value("tokens", 820);
    client.add_reading(reading).await.expect("queued");

    let period = UsageRequest {
        from: "2025-05-01".into(),
        ..Default::default()
    };
    let period = rebuilt!(period, UsageRequest: from to step tz measure consistency after);
    let request = MeterRequest {
        meter: "tokens".into(),
        period,
        ..Default::default()
    };
    let shared = Arc::new(rebuilt!(request, MeterRequest: meter period by filters limit));
    let usage = client.meter("acme", &shared).await.expect("read");
    assert_eq!(usage.total.as_deref(), Some("820"));
    let inferred = client
        .readings("acme", &Default::default())
        .next_page()
        .await;
    assert_eq!(inferred.expect("read").expect("a page").len(), 1);

    let public = PublicClient::new(node.url()).expect("a client");
    let request = rebuilt!(ReadingsRequest::default(), ReadingsRequest: from to tz meters filters
        descending limit consistency after);
    let page = public.readings_page("acme", &request, None).await;
    assert_eq!(page.expect("read").json().len(), 1);
    let request = rebuilt!(TenantsRequest::default(), TenantsRequest: prefix cursor limit
        consistency after);
    assert_eq!(
        public.tenants(&request).await.expect("read").tenants.len(),
        1
    );
    let page = rebuilt!(UsagePageRequest::default(), UsagePageRequest: prefix cursor limit);
    assert!(
        public
            .usage_page(&shared.period, &page)
            .await
            .expect("read")
            .exact
    );
    let request = CountsRequest {
        tenants: vec!["acme".into()],
        consistency: None,
        after: None,
    };
    assert_eq!(public.counts(&request).await.expect("read")[0].count, 1);
}

/// A client of a server that refuses every request, and the targets of those requests.
async fn recorded() -> (PublicClient, mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let (record, targets) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let (mut reader, mut head) = (BufReader::new(&mut stream), String::new());
            while !head.ends_with("\r\n\r\n") {
                assert_ne!(reader.read_line(&mut head).await.expect("a line"), 0);
            }
            let target = head.split(' ').nth(1).expect("a target");
            record.send(target.to_owned()).expect("the test runs");
            let refusal = b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n";
            stream.write_all(refusal).await.expect("written");
        }
    });
    (PublicClient::past_proxies(&url).expect("a client"), targets)
}

#[tokio::test]
async fn every_parameter_of_a_builder_reaches_the_request() {
    let (client, mut targets) = recorded().await;
    let mut sent = |is_refused: bool| {
        assert!(is_refused);
        targets.try_recv().expect("a request")
    };

    let usage = UsageParams::new("F")
        .to("T")
        .step("day")
        .tz("Z")
        .measure("new");
    let usage = usage.consistency("strong").after("A").window(7);
    assert_eq!(
        sent(client.usage_with("t", &usage).await.is_err()),
        "/items/t/usage?from=F&to=T&step=day&tz=Z&measure=new&consistency=strong&after=A&window=7"
    );

    let meter = MeterParams::new("m", UsageParams::new("F")).by("a").by("b");
    let meter = meter.filter("c", "x").distinct("d").limit(5);
    let one = MeterTenants::One("t".into());
    assert_eq!(
        sent(
            client
                .meter_page_with(&one, &meter, Some("C"))
                .await
                .is_err()
        ),
        "/items/t/meters/m?from=F&measure=distinct&of=d&by=a%2Cb&where=c%3Ax&cursor=C&limit=5"
    );
    let ranking = MeterParams::new("m", UsageParams::new("F")).limit(5).top(3);
    assert_eq!(
        sent(client.meter_page_with(&one, &ranking, None).await.is_err()),
        "/items/t/meters/m?from=F&top=3"
    );

    let list = ReadingsParams::default()
        .start("F")
        .to("T")
        .tz("Z")
        .meter("m")
        .filter("c", "x");
    let list = list.descending().limit(5).consistency("strong").after("A");
    assert_eq!(
        sent(client.readings_page_with("t", &list, None).await.is_err()),
        "/items/t/readings?order=desc&limit=5&from=F&to=T&tz=Z&consistency=strong&after=A&meter=m\
         &where=c%3Ax"
    );

    let tenants = TenantsParams::default().prefix("P").cursor("C").limit(5);
    let tenants = tenants.consistency("strong").after("A");
    assert_eq!(
        sent(client.tenants_with(&tenants).await.is_err()),
        "/tenants?prefix=P&cursor=C&limit=5&consistency=strong&after=A"
    );
    let counts = CountsParams::new(["t", "u"])
        .consistency("strong")
        .after("A");
    assert_eq!(
        sent(client.counts_with(&counts).await.is_err()),
        "/counts?tenant=t&tenant=u&consistency=strong&after=A"
    );
}
