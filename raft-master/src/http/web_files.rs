//! `/dashboard/`: the files of the web page. They are embedded from `raft-master/web` without a build step.
use axum::{
    Router,
    extract::Path,
    http::{StatusCode, header},
    response::{IntoResponse, Redirect, Response},
    routing::get,
};

macro_rules! files {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("../../web/", $name)))),*] };
}

const FILES: &[(&str, &str)] = files! {
    "index.html" "style.css" "icon.svg"
    "main.js" "api.js" "dom.js" "store.js" "i18n.js" "zh.js" "format.js" "diff.js" "yaml_lines.js"
    "parts/basics.js" "parts/chart.js" "parts/dialog.js" "parts/findings.js" "parts/load.js" "parts/shell.js" "parts/state.js"
    "parts/task_actions.js" "parts/task_form.js" "parts/inspection.js" "parts/validation.js"
    "parts/diff_actions.js" "parts/diff_tables.js" "parts/diff_values.js" "parts/verification.js" "views/verification.js"
    "parts/diff_objects.js" "parts/cutover_actions.js" "parts/cutover_plan.js" "parts/cutover_status.js" "views/cutover.js"
    "advice.js" "advice.zh.json" "parts/doctor.js" "parts/failed_transaction.js" "parts/quorum.js" "parts/task_start.js"
    "parts/form.js" "parts/database_picker.js" "parts/source_form.js" "parts/source_health.js"
    "parts/migration.js" "parts/task_header.js" "parts/finish.js" "parts/long_lists.js" "parts/setup_script.js"
    "parts/new_source.js" "parts/server_defaults.js"
    "views/activity.js" "views/cluster.js" "views/editor.js" "views/locks.js" "views/overview.js" "views/sources.js" "views/task.js"
    "views/tables.js"
};

/// Forbids requests to other hosts, the injection of markup or scripts, and framing by other pages.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

/// Returns the routes that serve the page's files and redirect to the page.
pub(super) fn routes() -> Router {
    // The redirect is relative, so that a proxy can add a path prefix.
    let to_page = get(async || Redirect::temporary("dashboard/"));
    Router::new()
        .route("/", to_page.clone())
        .route("/dashboard", to_page)
        .route("/dashboard/", get(async || serve_file("index.html")))
        .route("/dashboard/{*name}", get(async |Path(name): Path<String>| serve_file(&name)))
}

fn serve_file(name: &str) -> Response {
    let Some((_, text)) = FILES.iter().find(|(known, _)| *known == name) else {
        return (StatusCode::NOT_FOUND, "file not found; the web page is at /dashboard/\n").into_response();
    };

    let kind = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("json") => "application/json",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
        // Prevents the browser from mixing old and new files after an upgrade.
        (header::CACHE_CONTROL, "no-cache"),
    ];
    (headers, *text).into_response()
}
