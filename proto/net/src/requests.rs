//! Records requests in the connection's [`Activity`], and applies a timeout to their bodies.
use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    body::{Body, Bytes, HttpBody},
    extract::Request,
    middleware::Next,
    response::Response,
};
use hyper::body::{Frame, SizeHint};
use tokio::time::{Sleep, sleep};

use crate::{
    Peer,
    activity::{Activity, ActivityGuard},
};

/// The longest allowed pause within a request body. Streams between members have their own timeouts.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// Counts the request as in progress and applies the body timeout. Install it with
/// `axum::middleware::from_fn` around every service on a [`Listener`](crate::Listener); otherwise connections
/// time out while they are in use.
pub async fn track_request(request: Request, next: Next) -> Response {
    let Some(activity) = request.extensions().get::<Peer>().and_then(|peer| peer.activity.clone()) else {
        return next.run(request).await;
    };

    let _served = activity.begin_request();
    next.run(request.map(|body| Body::new(TimedBody { body, activity, waiting: None }))).await
}

struct TimedBody {
    body: Body,
    activity: Arc<Activity>,
    waiting: Option<(ActivityGuard, Pin<Box<Sleep>>)>,
}

impl HttpBody for TimedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, activity, waiting } = self.get_mut();
        let polled = Pin::new(body).poll_frame(cx);
        if polled.is_ready() || activity.is_member() {
            *waiting = None;
            return polled;
        }

        let (_, timer) =
            waiting.get_or_insert_with(|| (activity.begin_body_wait(), Box::pin(sleep(BODY_TIMEOUT))));
        ready!(timer.as_mut().poll(cx));
        let message =
            format!("timed out after {} s waiting for the rest of the request body", BODY_TIMEOUT.as_secs());
        Poll::Ready(Some(Err(axum::Error::new(io::Error::new(io::ErrorKind::TimedOut, message)))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
