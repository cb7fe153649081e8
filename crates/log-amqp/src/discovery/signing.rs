//! The code with which an announcement is signed, and the header that carries it.
//!
//! Invariant: a code is of the message's bytes and of the virtual host and prefix of its sender.

use lapin::BasicProperties;
use lapin::types::{AMQPValue, ByteArray, FieldTable};

use crate::options::AmqpOptions;
use headcount_auth::{ClusterSecret, Mac, Purpose};

/// The header of a message with the code of its bytes.
const MAC_HEADER: &str = "headcount-mac";

/// What signatures of announcements are bound to, so that those of one cluster are worth nothing in
/// another one with the same secret.
pub(super) fn scope(options: &AmqpOptions) -> String {
    format!("{}/{}", options.vhost(), options.prefix)
}

/// Whether `given` is the code of an announcement with these bytes in `scope`.
pub(super) fn is_signed(
    secret: &ClusterSecret,
    scope: &str,
    bytes: &[u8],
    given: Option<&[u8]>,
) -> bool {
    let (message, given) = ([scope.as_bytes(), bytes], given.and_then(Mac::from_bytes));
    given.is_some_and(|given| secret.has_signed(Purpose::Announcement, &message, &given))
}

/// The properties of a message with these bytes: their code, if the cluster has a secret.
pub(super) fn signed(options: &AmqpOptions, bytes: &[u8]) -> BasicProperties {
    let Some(secret) = &options.secret else {
        return BasicProperties::default();
    };
    let scope = scope(options);
    let code = secret
        .key()
        .mac(Purpose::Announcement, &[scope.as_bytes(), bytes]);
    let mut headers = FieldTable::default();
    let code = ByteArray::from(code.as_bytes().as_slice());
    headers.insert(MAC_HEADER.into(), AMQPValue::ByteArray(code));
    BasicProperties::default().with_headers(headers)
}

/// The code with which a message was signed.
pub(super) fn signature(properties: &BasicProperties) -> Option<&[u8]> {
    let headers = properties.headers().as_ref()?;
    match headers.inner().get(MAC_HEADER)? {
        AMQPValue::ByteArray(code) => Some(code.as_slice()),
        _ => None,
    }
}
