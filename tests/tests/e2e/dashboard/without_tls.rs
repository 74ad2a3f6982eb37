//! Access control for a real browser on a port without TLS.

use anyhow::{Result, ensure};
use dm_tests::{Cluster, ClusterOptions, Scratch};

use super::browser::{Browser, REBINDING_HOST};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

#[tokio::test(flavor = "multi_thread")]
async fn dns_rebinding_is_rejected_and_the_join_token_logs_in() -> Result<()> {
    let scratch = Scratch::new("token")?;
    let file = scratch.path().join("join.token");
    std::fs::write(&file, TOKEN)?;
    let master_args = vec![format!("--join-token-path={}", file.display())];
    let options = ClusterOptions { masters: 1, master_args, ..ClusterOptions::default() };
    let (cluster, browser) = tokio::try_join!(Cluster::start_with(options), Browser::start())?;
    let address = cluster.member("m1")?.addr();

    // The script tries to hide every header that identifies a browser.
    let read = "const headers = {'Accept-Language': '', 'User-Agent': 'curl/8', 'Sec-Fetch-Mode': 'cors'};
        return fetch('/apis/v1alpha1/members', {headers, referrerPolicy: 'no-referrer'}).then(answer => answer.status)";
    for (host, status) in [(address.replace("127.0.0.1", REBINDING_HOST), 403), (address.clone(), 200)] {
        browser.open(&format!("http://{host}/status")).await?;
        ensure!(browser.run_script(read, &[]).await? == status, "{host}");
    }

    let role = async || {
        browser.open(&format!("http://{address}/dashboard/")).await?;
        let ask =
            "return fetch('api/session', {method: 'POST', headers: {'Content-Type': 'application/json'}})
            .then(answer => answer.json()).then(session => session.role)";
        browser.run_script(ask, &[]).await
    };
    ensure!(role().await? == "viewer");
    browser.wait_for_text(".login", &["read-only", "join token"]).await?;
    browser.screenshot("login").await?;
    let link = browser.run_script("return document.querySelector('.login a').href", &[]).await?;
    ensure!(link == format!("http://{address}/dashboard/login"), "{link}");
    // Credentials in the URL are equivalent to the browser's login prompt.
    browser.open(&format!("http://ada:{TOKEN}@{address}/dashboard/login")).await?;
    browser.wait_for_text("main", &["New source"]).await?;
    ensure!(browser.text(".login").await?.is_empty(), "the page still requests a login");
    ensure!(role().await? == "node");
    Ok(())
}
