//! The header in which an announcement carries its code.
//!
//! Invariant: a code is of the message's bytes and of the virtual host and prefix of its sender.

use lapin::BasicProperties;
use lapin::types::{AMQPValue, ByteArray, FieldTable};

use super::AmqpOptions;
use super::admission::scope;
use headcount_auth::Purpose;

/// The header of a message with the code of its bytes.
const MAC_HEADER: &str = "headcount-mac";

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
