//! Checks that `dmctl diff` agrees with the independent checker, and that its benchmark works.

use std::time::Instant;

use anyhow::{Result, ensure};
use dm_chaos::deployment::{SOURCE, TASK};
use dm_chaos::diff::{
    DiffCommand, DiffReport, IdleTask, Stage, TableReport, TableState, find_disagreements, wait_idle,
};
use dm_tests::{Diff, Program, Proxy, Scratch, TableDiff, compare_databases, within};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::fixture::{ChaosFixture, SCHEMA, Setup, WAIT_TIMEOUT, dm_chaos, with_test_timeout};

impl ChaosFixture {
    /// Runs the checker and `dmctl diff`, and returns the diff's result if they agree. The writers must be
    /// stopped.
    pub(crate) async fn check_diff_agrees(&self) -> Result<DiffReport> {
        let cluster = &self.deployment.cluster;
        let idle = wait_idle(cluster, TASK, &[SOURCE], WAIT_TIMEOUT).await?;
        let comparing = compare_databases(&self.deployment.source, &self.deployment.target, &[SCHEMA]);
        let checker = within(WAIT_TIMEOUT, "run the checker", comparing).await?;
        let report = DiffCommand::new(cluster, WAIT_TIMEOUT)?.run(TASK).await?;
        let disagreements = find_disagreements(&checker, &report, idle);
        ensure!(disagreements.is_empty(), "{}", disagreements.join("\n"));
        Ok(report)
    }
}

fn differences(report: &DiffReport) -> Vec<(&str, [u64; 3])> {
    let differing = report.tables.iter().filter(|table| table.differs());
    differing.map(|table| (table.table.as_str(), table.counts())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_diff_and_the_checker_find_planted_damage() -> Result<()> {
    const ROWS: [&str; 3] = [
        "CREATE TABLE work.keyed (id INT PRIMARY KEY, note VARCHAR(32))",
        "INSERT INTO work.keyed VALUES (1, 'a'), (2, 'b'), (3, ''), (4, 'd'), (5, 'e')",
        "INSERT INTO work.proof VALUES (1, 'twin'), (1, 'twin'), (2, 'b')",
    ];
    const DAMAGE: [&str; 5] = [
        "UPDATE work.keyed SET note = ELT(id, 'A', 'b ', NULL) WHERE id <= 3",
        "DELETE FROM work.keyed WHERE id = 4",
        "INSERT INTO work.keyed VALUES (-1, 'below'), (99, 'above')",
        "DELETE FROM work.proof WHERE a = 1 LIMIT 1",
        "UPDATE work.proof SET b = 'B' WHERE a = 2",
    ];
    let planted = [("work.keyed", [1, 2, 3]), ("work.proof", [2, 1, 0])];
    let mut fixture = ChaosFixture::start(Setup::default()).await?;
    let outcome = with_test_timeout(fixture.time_left(), async {
        fixture.deployment.source.run(&ROWS).await?;
        fixture.stop_writers().await?;
        let clean = fixture.check_diff_agrees().await?;
        ensure!(differences(&clean).is_empty(), "{clean:#?}");

        fixture.deployment.target.run(&DAMAGE).await?;
        fixture.start_writers().await?;
        let under_writes = DiffCommand::new(&fixture.deployment.cluster, WAIT_TIMEOUT)?.run(TASK).await?;
        ensure!(differences(&under_writes) == planted, "{under_writes:#?}");

        fixture.stop_writers().await?;
        let last = fixture.check_diff_agrees().await?;
        ensure!(differences(&last) == planted, "{last:#?}");
        Ok(())
    })
    .await;
    fixture.attach_logs(outcome)
}

fn report_of_one_table(state: TableState, [missing, extra, different]: [u64; 3]) -> DiffReport {
    let table = TableReport {
        table: "work.t".to_owned(),
        state,
        reason: String::new(),
        rows: 9,
        missing,
        extra,
        different,
        not_compared: 0,
        definition_differences: Vec::new(),
    };
    DiffReport {
        result: true,
        id: 1,
        stage: Stage::Finished,
        msg: String::new(),
        rows: 9,
        checksum_rows: 0,
        tables: vec![table],
    }
}

/// Negative control.
#[test]
fn a_wrong_diff_result_is_a_disagreement() {
    use TableState::{Different, Equal, NotCompared};
    let clean = || Diff { tables_compared: 1, rows_compared: 9, ..Diff::default() };
    let damage = || TableDiff {
        name: "work.t".to_owned(),
        rows: (9, 8),
        columns: None,
        only_in_source: 2,
        only_in_target: 1,
        sample_rows: Vec::new(),
    };
    let damaged = || Diff { tables: vec![damage()], ..clean() };
    let dropped = || Diff { only_in_source: vec!["work.t".to_owned()], ..Diff::default() };
    for (checker, state, counts, expected) in [
        (clean(), Equal, [0; 3], [true, true]),
        (clean(), Different, [0; 3], [false, false]),
        (clean(), NotCompared, [0; 3], [false, true]),
        (Diff { tables_compared: 2, ..clean() }, Equal, [0; 3], [false, true]),
        (Diff { rows_compared: 10, ..clean() }, Equal, [0; 3], [false, true]),
        (damaged(), Different, [1, 0, 1], [true, true]),
        (damaged(), Different, [2, 1, 0], [true, true]),
        (damaged(), Different, [1, 0, 0], [false, true]),
        (damaged(), Equal, [0; 3], [false, false]),
        (damaged(), NotCompared, [0; 3], [false, true]),
        (dropped(), Different, [0; 3], [true, true]),
        (dropped(), Equal, [0; 3], [false, false]),
    ] {
        let report = report_of_one_table(state, counts);
        let agree = [IdleTask::Synced, IdleTask::Paused]
            .map(|idle| find_disagreements(&checker, &report, idle).is_empty());
        assert_eq!(agree, expected, "{checker}{report:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_share_the_bandwidth_of_the_thin_link() -> Result<()> {
    const BYTES: usize = 1_250_000;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let proxy = Proxy::start(listener.local_addr()?.port()).await?;
    proxy.limit_bandwidth(100);
    let send = async || anyhow::Ok(listener.accept().await?.0.write_all(&vec![0; BYTES]).await?);
    let receive = async || {
        let mut client = TcpStream::connect(("127.0.0.1", proxy.port())).await?;
        ensure!(client.read_to_end(&mut Vec::new()).await? == BYTES);
        Ok(())
    };
    let began = Instant::now();
    let transfers = (0..4).map(|_| futures::future::try_join(send(), receive()));
    within(WAIT_TIMEOUT, "the transfers", futures::future::try_join_all(transfers)).await?;
    let mbit_per_second = (4 * BYTES * 8) as f64 / 1e6 / began.elapsed().as_secs_f64();
    println!("{mbit_per_second:.1} Mbit/s");
    ensure!(mbit_per_second < 101.0, "the link carried {mbit_per_second} Mbit/s");
    Ok(())
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_diff_benchmark_runs_every_case() -> Result<()> {
        let scratch = Scratch::new("bench-diff")?;
        let printed = scratch.path().join("printed");
        let args = ["bench-diff", "--rows=2000", "--tables=40", "--repetitions=1", "--default-servers"];
        let mut process = Program::new(dm_chaos()).args(args).output_to(&printed).start()?;
        let ended = process.wait_for_exit(3 * WAIT_TIMEOUT).await;
        let text = std::fs::read_to_string(&printed)?;
        ensure!(ended.as_ref().is_ok_and(|status| status.success()), "{ended:?}: {text}");
        for row in [
            "nearby servers",
            "100 Mbit/s",
            "30 ms round trip: share",
            "ten times the rows",
            "ten times the tables",
            "all 1000 rows differ, with a key",
            "all 1000 rows differ, without a key",
        ] {
            ensure!(text.contains(&format!("\n| {row}")), "the table lacks {row:?}: {text}");
        }
        Ok(())
    }
}
