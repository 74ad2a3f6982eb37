//! The probes for Kubernetes and load balancers, which cannot present a client certificate.
use axum::{Router, http::StatusCode, routing::get};

/// Adds `/livez` and `/readyz` to `app`. Layers that `app` already has do not apply to these paths, so they need no
/// authentication, and must reveal nothing but their status.
pub fn with_probes(app: Router, is_ready: impl Fn() -> bool + Clone + Send + Sync + 'static) -> Router {
    let readiness =
        move || std::future::ready(if is_ready() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE });
    app.route("/livez", get(StatusCode::OK)).route("/readyz", get(readiness))
}
