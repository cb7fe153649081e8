//! The example of the README.
//!
//! Invariant: both have the same code, which `clients/tests` checks and runs.

use std::time::SystemTime;

use headcount_client::{Client, UsageRequest};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::var("HEADCOUNT_URL").unwrap_or("http://localhost:3000".into());
    let client = Client::new(&url)?;

    client.add("acme", "user-5").await?; // batched
    client.add_event("acme", "ann", SystemTime::now()).await?;
    client.flush().await?; // durable

    assert_eq!(client.count("acme").await?, 2);
    assert!(client.lookup("acme", "ann").await?.counted);
    let period = UsageRequest {
        from: "2025-01-01".into(),
        ..UsageRequest::default()
    };
    assert_eq!(client.usage("acme", &period).await?.total, 1);

    let mut pages = client.tenants("ac");
    while let Some(page) = pages.next_page().await? {
        assert_eq!(page[0].tenant, "acme");
    }

    client.add("acme", "").await?;
    if let Err(error) = client.flush().await {
        assert_eq!(error.failures()[0].item.id, "");
    }
    Ok(())
}
