//! Calls the client for the shared cases in `clients/tests`, and for the benchmark.
//!
//! Invariant: each line of input gets one line of output, as `clients/tests/harness.py` describes.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::time::{Duration, SystemTime};

use headcount_client::{
    Client, ClientError, DeliveryError, DeliveryErrorKind, Item, Limit, MeterParams, Options,
    Pages, ReadError, Reading, ReadingsParams, UsageParams,
};
use serde::Serialize;
use serde_json::{Value, json};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut client = None;
    for line in io::stdin().lines() {
        let call: Value = serde_json::from_str(&line?)?;
        let outcome = match &client {
            Some(client) if call[0] == "why" => Ok(why(client, &call).await),
            Some(client) if call[0] != "open" => run(client, &call).await.map_err(without_why),
            _ => {
                client = Some(open(&call[1], &call[2])?);
                Ok(Value::Null)
            }
        };
        writeln!(io::stdout(), "{}", outcome.unwrap_or_else(|error| error))?;
    }
    Ok(())
}

async fn why(client: &Client, call: &Value) -> Value {
    let read = call.as_array().into_iter().flatten().skip(1).cloned();
    let refusal = run(client, &read.collect()).await.err();
    refusal.map_or(Value::Null, |error| error["why"].clone())
}

fn open(urls: &Value, given: &Value) -> Result<Client, ClientError> {
    let default = Options::default();
    let size = |name: &str, or| given[name].as_u64().map_or(or, |number| number as usize);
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
    let period = UsageParams::new(text);
    let period = call[3].as_str().into_iter().fold(period, UsageParams::to);
    let period = call[4].as_str().into_iter().fold(period, UsageParams::step);
    let period = call[5].as_str().into_iter().fold(period, UsageParams::tz);
    Ok(match method {
        "add" => {
            let time = call[3]
                .as_u64()
                .map(|seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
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
            let voided = if call[2].is_array() {
                client.void_many(tenant, texts(&call[2])).await
            } else {
                client.void(tenant, text).await
            };
            voided.map_err(undelivered)?.into()
        }
        "erase" => client.erase(tenant).await.map_err(refused)?.into(),
        "reopen" => client.reopen(tenant).await.map_err(refused)?.into(),
        "usage" => json!(client.usage_with(tenant, &period).await.map_err(failed)?),
        "tenants" => all(client.tenants(tenant).page_size(2)).await?,
        "usage_by_tenant" => all(client.usage_by_tenant_with(tenant, &period).page_size(2)).await?,
        "rolling" | "rolling_by_tenant" | "cohorts" => run_on_steps(client, call, &period).await?,
        _ => run_on_meters(client, call).await?,
    })
}

async fn run_on_steps(client: &Client, call: &Value, period: &UsageParams) -> Result<Value, Value> {
    let [method, tenant] = [0, 1].map(|at| call[at].as_str().unwrap_or_default());
    let window = call[6].as_u64().unwrap_or_default() as u32;
    let rolling = period.clone().window(window);
    // The other clients repeat the window in their answers.
    let with_window = |mut usage: Value| {
        usage["window"] = window.into();
        usage
    };
    Ok(match method {
        "cohorts" => json!(client.cohorts_with(tenant, period).await.map_err(failed)?),
        "rolling" => {
            let usage = client.usage_with(tenant, &rolling).await;
            with_window(json!(usage.map_err(failed)?))
        }
        _ => {
            let pages = client.usage_by_tenant_with(tenant, &rolling);
            let rows = all(pages.page_size(2)).await?;
            let rows = rows.as_array().into_iter().flatten().cloned();
            rows.map(with_window).collect()
        }
    })
}

async fn run_on_meters(client: &Client, call: &Value) -> Result<Value, Value> {
    let [method, tenant, id] = [0, 1, 2].map(|at| call[at].as_str().unwrap_or_default());
    Ok(match method {
        "add_reading" => match client.add_reading(reading(&call[1])).await {
            Ok(()) => Value::Null,
            Err(error) => json!({"invalid": error.to_string()}),
        },
        "spend" => spend(client, &call[1], call[2].as_f64()).await,
        "void_readings" => {
            let voided = client.void_readings(tenant, texts(&call[2])).await;
            voided.map_err(undelivered)?.into()
        }
        "lookup_reading" => json!(client.lookup_reading(tenant, id).await.map_err(failed)?),
        "meters" => json!(client.meters(tenant).await.map_err(failed)?),
        "meter" => {
            let usage = client.meter_with(tenant, &meter(&call[2])).await;
            json!(usage.map_err(failed)?)
        }
        "meter_by_tenant" => {
            let at_least = call[2]["at_least"].as_str();
            let mut pages = client.meter_by_tenant_with(tenant, at_least, &meter(&call[2]));
            let mut rows = Vec::new();
            while let Some(page) = pages.next_page().await.map_err(failed)? {
                rows.extend(page);
            }
            json!(rows)
        }
        "readings" => {
            let mut pages = client.readings_with(tenant, &list(&call[2]));
            let mut rows = Vec::new();
            while let Some(page) = pages.next_page().await.map_err(failed)? {
                rows.extend(page);
            }
            json!(rows)
        }
        _ => json!("unknown method"),
    })
}

async fn spend(client: &Client, given: &Value, deadline_s: Option<f64>) -> Value {
    let client = match deadline_s {
        Some(seconds) => client.with_deadline(Duration::from_secs_f64(seconds)),
        None => client.clone(),
    };
    let limits = given["limits"].as_array().into_iter().flatten();
    let limits: Vec<Limit> = limits.map(limit).collect();
    match client.spend(reading(given), &limits).await {
        Ok(outcome) => json!({
            "admitted": outcome.admitted,
            "repeat": outcome.repeat,
            "limits": outcome.limits,
            "time": json!(outcome.reading)["time"],
            "may_count": outcome.may_count,
        }),
        Err(failure) => {
            let status = match failure.error {
                ClientError::Refused { status, .. } | ClientError::Unavailable { status, .. } => {
                    Some(status)
                }
                _ => None,
            };
            let message = failure.to_string();
            json!({"status": status, "may_count": failure.may_count, "message": message})
        }
    }
}

fn limit(given: &Value) -> Limit {
    let texts: BTreeMap<String, String> = fields(given).collect();
    let text = |name: &str| texts.get(name).cloned().unwrap_or_default();
    let mut limit = match text("measure").as_str() {
        "count" => Limit::count(text("meter"), text("max")),
        "distinct" => Limit::distinct(text("meter"), text("of"), text("max")),
        _ => Limit::sum(text("meter"), text("max")),
    };
    for (name, value) in texts {
        limit = match name.as_str() {
            "from" => limit.from(value),
            "to" => limit.to(value),
            "tz" => limit.tz(value),
            _ => limit,
        };
    }
    fields(&given["where"]).fold(limit, |limit, (name, value)| limit.filter(name, value))
}

/// The fields of an object that are not null, as text.
fn fields(object: &Value) -> impl Iterator<Item = (String, String)> {
    let present = object
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(_, value)| !value.is_null());
    present.map(|(name, value)| {
        (
            name.clone(),
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned),
        )
    })
}

fn reading(given: &Value) -> Reading {
    let text = |name: &str| given[name].as_str().unwrap_or_default();
    let mut reading = Reading::new(text("tenant"), text("id"));
    reading.values.extend(fields(&given["values"]));
    reading.dimensions.extend(fields(&given["dimensions"]));
    let since = given["time"].as_u64().map(Duration::from_millis);
    reading.time = since.map(|since| SystemTime::UNIX_EPOCH + since);
    reading.revision(text("revision").parse().unwrap_or(0))
}

fn filters(given: &Value) -> impl Iterator<Item = (&String, &str)> {
    let filters = given["where"].as_object().into_iter().flatten();
    filters.flat_map(|(name, any)| {
        let any = any.as_array().into_iter().flatten();
        any.map(move |value| (name, value.as_str().unwrap_or_default()))
    })
}

/// Pages are tiny, unless the case names a size.
fn page_size(given: &Value) -> Option<usize> {
    given.get("page_size").is_none().then_some(2)
}

fn meter(given: &Value) -> MeterParams {
    let text = |name: &str| given[name].as_str();
    let mut period = UsageParams::new(text("from").unwrap_or_default());
    period = text("to").into_iter().fold(period, UsageParams::to);
    period = text("step").into_iter().fold(period, UsageParams::step);
    // With `of`, the client supplies this measure.
    let measure = text("measure").filter(|name| *name != "distinct" || text("of").is_none());
    period = measure.into_iter().fold(period, UsageParams::measure);
    let mut params = MeterParams::new(text("meter").unwrap_or_default(), period);
    params = text("of").into_iter().fold(params, MeterParams::distinct);
    params = texts(&given["by"]).fold(params, MeterParams::by);
    params = filters(given).fold(params, |params, (name, text)| params.filter(name, text));
    page_size(given)
        .into_iter()
        .fold(params, MeterParams::limit)
}

fn list(given: &Value) -> ReadingsParams {
    let text = |name: &str| given[name].as_str().into_iter();
    let mut params = ReadingsParams::default();
    params = text("from").fold(params, ReadingsParams::start);
    params = text("to").fold(params, ReadingsParams::to);
    params = text("tz").fold(params, ReadingsParams::tz);
    params = texts(&given["meter"]).fold(params, ReadingsParams::meter);
    params = filters(given).fold(params, |params, (name, text)| params.filter(name, text));
    if given["order"] == "desc" {
        params = params.descending();
    }
    page_size(given)
        .into_iter()
        .fold(params, ReadingsParams::limit)
}

async fn all<T: Serialize>(mut pages: Pages<T>) -> Result<Value, Value> {
    let mut rows = Vec::new();
    while let Some(page) = pages.next_page().await.map_err(failed)? {
        rows.extend(page);
    }
    Ok(json!(rows))
}

fn undelivered(error: DeliveryError) -> Value {
    if error.kind() == DeliveryErrorKind::Conflict {
        let conflicts = error.conflicts().iter();
        let conflicts = conflicts.map(|conflict| json!([conflict.reading.id, conflict.code]));
        return json!({"conflicts": conflicts.collect::<Value>()});
    }
    let failures = error.failures().iter();
    let failures = failures.map(|failure| match &failure.reading {
        Some(reading) => json!([
            failure.item.id,
            failure.error.is_retryable(),
            reading.values
        ]),
        None => json!([failure.item.id, failure.error.is_retryable()]),
    });
    json!({"undelivered": failures.collect::<Value>()})
}

/// Messages differ between the languages, so only the method `why` shows them.
fn without_why(mut error: Value) -> Value {
    if let Some(fields) = error.as_object_mut() {
        fields.remove("why");
    }
    error
}

fn refused(error: ClientError) -> Value {
    failed::<()>(error.into())
}

fn failed<T: Serialize>(error: ReadError<T>) -> Value {
    match error {
        ReadError::Delivery(error) => undelivered(error),
        ReadError::Inexact(answer) => json!({"inexact": answer}),
        ReadError::Request(ClientError::Refused { status, detail, .. }) => {
            json!({"status": status, "why": detail})
        }
        error => json!({"status": null, "why": error.to_string()}),
    }
}
