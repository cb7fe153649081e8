//! The example of the README.
//!
//! Invariant: both have the same code, which `clients/tests` checks and runs.

use std::time::{Duration, SystemTime};

use headcount_client::{Client, Limit, MeterParams, Reading, ReserveOutcome, UsageParams};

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
    let quota = Limit::sum("tokens", 1000).from("2025-05-01");
    let client = client.with_deadline(Duration::from_secs(5));
    let ReserveOutcome::Admitted(mut call) = client.reserve(estimate, &[quota], None).await? else {
        return Ok(false);
    };
    // Serve the request, and note what it has used.
    call.add("tokens", 640)?;
    call.set_dimension("model", "large")?;
    call.settle()?;
    Ok(true)
}
