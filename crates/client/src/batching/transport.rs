//! Sends a request to one coordinator after another, as [`Retries`] decides.
//!
//! Invariant: every attempt sends the same bytes.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use reqwest::{RequestBuilder, Url};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::session::Session;
use super::types::Options;
use super::warnings::Warnings;
use crate::error::{ClientError, no_answer};
use crate::public::{PublicClient, WholeResponse, endpoint};
use crate::retries::{Coordinators, Retries};

pub(super) struct Transport {
    pub options: Options,
    pub urls: Vec<String>,
    pub session: Arc<Mutex<Session>>,
    pub warnings: Warnings,
    pub nodes: Vec<PublicClient>,
    /// The only service that may accept posts.
    pub only_service: Option<String>,
    coordinators: Arc<Mutex<Coordinators>>,
}

impl Transport {
    pub(super) fn new(urls: Vec<String>, mut options: Options) -> Result<Self, ClientError> {
        let key = options.key.as_deref().unwrap_or_default();
        let nodes = urls.iter().map(|url| PublicClient::new(url)?.with_key(key));
        let mut nodes = nodes.collect::<Result<Vec<_>, _>>()?;
        nodes.iter_mut().for_each(|node| node.adds_remedy = false);
        if nodes.is_empty() {
            return Err(ClientError::Url(String::new()));
        }
        options.max_pending = options.max_pending.max(1);
        options.batch_size = options.batch_size.clamp(1, options.max_pending);
        Ok(Self {
            options,
            urls,
            session: Arc::default(),
            warnings: Warnings::default(),
            only_service: None,
            coordinators: Coordinators::new(nodes.len()),
            nodes,
        })
    }

    /// The same session over new connections, because a connection ends with its runtime.
    pub(super) fn for_another_runtime(&self) -> Result<Self, ClientError> {
        Ok(Self {
            session: Arc::clone(&self.session),
            ..Self::new(self.urls.clone(), self.options.clone())?
        })
    }

    /// The same session and connections, for one attempt at each URL.
    pub(super) fn for_leftovers(&self, service: Option<&str>) -> Self {
        Self {
            options: Options {
                retry_for: Duration::ZERO,
                ..self.options.clone()
            },
            urls: self.urls.clone(),
            session: Arc::clone(&self.session),
            warnings: Warnings::default(),
            nodes: self.nodes.clone(),
            only_service: service.map(str::to_owned),
            coordinators: Coordinators::new(self.nodes.len()),
        }
    }

    /// The id of the service, if a response had it.
    pub(super) fn service(&self) -> Option<String> {
        self.session.lock().service.clone()
    }

    pub(super) fn prefer_next(&self) {
        self.coordinators.lock().prefer_next();
    }

    /// The retries of a request that begins now.
    pub(super) fn retries(&self) -> Retries {
        Retries::over(Arc::clone(&self.coordinators), self.options.retry_for)
    }

    pub(super) async fn request<T: DeserializeOwned>(
        &self,
        path: &str,
        build: impl Fn(&reqwest::Client, Url) -> RequestBuilder,
    ) -> Result<T, ClientError> {
        self.request_until(|_| false, &mut false, path, build).await
    }

    /// Sends a request with retries, but stops at any error for which `is_final` holds. Sets
    /// `may_count` if a failed attempt may have taken effect.
    pub(super) async fn request_until<T: DeserializeOwned>(
        &self,
        is_final: impl Fn(&ClientError) -> bool,
        may_count: &mut bool,
        path: &str,
        build: impl Fn(&reqwest::Client, Url) -> RequestBuilder,
    ) -> Result<T, ClientError> {
        let answered = self.exchange(is_final, may_count, path, build).await;
        answered.map(|(decoded, _)| decoded)
    }

    /// Like [`Self::request_until`], and also returns the response that was decoded.
    pub(super) async fn exchange<T: DeserializeOwned>(
        &self,
        is_final: impl Fn(&ClientError) -> bool,
        may_count: &mut bool,
        path: &str,
        build: impl Fn(&reqwest::Client, Url) -> RequestBuilder,
    ) -> Result<(T, WholeResponse), ClientError> {
        let mut retries = self.retries();
        let mut delay = retries.choose(Instant::now())?;
        loop {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            let node = &self.nodes[retries.node];
            let answer = node.send(build(&node.http, endpoint(&node.base, path)?));
            let answer = answer
                .await
                .inspect(|it| self.session.lock().note_service(it));
            *may_count |= match &answer {
                Ok(answer) => answer.status.is_server_error(),
                Err(error) => !error.is_connect(),
            };
            match answer
                .map_err(|it| no_answer(&it))
                .and_then(|it| Ok((it.decode()?, it)))
            {
                Err(error) if !is_final(&error) => delay = retries.after(error)?,
                outcome => return outcome,
            }
        }
    }
}
