//! A read as a value: its request, and how its response is decoded. Each read is built once, as a
//! [`ReadCall`]. [`PublicClient`] sends it once, and `Client` adds a flush and a failover.

use serde::de::DeserializeOwned;

use crate::error::{ClientError, no_answer};
use crate::params::QueryPairs;
use crate::public::{PublicClient, WholeResponse, endpoint};
use crate::usage::USAGE_TIMEOUT;

type Decode<T> = Box<dyn FnOnce(WholeResponse) -> Result<T, ClientError> + Send + Sync>;

/// A `GET` request whose response becomes a `T`.
pub(crate) struct ReadCall<T> {
    pub request: ReadRequest,
    pub decode: Decode<T>,
}

pub(crate) struct ReadRequest {
    pub target: String,
    pub query: QueryPairs,
    /// Whether the service may scan events or readings, which takes up to a minute.
    pub scans: bool,
}

impl<T: 'static> ReadCall<T> {
    /// A read whose response is the JSON of a `T`.
    pub(crate) fn json(target: impl Into<String>, query: QueryPairs) -> Self
    where
        T: DeserializeOwned,
    {
        Self::new(target, query, |answer| answer.decode())
    }

    pub(crate) fn new(
        target: impl Into<String>,
        query: QueryPairs,
        decode: impl FnOnce(WholeResponse) -> Result<T, ClientError> + Send + Sync + 'static,
    ) -> Self {
        let request = ReadRequest {
            target: target.into(),
            query,
            scans: false,
        };
        let decode = Box::new(decode);
        Self { request, decode }
    }

    pub(crate) fn scanning(mut self) -> Self {
        self.request.scans = true;
        self
    }

    /// Checks or converts the decoded response.
    pub(crate) fn and_then<U>(
        self,
        convert: impl FnOnce(T) -> Result<U, ClientError> + Send + Sync + 'static,
    ) -> ReadCall<U> {
        let Self { request, decode } = self;
        let decode = Box::new(|answer| convert(decode(answer)?));
        ReadCall { request, decode }
    }
}

impl PublicClient {
    pub(crate) async fn read<T>(&self, call: ReadCall<T>) -> Result<T, ClientError> {
        (call.decode)(self.get(call.request).await?)
    }

    async fn get(&self, request: ReadRequest) -> Result<WholeResponse, ClientError> {
        let url = endpoint(&self.base, &request.target)?;
        let mut get = self.http.get(url).query(&request.query);
        if request.scans {
            get = get.timeout(USAGE_TIMEOUT);
        }
        self.send(get).await.map_err(|error| no_answer(&error))
    }
}
