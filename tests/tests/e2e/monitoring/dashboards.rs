//! Runs every query of the Grafana dashboards against a Prometheus that has scraped the fault scenario.

use anyhow::{Context as _, Result, ensure};
use serde_json::Value as Json;

use super::{
    prometheus::{Prometheus, RANGE},
    repo_path,
};

/// The values of the dashboard variables.
const VARIABLES: [(&str, &str); 4] =
    [("$cluster", "main"), ("$task", "shop"), ("$source", "(s1|s2)"), ("$__rate_interval", RANGE)];

/// Checks that every dashboard query returns data within `times`, the Unix times of the first and the last
/// sample.
pub(super) async fn assert_all_queries_have_data(prometheus: &Prometheus, times: (u64, u64)) -> Result<()> {
    let (mut failures, mut total) = (Vec::new(), 0);
    for file in std::fs::read_dir(repo_path("deploy/monitoring"))? {
        let file = file?.path();
        if file.extension().is_none_or(|extension| extension != "json") {
            continue;
        }
        let dashboard: Json = serde_json::from_str(&std::fs::read_to_string(&file)?)?;
        for (title, query, legend) in dashboard_queries(&dashboard)? {
            total += 1;
            if let Err(error) = assert_query_has_data(prometheus, &query, &legend, times).await {
                failures.push(format!("{}, {title}: {query}: {error:#}", dashboard["title"]));
            }
        }
    }
    ensure!(total > 0 && failures.is_empty(), "of {total} queries: {failures:#?}");
    eprintln!("{total} queries of dashboards have data");
    Ok(())
}

/// Returns the title, query and legend of each variable and panel target of `dashboard`.
fn dashboard_queries(dashboard: &Json) -> Result<Vec<(String, String, String)>> {
    let list = |value: &Json| value.as_array().cloned().with_context(|| format!("no list: {value}"));
    let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
    let mut queries = Vec::new();
    for variable in list(&dashboard["templating"]["list"])?.iter().filter(|v| v["type"] == "query") {
        let call = text(&variable["query"]);
        let arguments = call.strip_prefix("label_values(").and_then(|rest| rest.strip_suffix(')'));
        let (query, label) = arguments.and_then(|a| a.rsplit_once(", ")).context(call.clone())?;
        queries.push((text(&variable["name"]), query.to_owned(), format!("{{{{{label}}}}}")));
    }
    for panel in list(&dashboard["panels"])? {
        if panel["type"] == "row" {
            ensure!(
                list(&panel["panels"])?.is_empty(),
                "the test cannot check the panels of a collapsed row"
            );
            continue;
        }
        for target in list(&panel["targets"])? {
            queries.push((text(&panel["title"]), text(&target["expr"]), text(&target["legendFormat"])));
        }
    }
    Ok(queries)
}

/// Checks that `query` returns data within `times`, with every label that `legend` uses.
async fn assert_query_has_data(
    prometheus: &Prometheus,
    query: &str,
    legend: &str,
    times: (u64, u64),
) -> Result<()> {
    let query = VARIABLES.iter().fold(query.to_owned(), |query, (name, value)| query.replace(name, value));
    let series = prometheus.query_range(&query, times).await?;
    let values = series.iter().filter_map(|one| one["values"].as_array()).flatten();
    let mut numbers = values.filter_map(|value| value[1].as_str()?.parse::<f64>().ok());
    // A metric that is never updated is still exported as 0. Only fault counters may stay at 0.
    let never_zero = query.contains("rate(");
    ensure!(numbers.any(|n| n.is_finite() && (n > 0.0 || !never_zero)), "no data");
    for label in legend.split("{{").filter_map(|rest| Some(rest.split_once("}}")?.0)) {
        ensure!(
            series.iter().all(|one| one["metric"][label].is_string()),
            "a series lacks {label} of the legend"
        );
    }
    if legend.contains("{{task}} / {{source_id}}") {
        ensure!(series.len() == 2, "{} series for the two sources of one worker", series.len());
    }
    Ok(())
}
