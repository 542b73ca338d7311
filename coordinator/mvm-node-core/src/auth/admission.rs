//! Ends a request or its response when the token that admitted it no longer allows it.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use axum::{
    body::{Body, Bytes, HttpBody},
    response::Response,
};
use hyper::body::{Frame, SizeHint};
use tokio::time::{Instant, Interval, interval_at};

use super::{Identity, Scope, Tokens};
use crate::id;

/// The interval between checks of an idle request. Any other is checked before each step.
const PERIOD: Duration = Duration::from_secs(1);

/// The permission of one request.
pub(crate) struct Admission {
    tokens: Arc<Tokens>,
    /// `None` if the node required no token.
    identity: Option<Identity>,
    needed: Scope,
    checks: Interval,
}

/// The end of an [`Admission`].
#[derive(Debug, thiserror::Error)]
#[error(
    "the token was revoked, was restricted or expired during the request; \
     a change that it asked for may still be applied"
)]
pub(crate) struct Withdrawn;

impl Admission {
    pub(crate) fn new(tokens: Arc<Tokens>, identity: Option<Identity>, needed: Scope) -> Self {
        let checks = interval_at(Instant::now() + PERIOD, PERIOD);
        Self {
            tokens,
            identity,
            needed,
            checks,
        }
    }

    /// Runs a handler, and drops it if the permission ends. After that, the response's body fails.
    pub(crate) async fn run(
        mut self,
        handler: impl Future<Output = Response>,
    ) -> Result<Response, Withdrawn> {
        let mut handler = pin!(handler);
        let response = poll_fn(|context| {
            self.check(context)?;
            handler.as_mut().poll(context).map(Ok::<_, Withdrawn>)
        });
        Ok(response
            .await?
            .map(|body| Body::new(AdmittedBody(body, self))))
    }

    fn check(&mut self, context: &mut Context<'_>) -> Result<(), Withdrawn> {
        while self.checks.poll_tick(context).is_ready() {}
        let is_allowed = |before: &Identity| {
            let now = self.tokens.look_up(before.hash, id::now());
            now.is_ok_and(|now| now.may(self.needed) && now.labels == before.labels)
        };
        let holds = !self.tokens.are_required() || self.identity.as_ref().is_some_and(is_allowed);
        holds.then_some(()).ok_or(Withdrawn)
    }
}

struct AdmittedBody(Body, Admission);

impl HttpBody for AdmittedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.1.check(context).map_err(axum::Error::new)?;
        Pin::new(&mut self.0).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, future::pending};

    use http_body_util::BodyExt as _;
    use tokio::time::timeout;

    use super::*;
    use crate::auth::Token;

    #[tokio::test(start_paused = true)]
    async fn waiting_handlers_and_unsent_bodies_end_with_their_permission() {
        let (file, token) = (
            tempfile::NamedTempFile::new().unwrap(),
            Token::generate().unwrap(),
        );
        let (hash, past) = (token.hash(), "'2020-01-01T00:00:00Z'");
        let entry = format!(
            "[[token]]\nname = 'a'\nhash = '{hash}'\ncreated_at = {past}\nscopes = ['worker']\n"
        );
        for (edited, holds) in [
            (entry.replace("worker", "admin"), true),
            (entry.replace("worker", "read"), false),
            (format!("{entry}labels = ['x']"), false),
            (format!("{entry}expires_at = {past}"), false),
            (String::new(), false),
        ] {
            fs::write(&file, &entry).unwrap();
            let tokens = Arc::new(Tokens::open(file.path()).unwrap());
            let identity = tokens.identify(token.expose(), id::now()).ok();
            let admit = || Admission::new(Arc::clone(&tokens), identity.clone(), Scope::Worker);
            let response = admit().run(async { Response::new("text".into()) }).await;
            let waiting = tokio::spawn(admit().run(pending()));
            tokio::task::yield_now().await;
            let digest = tokens.digest();
            fs::write(&file, &edited).unwrap();
            tokens.reload().unwrap();
            assert_ne!(tokens.digest(), digest, "{edited}");
            assert_eq!(response.unwrap().collect().await.is_ok(), holds, "{edited}");
            assert_eq!(
                timeout(2 * PERIOD, waiting).await.is_err(),
                holds,
                "{edited}"
            );
        }
    }
}
