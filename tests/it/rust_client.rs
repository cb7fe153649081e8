//! The requests that the Rust client's builders become.
//!
//! Invariant: every method of a builder is called here.

use headcount_client::{
    CountsParams, MeterParams, MeterTenants, PublicClient, ReadingsParams, TenantsParams,
    UsageParams,
};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

/// A client of a server that refuses every request, and the targets of those requests.
async fn recorded() -> (PublicClient, mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let (record, targets) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut reader = BufReader::new(&mut stream);
            let mut head = String::new();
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
