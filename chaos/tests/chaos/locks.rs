//! A worker disconnects while its request waits for a row lock on the target.

use anyhow::{Result, ensure};

use crate::fixture::{ChaosFixture, Setup, with_test_timeout};

/// The connection is reset first only on the worker's side, so that the server keeps waiting, and then on
/// both sides.
#[tokio::test(flavor = "multi_thread")]
async fn connection_cut_while_a_request_waits() -> Result<()> {
    let fixture = ChaosFixture::start(Setup::default()).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        for both_sides in [false, true] {
            let owner = fixture.owner().await?;
            let lock = fixture.lock_rows().await?;
            if both_sides {
                fixture.proxy.reset_connections();
            } else {
                fixture.proxy.abandon_server_side();
            }
            let (epoch, _) = fixture.wait_takeover(owner).await?;
            ensure!(epoch == owner.0, "the binding has changed");
            lock.release().await?;
            fixture.write_and_catch_up(600).await?;
            fixture.proxy.heal();
        }
        fixture.write_and_catch_up(300).await
    })
    .await;
    fixture.attach_logs(outcome)?;
    fixture.finish("connection cut while a request waits for a lock").await
}

/// The killed worker restarts immediately, while its previous request still waits on the target.
#[tokio::test(flavor = "multi_thread")]
async fn worker_restarted_while_its_request_waits() -> Result<()> {
    let mut fixture = ChaosFixture::start(Setup::default()).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        let mut waited = 0;
        for _ in 0..3 {
            let (worker, owner) = (fixture.deployment.worker().await?, fixture.owner().await?);
            let lock = fixture.lock_rows().await?;
            fixture.deployment.cluster.kill9(&worker)?;
            let waiting = fixture.count_lock_waits().await?;
            println!("{waiting} requests of the dead worker wait");
            waited += waiting;
            fixture.deployment.cluster.restart(&worker)?;
            let (epoch, _) = fixture.wait_takeover(owner).await?;
            ensure!(epoch > owner.0, "a new incarnation has the epoch {epoch} of the old one");
            lock.release().await?;
            fixture.write_and_catch_up(600).await?;
            fixture.deployment.cluster.wait_ready().await?;
        }
        // The lock wait times out after two seconds, so a slow machine may miss it in some rounds.
        ensure!(waited > 0, "no request of a dead worker was ever seen waiting");
        Ok(())
    })
    .await;
    fixture.attach_logs(outcome)?;
    fixture.finish("worker restarted while its request waits for a lock").await
}
