//! Who comes in: limits what an address may send, and asks for the token that a route needs.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    extract::{ConnectInfo, MatchedPath, Request},
    http::{HeaderMap, HeaderValue, Method, header},
    middleware::Next,
    response::{IntoResponse, Response},
};
use tracing::Instrument;

use super::{
    App, labels,
    pages::{self, login, session},
    problem::Problem,
    rate::RateLimiter,
    routes,
};
use crate::{
    auth::{Admission, Identity, Scope, Tokens},
    id,
    store::Store,
};

const INVALID_TOKEN: &str = "Bearer error=\"invalid_token\"";

/// What guards the interface; nothing by default, as on loopback.
#[derive(Debug, Default)]
pub struct Guard {
    /// Who may do what. Without tokens everybody may do everything.
    pub tokens: Option<Arc<Tokens>>,
    /// How much an address may send.
    pub rate: Option<RateLimiter>,
}

impl Guard {
    /// Returns the tokens, if requests need one.
    pub(super) fn required_tokens(&self) -> Option<&Tokens> {
        self.tokens
            .as_deref()
            .filter(|tokens| tokens.are_required())
    }
}

/// Lets a request pass to its handler, or answers it.
pub(super) async fn admit<S: Store>(app: &App<S>, request: Request, next: Next) -> Response {
    let path = request.extensions().get::<MatchedPath>();
    let route =
        path.and_then(|path| Some((path.as_str(), needed(request.method(), path.as_str())?)));
    let identity = match check(app, &request, route) {
        Ok(identity) => identity,
        Err(problem) => return login::refuse(&app.guard, &request, problem),
    };
    let (Some(tokens), Some((_, scope))) = (&app.guard.tokens, route) else {
        return next.run(request).await;
    };
    let admission = Admission::new(Arc::clone(tokens), identity.clone(), scope);
    let handler = async {
        let Some(identity) = identity else {
            return next.run(request).await;
        };
        let span = tracing::info_span!("client", token = identity.name);
        match as_identity(app, identity, request).await {
            Ok(request) => next.run(request).instrument(span).await,
            Err(problem) => problem.into_response(),
        }
    };
    let response = admission.run(handler).await;
    response
        .unwrap_or_else(|end| unauthorized(tokens, end.to_string(), INVALID_TOKEN).into_response())
}

/// Checks the job that a worker's request names, and tells the handler who asks.
async fn as_identity<S: Store>(
    app: &App<S>,
    identity: Identity,
    mut request: Request,
) -> Result<Request, Problem> {
    let path = request.extensions().get::<MatchedPath>();
    let path = path.map_or("", MatchedPath::as_str);
    if !identity.may(Scope::Admin)
        && path.contains("{id}")
        && needed(request.method(), path) == Some(Scope::Worker)
    {
        request = labels::permit_job(app, &identity, request).await?;
    }
    request.extensions_mut().insert(identity);
    Ok(request)
}

/// Returns who sent the request, where it matters. `route` is its path and scope, if it needs one.
fn check<S: Store>(
    app: &App<S>,
    request: &Request,
    route: Option<(&str, Scope)>,
) -> Result<Option<Identity>, Problem> {
    if let Some(rate) = &app.guard.rate
        && let Some(ConnectInfo(client)) = request.extensions().get::<ConnectInfo<SocketAddr>>()
    {
        let taken = rate.take(client.ip(), Instant::now());
        taken.map_err(too_many)?;
    }
    let (Some(tokens), Some((path, scope))) = (app.guard.required_tokens(), route) else {
        return Ok(None);
    };
    let session = session_token(app, request, path, scope)?;
    let token = session
        .as_deref()
        .map_or_else(|| bearer_token(tokens, request.headers()), Ok)?;
    identify(tokens, token, scope).map(Some)
}

/// Returns the token of a browser's login. A login allows only reads and the forms of pages, whatever else its token allows.
fn session_token<S>(
    app: &App<S>,
    request: &Request,
    path: &str,
    needed: Scope,
) -> Result<Option<String>, Problem> {
    let headers = request.headers();
    if headers.contains_key(header::AUTHORIZATION) {
        return Ok(None);
    }
    let Some(token) = session::token(&app.secret, headers, id::now()) else {
        return Ok(None);
    };
    if needed == Scope::Read && request.method().is_safe() {
        session::check_read(headers)?;
    } else if pages::SCOPES.contains(&(path, Some(needed))) {
        session::check_form(headers)?;
    } else {
        return Err(Problem::out_of_scope("a login does not allow this request")
            .hint("send Authorization: Bearer mvm_..."));
    }
    Ok(Some(token))
}

/// The scope that a route needs. What is not listed is for administrators, whatever it does.
fn needed(method: &Method, path: &str) -> Option<Scope> {
    if let Some((_, scope)) = pages::SCOPES.iter().find(|(page, _)| *page == path) {
        return *scope;
    }
    // axum answers HEAD by the handler of GET.
    let method = match *method {
        Method::HEAD => "GET",
        ref method => method.as_str(),
    };
    let listed = |route: &&super::Route| route.method == method && route.path == path;
    match routes().iter().find(listed) {
        Some(route) => route.scope,
        None => Some(Scope::Admin),
    }
}

fn bearer_token<'a>(tokens: &Tokens, headers: &'a HeaderMap) -> Result<&'a str, Problem> {
    let Some(value) = headers.get(header::AUTHORIZATION) else {
        return Err(unauthorized(tokens, "the request has no token", "Bearer"));
    };
    let token = value.to_str().ok().and_then(|text| {
        let (scheme, token) = text.split_once(' ')?;
        scheme
            .eq_ignore_ascii_case("bearer")
            .then_some(token.trim())
    });
    token.ok_or_else(|| {
        unauthorized(
            tokens,
            "the authorization is not a bearer token",
            INVALID_TOKEN,
        )
    })
}

fn identify(tokens: &Tokens, token: &str, needed: Scope) -> Result<Identity, Problem> {
    let identity = tokens
        .identify(token, id::now())
        .map_err(|denied| unauthorized(tokens, denied.to_string(), INVALID_TOKEN))?;
    match identity.may(needed) {
        true => Ok(identity),
        false => Err(insufficient(&identity, needed)),
    }
}

/// As RFC 6750 has it.
fn unauthorized(tokens: &Tokens, detail: impl Into<String>, challenge: &'static str) -> Problem {
    let usual =
        "send Authorization: Bearer mvm_...; `mvm-ci token new` makes tokens, see docs/security.md";
    Problem::unauthorized(detail)
        .hint(tokens.local_remedy().unwrap_or(usual))
        .header(
            header::WWW_AUTHENTICATE,
            HeaderValue::from_static(challenge),
        )
}

fn insufficient(identity: &Identity, needed: Scope) -> Problem {
    let name = &identity.name;
    let problem = Problem::out_of_scope(format!("the token {name} lacks the scope {needed}"));
    let challenge = format!("Bearer error=\"insufficient_scope\", scope=\"{needed}\"");
    match HeaderValue::try_from(challenge) {
        Ok(challenge) => problem.header(header::WWW_AUTHENTICATE, challenge),
        Err(_) => problem,
    }
}

fn too_many(wait: Duration) -> Problem {
    let seconds = wait.as_secs() + 1;
    Problem::too_many("this address sends too many requests")
        .hint("slow down; rate_limit_per_s is the limit")
        .header(header::RETRY_AFTER, HeaderValue::from(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_listed_is_for_administrators() {
        for (method, path, expected) in [
            (Method::GET, "/health", None),
            (Method::HEAD, "/health", None),
            (Method::GET, "/", Some(Scope::Read)),
            (Method::HEAD, "/queue/list", Some(Scope::Read)),
            (Method::POST, "/new-job", Some(Scope::Submit)),
            (Method::POST, "/api/v1/claims", Some(Scope::Worker)),
            (Method::DELETE, "/health", Some(Scope::Admin)),
            (Method::GET, "/brand-new", Some(Scope::Admin)),
        ] {
            assert_eq!(needed(&method, path), expected, "{method} {path}");
        }
    }
}
