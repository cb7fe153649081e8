//! Reads arbitrary bytes as the input of a connection. Whatever the fast path takes for a request,
//! hyper reads as the same one, with the same end. A sequence of requests is read alike however
//! often the connection passes between the two.

#![cfg_attr(not(test), no_main)]

use headcount_http::fuzzing::{plain_request, request_sequence};

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| run(input));

pub(crate) fn run(input: &[u8]) {
    plain_request(input);
    request_sequence(input);
}
