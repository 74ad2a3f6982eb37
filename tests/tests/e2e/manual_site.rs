//! Renders the manual with `deploy/manual.sh`, and reads it in a browser from the disk, as the package's user does.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use dm_proto::error::Code;
use dm_tests::Scratch;

use crate::{
    dashboard::browser::Browser,
    install::{command::run_shell, workspace_dir},
};

/// Parses the HTML in its first argument without loading its scripts. The second argument is the page's address.
const PARSE_PAGE: &str = "const page = new DOMParser().parseFromString(arguments[0], 'text/html');
    const address = element => new URL(element.getAttribute('href') ?? element.getAttribute('src'), arguments[1]);
    const links = [...page.querySelectorAll('a[href], img[src]')].map(address).filter(url => url.protocol == 'file:');
    return [
        [...page.querySelectorAll('[id]')].map(element => element.id),
        links.map(url => [decodeURIComponent(url.pathname), decodeURIComponent(url.hash.slice(1))]),
        page.querySelectorAll('.mermaid').length,
    ]";

struct Page {
    anchors: BTreeSet<String>,
    /// The file and the anchor of each link within the site. The anchor may be empty.
    links: Vec<(PathBuf, String)>,
    diagrams: usize,
}

#[tokio::test]
async fn the_site_has_every_page_working_links_diagrams_and_search() -> Result<()> {
    let scratch = Scratch::new("manual")?;
    let site = scratch.path().join("site");
    let output =
        run_shell(&workspace_dir(), &format!("./deploy/manual.sh --out '{}' 2>&1", site.display())).await?;
    // mdBook only warns about text that a browser would swallow, such as `<task>` outside backticks.
    ensure!(!output.contains("WARN"), "{output}");

    let browser = Browser::start().await?;
    let pages = parse_pages(&browser, &site).await?;
    for page in run_shell(&workspace_dir(), "find docs/* -mindepth 1 -name '*.md'").await?.lines() {
        ensure!(
            pages.contains_key(&site.join(page).with_extension("html")),
            "docs/README.md does not list {page}"
        );
    }
    let dead_links = find_dead_links(&pages);
    ensure!(dead_links.is_empty(), "dead links: {dead_links:#?}");

    let errors = &pages[&site.join("docs/reference/errors.html")];
    for entry in Code::all() {
        ensure!(errors.anchors.contains(&entry.number.to_string()), "error {} has no anchor", entry.number);
    }

    assert_diagrams_are_drawn(&browser, &pages).await?;
    assert_search_finds_an_error_code(&browser, &site).await
}

#[tokio::test]
async fn the_site_does_not_replace_other_files() -> Result<()> {
    let scratch = Scratch::new("manual")?;
    let notes = scratch.path().join("notes.txt");
    fs::write(&notes, "mine")?;

    let command = format!("! ./deploy/manual.sh --out '{}' 2>&1", scratch.path().display());
    let output = run_shell(&workspace_dir(), &command).await?;
    ensure!(output.contains("choose a new or empty directory") && notes.exists(), "{output}");
    Ok(())
}

fn file_url(path: &Path) -> String {
    format!("file://{}", path.display())
}

async fn parse_pages(browser: &Browser, site: &Path) -> Result<BTreeMap<PathBuf, Page>> {
    let mut pages = BTreeMap::new();
    // The page for a missing address has links from a web server's root.
    for name in run_shell(site, "find * -name '*.html' ! -name 404.html").await?.lines() {
        let path = site.join(name);
        let page = browser.run_script(PARSE_PAGE, &[&fs::read_to_string(&path)?, &file_url(&path)]).await?;
        let (anchors, links, diagrams) = serde_json::from_value(page)?;
        pages.insert(path, Page { anchors, links, diagrams });
    }
    Ok(pages)
}

fn find_dead_links(pages: &BTreeMap<PathBuf, Page>) -> Vec<String> {
    let mut dead_links = Vec::new();
    for (path, page) in pages {
        for (file, anchor) in &page.links {
            let has_anchor =
                anchor.is_empty() || pages.get(file).is_some_and(|linked| linked.anchors.contains(anchor));
            if !file.is_file() || !has_anchor {
                dead_links.push(format!("{} links to {}#{anchor}", path.display(), file.display()));
            }
        }
    }
    dead_links
}

async fn assert_diagrams_are_drawn(browser: &Browser, pages: &BTreeMap<PathBuf, Page>) -> Result<()> {
    let pages_with_diagrams = Vec::from_iter(pages.iter().filter(|(_, page)| page.diagrams > 0));
    ensure!(!pages_with_diagrams.is_empty(), "no page has a diagram");

    for (path, page) in pages_with_diagrams {
        browser.open(&file_url(path)).await?;
        // Mermaid also draws a picture for a syntax error.
        let drawn = "document.querySelectorAll('.mermaid svg[aria-roledescription]:not([aria-roledescription=error])')";
        browser
            .wait_for_script(&format!("return {drawn}.length == {}", page.diagrams))
            .await
            .with_context(|| format!("the diagrams of {}", path.display()))?;
    }
    Ok(())
}

async fn assert_search_finds_an_error_code(browser: &Browser, site: &Path) -> Result<()> {
    browser.open(&format!("{}?search=51182", file_url(&site.join("index.html")))).await?;
    browser.click("#mdbook-searchresults", "Error codes").await?;
    browser
        .wait_for_script("return location.pathname.endsWith('/errors.html') && location.hash == '#51182'")
        .await
}
