//! Signs announcements with a message authentication code (MAC), which travels in a header.
//!
//! Invariant: the MAC covers the message body and the sender's virtual host and prefix.

use lapin::BasicProperties;
use lapin::types::{AMQPValue, ByteArray, FieldTable};

use crate::options::AmqpOptions;
use headcount_auth::{ClusterSecret, Mac, MacPurpose};

/// The message header that holds the MAC.
const MAC_HEADER: &str = "headcount-mac";

/// The scope that a signature is bound to, so that an announcement cannot be replayed in another
/// cluster with the same secret.
pub(super) fn scope(options: &AmqpOptions) -> String {
    format!("{}/{}", options.vhost(), options.prefix)
}

/// Whether `given` is a valid MAC for `bytes` in `scope`.
pub(super) fn is_signed(
    secret: &ClusterSecret,
    scope: &str,
    bytes: &[u8],
    given: Option<&[u8]>,
) -> bool {
    let message = [scope.as_bytes(), bytes];
    let given = given.and_then(Mac::from_bytes);
    given.is_some_and(|given| secret.has_signed(MacPurpose::Announcement, &message, &given))
}

/// Returns the message properties for `bytes`, including the MAC if the cluster has a secret.
pub(super) fn signed(options: &AmqpOptions, bytes: &[u8]) -> BasicProperties {
    let Some(secret) = &options.secret else {
        return BasicProperties::default();
    };
    let scope = scope(options);
    let code = secret
        .key()
        .mac(MacPurpose::Announcement, &[scope.as_bytes(), bytes]);
    let mut headers = FieldTable::default();
    let code = ByteArray::from(code.as_bytes().as_slice());
    headers.insert(MAC_HEADER.into(), AMQPValue::ByteArray(code));
    BasicProperties::default().with_headers(headers)
}

/// Extracts the MAC from a message's headers.
pub(super) fn signature(properties: &BasicProperties) -> Option<&[u8]> {
    let headers = properties.headers().as_ref()?;
    match headers.inner().get(MAC_HEADER)? {
        AMQPValue::ByteArray(code) => Some(code.as_slice()),
        _ => None,
    }
}
