//! Who may speak to a node's engine: the same tokens as at its other interface.

use std::sync::Arc;

use axum::{
    Json, Router,
    extract::{Request, State},
    http::{HeaderMap, Method, StatusCode, header},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
};
use serde_json::json;

use crate::{
    auth::{Admission, Identity, Scope, Tokens},
    id,
};

/// The interface, for those only who may; for everybody, without tokens.
pub(crate) fn guarded(router: Router, tokens: Arc<Tokens>) -> Router {
    router.layer(from_fn_with_state(tokens, admit))
}

async fn admit(State(tokens): State<Arc<Tokens>>, request: Request, next: Next) -> Response {
    let is_open = match request.uri().path() {
        "/health" => true,
        "/version" => !tokens.are_local(),
        _ => false,
    };
    if is_open {
        return next.run(request).await;
    }
    let needed = match *request.method() {
        Method::GET | Method::HEAD => Scope::Read,
        _ => Scope::Submit,
    };
    let response = async {
        let identity = tokens
            .are_required()
            .then(|| check(&tokens, request.headers(), needed));
        let admission = Admission::new(tokens, identity.transpose()?, needed);
        let response = admission.run(next.run(request)).await;
        response.map_err(|end| (StatusCode::UNAUTHORIZED, end.to_string()))
    };
    match response.await {
        Ok(response) => response,
        Err((status, error)) => (status, Json(json!({ "error": error }))).into_response(),
    }
}

fn check(
    tokens: &Tokens,
    headers: &HeaderMap,
    needed: Scope,
) -> Result<Identity, (StatusCode, String)> {
    let unauthorized = |error: &str| match tokens.local_remedy() {
        Some(remedy) => (StatusCode::UNAUTHORIZED, format!("{error}; {remedy}")),
        None => (StatusCode::UNAUTHORIZED, error.to_owned()),
    };
    let given = headers
        .get(header::AUTHORIZATION)
        .and_then(|value| value.to_str().ok()?.split_once(' '))
        .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let (_, token) = given.ok_or_else(|| match tokens.are_local() {
        true => unauthorized("the request has no token"),
        false => unauthorized("this node requires a token; send it as `Authorization: Bearer mvm_...`, see docs/security.md"),
    })?;
    let identity = tokens
        .identify(token.trim(), id::now())
        .map_err(|denied| unauthorized(&denied.to_string()))?;
    if identity.may(needed) {
        Ok(identity)
    } else {
        let error = format!("the token {} lacks the scope {needed}", identity.name);
        Err((StatusCode::FORBIDDEN, error))
    }
}
