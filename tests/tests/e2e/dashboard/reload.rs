//! The reload of tables on the page.

mod extended {
    use anyhow::Result;
    use dm_tests::Fixture;

    use crate::dashboard::browser::{Browser, WAIT_TIMEOUT};

    #[tokio::test]
    async fn page_lists_the_emptied_tables_before_it_reloads_them() -> Result<()> {
        let (fixture, browser) = tokio::try_join!(crate::reload::start_shop(), Browser::start())?;
        browser.screenshot_on_failure("reload", reload_orders(&fixture, &browser).await).await
    }

    async fn reload_orders(fixture: &Fixture, browser: &Browser) -> Result<()> {
        fixture.start_task("t", "s", &["shop"]).await?;
        fixture.wait_replicating(WAIT_TIMEOUT, "t", "s").await?;
        fixture.target.run(&["UPDATE shop.orders SET v = 'damaged'"]).await?;
        browser.open(&format!("http://{}/dashboard/#/tasks/t", fixture.cluster.member("m1")?.addr())).await?;
        browser.click("main", "Reload…").await?;
        browser.fill("Tables", "shop.orders").await?;
        browser.click("dialog", "Check the tables").await?;
        browser.wait_for_text("dialog", &["shop.items", "dmctl reload t --tables shop.orders"]).await?;
        browser.screenshot("reload").await?;
        browser.confirm("Empty and reload").await?;
        fixture.wait_equal(WAIT_TIMEOUT, &["shop"]).await
    }
}
