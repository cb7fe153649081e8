//! Connects a command to the service that its flags name.
//!
//! Invariant: no request is sent here, so only an invalid URL or key is an error.

use headcount_client::command::{RetryLimits, ServiceClient};
use headcount_client::{ClientError, PublicClient};

use super::client_args::{KeyArgs, UrlArgs};

/// A client whose requests are sent once. An empty `key` sends none.
pub(crate) fn public_client(node: &UrlArgs, key: &str) -> Result<PublicClient, ClientError> {
    PublicClient::new(&node.url)?.with_key(key)
}

/// A client that retries, and passes the cause of each outage to `on_wait`.
pub(crate) fn connect(
    node: &UrlArgs,
    key: &KeyArgs,
    retry: RetryLimits,
    on_wait: impl Fn(&str) + Send + Sync + 'static,
) -> Result<ServiceClient, ClientError> {
    Ok(ServiceClient::new(
        public_client(node, &key.key)?,
        retry,
        on_wait,
    ))
}
