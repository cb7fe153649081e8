//! Offers the plain requests that hyper has read to the fast path, ahead of the router.
//!
//! Invariant: the router gets every other request with its whole body.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::http::{Request, Response};
use bytes::Bytes;
use http_body_util::{BodyExt, Either};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::timeout;

use super::front::BODY_WAIT_MAX;
use crate::Routes;
use crate::connection::caller::Caller;
use crate::request::plain::PlainHead;
use crate::response::{ResponseBody, whole};
use crate::routing::fast_path::{PlainHandler, PlainOutcome};

/// Answers a request of `caller`.
pub(super) async fn answer(
    routes: &Routes,
    fast_path: Option<&impl PlainHandler>,
    request: Request<Incoming>,
    caller: &Caller,
) -> Result<Response<ResponseBody>, !> {
    let (parts, rest) = request.into_parts();
    let mut body = PeekedBody { first: None, rest };
    if let Some(fast_path) = fast_path
        && fast_path.has_route(&parts.method, parts.uri.path())
        && let Some(head) = PlainHead::of(&parts, body.size_hint().exact())
        && let Some(bytes) = body.peek_whole().await
    {
        match fast_path.answer(&head, bytes, caller).await {
            PlainOutcome::Json(json) => {
                let mut response = whole(json).map(Either::Left);
                response.headers_mut().extend(routes.common_headers());
                return Ok(response);
            }
            PlainOutcome::Response(response) => return Ok(*response),
            PlainOutcome::Declined => {}
        }
    }
    let request = Request::from_parts(parts, body);
    routes.clone().answer(request, caller.clone()).await
}

/// A body whose first frame may have been read already.
struct PeekedBody {
    first: Option<hyper::Result<Frame<Bytes>>>,
    rest: Incoming,
}

impl PeekedBody {
    /// Returns the whole body, if it arrives soon and in one frame.
    async fn peek_whole(&mut self) -> Option<&[u8]> {
        if self.rest.is_end_stream() {
            return Some(&[]);
        }
        self.first = timeout(BODY_WAIT_MAX, self.rest.frame()).await.ok()?;
        self.first_data().filter(|_| self.rest.is_end_stream())
    }

    fn first_data(&self) -> Option<&[u8]> {
        Some(self.first.as_ref()?.as_ref().ok()?.data_ref()?)
    }
}

impl Body for PeekedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        match self.first.take() {
            Some(first) => Poll::Ready(Some(first)),
            None => Pin::new(&mut self.rest).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.rest.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let peeked = self.first_data().map_or(0, <[u8]>::len) as u64;
        let rest = self.rest.size_hint().exact();
        rest.map_or_default(|rest| SizeHint::with_exact(peeked + rest))
    }
}
