//! The example of the README.
//!
//! Invariant: both have the same code, which `clients/tests` checks and runs.

use std::time::{Duration, SystemTime};

use headcount_client::{Client, Limit, MeterParams, Reading, UsageParams};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::var("HEADCOUNT_URL").unwrap_or("http://localhost:3000".into());
    let client = Client::new(&url)?;

    client.add("acme", "user-5").await?; // batched
    client.add_event("acme", "ann", SystemTime::now()).await?;
    client.flush().await?; // durable

    assert_eq!(client.count("acme").await?, 2);
    assert!(client.lookup("acme", "ann").await?.counted);
    let period = UsageParams::new("2025-01-01");
    assert_eq!(client.usage_with("acme", &period).await?.total, 1);
    let cohorts = client.cohorts_with("acme", &period).await?.cohorts;
    assert_eq!(cohorts[0].active, [1]); // with a step, also those who came back

    let mut pages = client.tenants("ac");
    while let Some(page) = pages.next_page().await? {
        assert_eq!(page[0].tenant, "acme");
    }

    let reading = Reading::new("acme", "req-1").value("cost", "0.0125");
    let reading = reading.dimension("model", "large");
    client.add_reading(reading).await?; // batched, and dated now
    let params = MeterParams::new("cost", period).by("model");
    let cost = client.meter_with("acme", &params).await?;
    assert_eq!(cost.groups[0].total.as_deref(), Some("0.0125"));

    assert!(call_model(&client, "req-2").await?); // defined below
    assert!(!call_model(&client, "req-3").await?);

    client.add("acme", "").await?;
    if let Err(error) = client.flush().await {
        assert_eq!(error.failures()[0].item.id, "");
    }
    Ok(())
}

async fn call_model(client: &Client, id: &str) -> Result<bool, Box<dyn std::error::Error>> {
    let estimate = Reading::new("acme", id).value("tokens", 800);
    let estimate = estimate.dimension("headcount_reserved", true);
    let quota = Limit::sum("tokens", 1000).from("2025-05-01");
    let client = client.with_deadline(Duration::from_secs(5));
    let spent = client.spend(estimate, &[quota]).await;
    let (may_count, sent) = match &spent {
        Ok(outcome) => (outcome.may_count, &outcome.reading),
        Err(error) => (error.may_count, &*error.reading),
    };
    if may_count {
        // Cancel the estimate, or it may use up quota although the request is not served.
        let mut zeros = sent.clone().value("tokens", 0).revision(1);
        zeros.dimensions.clear();
        client.add_reading(zeros).await?;
    }
    let outcome = spent?;
    if outcome.admitted {
        // Serve the request, then settle with the real amount.
        let mut used = outcome.reading.value("tokens", 640).revision(2);
        used.dimensions.remove("headcount_reserved");
        client.add_reading(used).await?;
    }
    Ok(outcome.admitted)
}
