//! The frame of every page: headers, navigation, style and script.

use std::{
    convert::Infallible,
    sync::{Arc, LazyLock},
};

use axum::{
    extract::FromRequestParts,
    http::{StatusCode, header, request::Parts},
    response::{self, IntoResponse, Response},
};
use maud::{DOCTYPE, Html, ToHtml, html};
use sha2::{Digest as _, Sha256};

use super::{JOBS, LOGOUT, NODES, PUSHES, TARGETS};
use crate::{
    auth::{Identity, Scope},
    http::{App, problem::Problem},
    store::Store,
};

const STYLE: &str = include_str!("style.css");
const SCRIPT: &str = include_str!("live.js");

/// Only [`SCRIPT`] runs. The colours of output need inline styles.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let hash = data_encoding::BASE64.encode(&Sha256::digest(SCRIPT));
    format!(
        "default-src 'none'; style-src 'unsafe-inline'; script-src 'sha256-{hash}'; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    )
});

/// The user of a page.
#[derive(Default)]
pub(in crate::http) struct Viewer {
    /// There is none before the login, or on a node without tokens.
    pub(super) identity: Option<Identity>,
    /// Whether the node has repositories.
    pub(super) sees_pushes: bool,
}

impl<S: Store> FromRequestParts<Arc<App<S>>> for Viewer {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App<S>>) -> Result<Self, Infallible> {
        Ok(Self {
            identity: parts.extensions.get().cloned(),
            sees_pushes: !app.host.repositories.get().is_empty(),
        })
    }
}

impl Viewer {
    pub(super) fn may(&self, scope: Scope) -> bool {
        self.identity
            .as_ref()
            .is_none_or(|identity| identity.may(scope))
    }

    pub(super) fn page(&self, title: &str, content: Html) -> Response {
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (title) " · mvm-ci" }
                    style { (Html::from_already_escaped_const(STYLE)) }
                }
                body {
                    header { (self.navigation()) }
                    p #stale role="status" hidden { "This page could not be updated. Trying again…" }
                    main { (content) }
                    script { (Html::from_already_escaped_const(SCRIPT)) }
                }
            }
        };
        let headers = [
            (header::CONTENT_SECURITY_POLICY, POLICY.as_str()),
            (header::CACHE_CONTROL, "no-store"),
            (header::REFERRER_POLICY, "same-origin"),
        ];
        (headers, response::Html(page.into_string())).into_response()
    }

    /// Shows a problem as a page, with its status code.
    pub(super) fn error(&self, problem: Problem) -> Response {
        let mvm_api_core::Problem {
            status,
            title,
            detail,
            ..
        } = problem.into();
        let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (
            status,
            self.page(&title, html! { h1 { (title) } p.alert { (detail) } }),
        )
            .into_response()
    }

    fn navigation(&self) -> Html {
        html! {
            nav {
                strong { "mvm-ci" }
                @if self.sees_pushes { a href=(PUSHES) { "Pushes" } a href=(TARGETS) { "Targets" } }
                a href=(JOBS) { "Jobs" }
                a href=(NODES) { "Nodes" }
                @if let Some(identity) = &self.identity {
                    form method="post" action=(LOGOUT) { span.muted { (identity.name) } button #logout { "Log out" } }
                }
            }
        }
    }
}

/// Shows a part of a page, or the reason why it is missing.
pub(super) fn or_note(part: Result<Html, Problem>) -> Html {
    part.unwrap_or_else(
        |problem| html! { p.note { (mvm_api_core::Problem::from(problem).detail) } },
    )
}

/// An entry of a `dl.facts`, unless the value is empty.
pub(super) fn fact(name: &str, value: impl ToHtml) -> Html {
    let value = value.to_html().into_string();
    html! { @if !value.is_empty() { div { dt { (name) } dd { (Html::from_already_escaped(value)) } } } }
}

/// A table that scrolls sideways on a narrow screen.
pub(super) fn table(columns: &[&str], rows: Html) -> Html {
    html! { div.card { table { thead { tr { @for column in columns { th { (column) } } } } tbody { (rows) } } } }
}

pub(super) fn badge(state: &str) -> Html {
    html! { span class={ "state " (state) } { (state.replace('_', " ")) } }
}
