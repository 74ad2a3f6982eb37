//! A user with an empty home directory, two servers, and the commands that the user runs.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dm_tests::{
    ChildProcess, Database, DatabaseOptions, Flavor, Flush, Program, Scratch, Server, bin_dir,
    check_printed_commands, compare_databases, wait_until, within,
};
use mysql_async::prelude::Queryable;
use rustix::process::Signal;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);
/// No output may contain this part of the password.
pub(crate) const SECRET: &str = "hunter2";
pub(crate) const PASSWORD: &str = "hunter2@/?#% é";
const ENCODED_PASSWORD: &str = "hunter2%40%2F%3F%23%25%20%C3%A9";

pub(crate) struct User {
    pub source: Database,
    pub target: Database,
    pub home: Scratch,
    commands: Cell<u32>,
}

impl User {
    /// Starts two MariaDB servers on which the account `mover` has every privilege.
    pub(crate) async fn new() -> Result<Self> {
        Self::privileged([Server::MariaDb; 2], DatabaseOptions::default()).await
    }

    /// Starts two servers on which `mover` has no privilege. The source has the database `shop`.
    pub(crate) async fn between([source, target]: [(Server, DatabaseOptions); 2]) -> Result<Self> {
        let (source, target) = tokio::try_join!(
            Box::pin(Database::start(source.0, source.1)),
            Box::pin(Database::start(target.0, target.1))
        )?;
        for server in [&source, &target] {
            let create = format!("CREATE USER mover IDENTIFIED BY '{PASSWORD}'");
            server
                .run(&["SET NAMES utf8mb4", &create, "CREATE USER owner", "GRANT ALL ON shop.* TO owner"])
                .await?;
        }
        let schema = [
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE orders (id INT AUTO_INCREMENT PRIMARY KEY, note VARCHAR(200))",
            "INSERT INTO orders VALUES (1, 'a'), (2, 'b'), (3, NULL)",
            "CREATE DEFINER = owner VIEW totals AS SELECT COUNT(*) AS n FROM orders",
            "CREATE DEFINER = owner PROCEDURE place() INSERT INTO orders VALUES ()",
        ];
        source.run(&schema).await?;
        Ok(Self { source, target, home: Scratch::new("migrate")?, commands: Cell::new(0) })
    }

    /// Starts two servers on which `mover` has every privilege.
    pub(crate) async fn privileged(servers: [Server; 2], options: DatabaseOptions) -> Result<Self> {
        let user = Self::between(servers.map(|server| (server, options.clone()))).await?;
        user.grant_everything().await?;
        Ok(user)
    }

    /// Runs the SQL of the scripts that `run` has printed. The application's accounts have the password `app`.
    pub(crate) async fn run_scripts(&self, run: &Run) -> Result<()> {
        for (side, server) in [("source", &self.source), ("target", &self.target)] {
            let mut session = server.conn().await?;
            for line in run.script(side)?.iter().filter(|line| !line.starts_with("--")) {
                within(TIMEOUT, line, session.query_drop(line.replace("<password>", "app"))).await?;
            }
        }
        let conversion = run.lines_below("blocks writes to each table on the source:")?;
        if !conversion.is_empty() {
            run_in_client(&self.source, &[], conversion.join("\n").as_bytes()).await?;
        }
        Ok(())
    }

    /// Starts two servers with their vendors' binlog, durability and statistics.
    pub(crate) async fn with_vendor_defaults(servers: [Server; 2]) -> Result<Self> {
        let options = |server: Server| {
            let binlog = matches!(server, Server::MySql80 | Server::MySql84);
            let options =
                DatabaseOptions { binlog, gtid: false, flush: Flush::Durable, ..Default::default() };
            if server.flavor() == Flavor::MySql { options.line("performance-schema=ON") } else { options }
        };
        Self::between(servers.map(|server| (server, options(server)))).await
    }

    /// Repeats `migrate`, and does what it prints, until it passes the check. Returns the outputs of the refused runs too.
    pub(crate) async fn follow_scripts(
        &mut self,
        database: &str,
        flags: &[&str],
        max_runs: usize,
    ) -> Result<(Run, Vec<String>)> {
        let mut refusals = Vec::new();
        loop {
            // A restart creates the accounts of the test servers again.
            for server in [&self.source, &self.target] {
                server.run(&["DROP USER IF EXISTS dm_source, dm_target"]).await?;
            }
            let mut run = self.migrate_with(&[], [database, ""], flags)?;
            if run.wait_for(&["Checked "]).await.is_ok() {
                return Ok((run, refusals));
            }
            refusals.push(run.expect(2, &[]).await?);
            ensure!(refusals.len() < max_runs, "run {max_runs} is still refused");
            for (side, server) in [("source", &mut self.source), ("target", &mut self.target)] {
                if run
                    .script(side)?
                    .iter()
                    .any(|line| line.starts_with("-- Add log_bin and binlog_format = ROW"))
                {
                    server.enable_binlog().await?;
                }
            }
            self.run_scripts(&run).await?;
        }
    }

    pub(crate) async fn grant_everything(&self) -> Result<()> {
        self.source.run(&["GRANT ALL ON *.* TO mover WITH GRANT OPTION"]).await?;
        self.target.run(&["GRANT ALL ON *.* TO mover WITH GRANT OPTION"]).await
    }

    /// Returns the path of a file in the home directory.
    pub(crate) fn path(&self, name: &str) -> String {
        self.home.path().join(name).display().to_string()
    }

    /// Starts `dmctl` in a clean environment. `prefix` has variables, and then commands such as `nohup`.
    pub(crate) fn dmctl(&self, prefix: &[&str], args: &[&str]) -> Result<Run> {
        self.start_program(prefix, &bin_dir()?.join("dmctl"), args)
    }

    /// Starts any program in the way of [`Self::dmctl`].
    pub(crate) fn start_program(&self, prefix: &[&str], path: &Path, args: &[&str]) -> Result<Run> {
        let log = self.home.path().join(format!("output-{}", self.commands.replace(self.commands.get() + 1)));
        // `dmctl migrate` saves its report in the current directory.
        let program = Program::new("env").args([
            "-i",
            "-C",
            &self.path(""),
            "PATH=/usr/bin:/bin",
            &format!("HOME={}", self.path("")),
        ]);
        let process = program.args(prefix).arg(path).args(args).output_to(&log).start()?;
        Ok(Run { process, log, words: prefix.iter().chain(args).map(ToString::to_string).collect() })
    }

    /// Migrates `shop`.
    pub(crate) fn migrate(&self, flags: &[&str]) -> Result<Run> {
        self.migrate_with(&[], ["shop", ""], flags)
    }

    /// Starts `migrate` with these paths in its two URLs.
    pub(crate) fn migrate_with(
        &self,
        prefix: &[&str],
        [source, target]: [&str; 2],
        flags: &[&str],
    ) -> Result<Run> {
        self.dmctl(
            prefix,
            &[&["migrate", &url(&self.source, source), &url(&self.target, target)], flags].concat(),
        )
    }

    /// Runs a command in another terminal, after the `export` that `run` has printed.
    pub(crate) fn beside(&self, run: &Run, command: &str) -> Result<Run> {
        let words = shlex::split(command).context("invalid quoting")?;
        self.dmctl(&[&run.after("export ")?], &words.iter().map(String::as_str).collect::<Vec<_>>())
    }

    pub(crate) async fn wait_until_equal(&self, databases: &[&str]) -> Result<()> {
        wait_until(TIMEOUT, "equal data", async || self.assert_equal(databases).await.map(|()| true)).await
    }

    pub(crate) async fn assert_equal(&self, databases: &[&str]) -> Result<()> {
        let diff = compare_databases(&self.source, &self.target, databases).await?;
        ensure!(diff.is_equal(), "{diff}");
        Ok(())
    }
}

pub(crate) fn url(server: &Database, path: &str) -> String {
    url_at(server.port(), path)
}

pub(crate) fn url_at(port: u16, path: &str) -> String {
    format!("mysql://mover:{ENCODED_PASSWORD}@127.0.0.1:{port}/{path}")
}

/// Runs a statement as one of the application's users, whose password is `app`.
pub(crate) async fn run_as(server: &Database, user: &str, sql: &str) -> mysql_async::Result<()> {
    mysql_async::Conn::new(server.opts_for(user, "app")).await?.query_drop(sql).await
}

/// Runs a script as root with the mysql client, and returns the rows.
pub(crate) async fn run_in_client(server: &Database, args: &[&str], script: &[u8]) -> Result<String> {
    let scratch = Scratch::new("script")?;
    let input = scratch.path().join("input.sql");
    std::fs::write(&input, script)?;
    let mut client = tokio::process::Command::new("mariadb");
    client.args([
        "--no-defaults",
        "--default-character-set=utf8mb4",
        "--host=127.0.0.1",
        "--user=root",
        "-Nr",
    ]);
    client.arg(format!("--port={}", server.port())).args(args).env("MYSQL_PWD", server.password());
    let output =
        within(TIMEOUT, "the client", client.stdin(std::fs::File::open(input)?).kill_on_drop(true).output())
            .await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns the statements that `cutover` has printed below each line that contains `heading`.
pub(crate) fn sql_below(output: &str, heading: &str) -> String {
    let blocks = output
        .split("\n\n")
        .filter_map(|block| block.split_once('\n'))
        .filter(|(first, _)| first.contains(heading));
    Vec::from_iter(blocks.map(|(_, statements)| statements)).join("\n")
}

/// A `dmctl` whose output goes to a file.
pub(crate) struct Run {
    pub process: ChildProcess,
    log: PathBuf,
    /// The variables and the arguments.
    words: Vec<String>,
}

impl Run {
    /// Returns the output so far, which must have neither a password nor an escape sequence.
    pub(crate) fn output(&self) -> Result<String> {
        let text = std::fs::read_to_string(&self.log)?;
        ensure!(!text.contains(SECRET) && !text.contains('\u{1b}'), "{text}");
        Ok(text)
    }

    /// Returns the rest of the first line that contains `start`.
    pub(crate) fn after(&self, start: &str) -> Result<String> {
        let text = self.output()?;
        let rest = text.lines().find_map(|line| Some(line.split_once(start)?.1.to_owned()));
        rest.with_context(|| format!("no {start:?} in:\n{text}"))
    }

    /// Returns the lines of the script for `side`.
    pub(crate) fn script(&self, side: &str) -> Result<Vec<String>> {
        self.lines_below(&format!("Run as an administrator on the {side}:"))
    }

    /// Returns the commands or statements that follow the line which ends in `heading`.
    pub(crate) fn lines_below(&self, heading: &str) -> Result<Vec<String>> {
        let text = self.output()?;
        let rest = text.split_once(&format!("{heading}\n")).unwrap_or_default().1;
        Ok(rest.lines().map_while(|line| line.strip_prefix("            ")).map(str::to_owned).collect())
    }

    /// Waits until the check has ended, and returns whether the copy follows.
    pub(crate) async fn passes_check(&self) -> Result<bool> {
        let has_passed = self.wait_for(&["Checked "]).await.is_ok();
        println!("{}", self.output()?);
        Ok(has_passed)
    }

    /// Waits until the output contains `parts` in this order, or until the command has exited.
    pub(crate) async fn wait_for(&self, parts: &[&str]) -> Result<()> {
        wait_until(TIMEOUT, "the output", async || match is_running(self.process.pid()) {
            true => self.assert_output(parts).map(|_| true),
            false => Ok(true),
        })
        .await?;
        self.assert_output(parts).map(drop)
    }

    /// Waits for the exit, checks its code and the output, and returns the output.
    pub(crate) async fn expect(&mut self, code: i32, parts: &[&str]) -> Result<String> {
        let status = self.process.wait_for_exit(TIMEOUT).await;
        println!("{}", self.output()?);
        ensure!(
            status.as_ref().is_ok_and(|status| status.code() == Some(code)),
            "{status:?}:\n{}",
            self.output()?
        );
        self.check_advice().await?;
        self.assert_output(parts)
    }

    /// Fails if the user could not follow the advice of the command, which has exited.
    async fn check_advice(&self) -> Result<()> {
        let output = self.output()?;
        let has = |word: &str| self.words.iter().any(|other| other == word);
        let mut data_dir =
            self.words.iter().find_map(|word| word.strip_prefix("DM_DATA_DIR=")).map(str::to_owned);
        if has("migrate") && !has("--print-config") {
            for text in ["block-allow-list", "Restart dm-worker", "short_error"] {
                ensure!(!output.contains(text), "{text:?} is of no use with migrate:\n{output}");
            }
            // The advice of a run that follows the binlog was valid while it did.
            let has_ended_by_itself =
                (has("--once") || has("--copy-only") || has("--cutover")) && !output.contains("Way back");
            data_dir = if has_ended_by_itself { self.after("export DM_DATA_DIR=").ok() } else { None };
        }
        for flag in self.words.windows(2).filter(|pair| pair[0].starts_with("--")).map(|pair| pair.join(" "))
        {
            let is_advised = [format!("add `{flag}`"), format!("use {flag}."), format!("with {flag}.")]
                .iter()
                .any(|text| output.contains(text));
            ensure!(!is_advised, "the advice names {flag}, which was given:\n{output}");
        }
        // The heading of `dmctl top` says that it is for another terminal.
        check_printed_commands(&output.replace(" dmctl top\n", "\n"), data_dir.as_deref()).await
    }

    /// Presses Ctrl-C, and checks that the servers have exited before the command.
    pub(crate) async fn interrupt(&mut self, code: i32) -> Result<String> {
        let children = self.children()?;
        self.process.signal(Signal::INT)?;
        let output = self.expect(code, &["Stopping"]).await?;
        ensure!(!children.into_iter().any(is_running), "a server has outlived the command");
        Ok(output)
    }

    /// Returns the process IDs of the private master and worker, in the order of their start.
    pub(crate) fn children(&self) -> Result<Vec<u32>> {
        let pids =
            std::fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        let parent = self.process.pid().to_string();
        let mut children: Vec<u32> =
            pids.filter(|pid| stat_field(*pid, 1).as_ref() == Some(&parent)).collect();
        children.sort_by_key(|pid| std::fs::read_to_string(format!("/proc/{pid}/comm")).ok());
        Ok(children)
    }

    fn assert_output(&self, parts: &[&str]) -> Result<String> {
        let text = self.output()?;
        parts.iter().try_fold(text.as_str(), |rest, part| {
            rest.split_once(part)
                .map(|(_, rest)| rest)
                .with_context(|| format!("no {part:?} of {parts:?} in:\n{text}"))
        })?;
        Ok(text)
    }
}

pub(crate) fn is_running(pid: u32) -> bool {
    stat_field(pid, 0).is_some_and(|state| state != "Z")
}

/// Returns a field of `/proc/PID/stat`, counted from the one after the name.
fn stat_field(pid: u32, index: usize) -> Option<String> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(')')?.1.split_whitespace().nth(index).map(str::to_owned)
}
