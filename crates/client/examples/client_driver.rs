//! Calls the client for the shared cases in `clients/tests`, and for the benchmark.
//!
//! Invariant: each line of input gets one line of output, as `clients/tests/harness.py` describes.

use std::io::{self, Write as _};
use std::time::{Duration, SystemTime};

use headcount_client::{
    Client, ClientError, DeliveryError, Item, Options, Pages, ReadError, UsageRequest,
};
use serde::Serialize;
use serde_json::{Value, json};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut client = None;
    for line in io::stdin().lines() {
        let call: Value = serde_json::from_str(&line?)?;
        let outcome = match &client {
            Some(client) if call[0] != "open" => run(client, &call).await,
            _ => {
                client = Some(open(&call[1], &call[2])?);
                Ok(Value::Null)
            }
        };
        writeln!(io::stdout(), "{}", outcome.unwrap_or_else(|error| error))?;
    }
    Ok(())
}

fn open(urls: &Value, given: &Value) -> Result<Client, ClientError> {
    let default = Options::default();
    let size = |name: &str, or| given[name].as_u64().map_or(or, |it| it as usize);
    let time = |name: &str, or| given[name].as_f64().map_or(or, Duration::from_secs_f64);
    let options = Options {
        key: given["key"].as_str().map(str::to_owned),
        batch_size: size("batch_size", default.batch_size),
        max_pending: size("max_pending", default.max_pending),
        max_age: time("max_age", default.max_age),
        timeout: time("timeout", default.timeout),
        retry_for: time("retry_for", default.retry_for),
        strong: given["strong"] == true,
    };
    Client::with_options(texts(urls), options)
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}

async fn run(client: &Client, call: &Value) -> Result<Value, Value> {
    let [method, tenant, text] = [0, 1, 2].map(|at| call[at].as_str().unwrap_or_default());
    let period = UsageRequest {
        from: text.to_owned(),
        to: call[3].as_str().map(str::to_owned),
        step: call[4].as_str().map(str::to_owned),
        tz: call[5].as_str().map(str::to_owned),
        ..UsageRequest::default()
    };
    Ok(match method {
        "add" => {
            let time = call[3]
                .as_u64()
                .map(|it| SystemTime::UNIX_EPOCH + Duration::from_secs(it));
            let added = client.add_item(Item::new(tenant, text, time)).await;
            added.map_err(undelivered)?.into()
        }
        "fill" => {
            for n in 0..call[2].as_u64().unwrap_or_default() {
                client
                    .add(tenant, format!("user-{n}"))
                    .await
                    .map_err(undelivered)?;
            }
            Value::Null
        }
        "flush" => client.flush().await.map_err(undelivered)?.into(),
        "count" => json!(client.count(tenant).await.map_err(failed)?),
        "counts" => json!(client.counts(texts(&call[1])).await.map_err(failed)?),
        "lookup" => json!(client.lookup(tenant, text).await.map_err(failed)?.counted),
        "state" => json!(client.lookup(tenant, text).await.map_err(failed)?),
        "void" => {
            let voided = match call[2].is_array() {
                true => client.void_many(tenant, texts(&call[2])).await,
                false => client.void(tenant, text).await,
            };
            voided.map_err(undelivered)?.into()
        }
        "erase" => client.erase(tenant).await.map_err(refused)?.into(),
        "reopen" => client.reopen(tenant).await.map_err(refused)?.into(),
        "usage" => json!(client.usage(tenant, &period).await.map_err(failed)?),
        "tenants" => all(client.tenants(tenant).page_size(2)).await?,
        "usage_by_tenant" => all(client.usage_by_tenant(tenant, &period).page_size(2)).await?,
        _ => json!("unknown method"),
    })
}

async fn all<T: Serialize>(mut pages: Pages<T>) -> Result<Value, Value> {
    let mut rows = Vec::new();
    while let Some(page) = pages.next_page().await.map_err(failed)? {
        rows.extend(page);
    }
    Ok(json!(rows))
}

fn undelivered(error: DeliveryError) -> Value {
    let failures = error.failures().iter();
    let failures = failures.map(|it| json!([it.item.id, it.error.is_retryable()]));
    json!({"undelivered": failures.collect::<Value>()})
}

fn refused(error: ClientError) -> Value {
    failed::<()>(error.into())
}

fn failed<T: Serialize>(error: ReadError<T>) -> Value {
    match error {
        ReadError::Delivery(error) => undelivered(error),
        ReadError::Inexact(answer) => json!({"inexact": answer}),
        ReadError::Request(ClientError::Refused { status, .. }) => json!({"status": status}),
        _ => json!({"status": null}),
    }
}
