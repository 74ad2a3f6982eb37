//! Runs the planned steps on the target.
use std::collections::BTreeMap;

use dm_dial::{
    Query, ServerErrorClass, classify_server_error,
    error_number::{
        ER_NOT_VALID_PASSWORD, ER_OPTION_PREVENTS_STATEMENT, ER_PASSWD_LENGTH, ER_PASSWORD_FORMAT,
        ER_PLUGIN_IS_NOT_LOADED, ER_SPECIFIC_ACCESS_DENIED_ERROR, ER_WRONG_STRING_LENGTH,
    },
};
use dm_worker_db::failure::Failure;
use mysql_async::{Conn, Error, ServerError};
use tracing::info;

use super::{
    Account,
    catalog::AccountCatalog,
    credential::{CACHING_SHA2, Credential},
    plan::{AccountPlan, Step, plan_accounts},
    right::{Level, Right},
    snapshot::AccountSnapshot,
    timeouts::TARGET_TIMEOUT,
};

/// The first pass creates accounts, and the second changes them. The third repairs side effects: for example, revoking
/// a privilege on a table also revokes it on the columns.
const MAX_PASSES: usize = 3;

/// The target's error for each step that it has rejected. No message contains a hash.
pub(super) type Refusals = BTreeMap<(Account, Step), ServerError>;

/// Changes the held accounts until only rejected steps remain, and updates `snapshot` with the result.
pub(super) async fn converge(conn: &mut Conn, snapshot: &mut AccountSnapshot) -> Result<Refusals, Failure> {
    if snapshot.target.is_mariadb || !snapshot.target.has_roles {
        // Without this mode, a GRANT to a user that was just dropped would create it, unlocked and without a password.
        let sql = "SET SESSION sql_mode = 'NO_AUTO_CREATE_USER'";
        TARGET_TIMEOUT.query("cannot set `sql_mode` on the target", conn.query_drop(sql)).await?;
    }

    let mut runner = StepRunner { conn, refusals: Refusals::new() };
    // The last iteration only stores the records, so that the ledger reflects what the last pass has done.
    for pass in 0..=MAX_PASSES {
        let plans = plan_accounts(snapshot);
        for plan in &plans {
            snapshot.ledger.store(runner.conn, &plan.account, plan.record.as_ref()).await?;
        }
        if pass == MAX_PASSES || !runner.run_pass(snapshot, &plans).await? {
            break;
        }

        let message = "cannot read the accounts of the target";
        snapshot.target = TARGET_TIMEOUT.query(message, AccountCatalog::read(runner.conn)).await?;
    }
    Ok(runner.refusals)
}

struct StepRunner<'a> {
    conn: &'a mut Conn,
    refusals: Refusals,
}

impl StepRunner<'_> {
    /// Creates the missing accounts or, if there are none, changes the others. Returns whether anything changed.
    async fn run_pass(&mut self, snapshot: &AccountSnapshot, plans: &[AccountPlan]) -> Result<bool, Failure> {
        let (missing, existing): (Vec<_>, Vec<_>) =
            plans.iter().partition(|plan| plan.steps.first().is_some_and(Step::is_create));

        let mut changed = false;
        for plan in missing {
            changed |= self.run_step(snapshot, &plan.account, &plan.steps[0]).await?;
        }
        if changed {
            // The ledger must record the new users before their placeholder hashes are replaced.
            return Ok(true);
        }

        for plan in existing {
            for steps in group_by_level(&plan.steps) {
                changed |= self.run_group(snapshot, &plan.account, steps).await?;
            }
        }
        Ok(changed)
    }

    /// Grants the privileges of one level together. If the target rejects that, grants them one at a time.
    async fn run_group(
        &mut self,
        snapshot: &AccountSnapshot,
        account: &Account,
        steps: &[Step],
    ) -> Result<bool, Failure> {
        let (levels, names): (Vec<_>, Vec<_>) = steps.iter().filter_map(groupable_grant).unzip();
        if let [level, _, ..] = levels[..] {
            let sql = format!(
                "GRANT {} ON {} TO {}",
                names.join(", "),
                level.sql(),
                snapshot.target.quote(account)
            );
            if self.execute(account, &sql, None).await?.is_none() {
                return Ok(true);
            }
        }

        let mut changed = false;
        for step in steps {
            changed |= self.run_step(snapshot, account, step).await?;
        }
        Ok(changed)
    }

    /// Runs one step, and returns whether it has succeeded. A step that the target rejects is recorded in `refusals`,
    /// and is not tried again.
    async fn run_step(
        &mut self,
        snapshot: &AccountSnapshot,
        account: &Account,
        step: &Step,
    ) -> Result<bool, Failure> {
        let key = (account.clone(), step.clone());
        if self.refusals.contains_key(&key) {
            return Ok(false);
        }

        let target = &snapshot.target;
        let secret = match (step, snapshot.wanted.get(account)) {
            (Step::CreateUser, _) => {
                let uses_sha2 = !target.is_mariadb && target.plugins.contains(CACHING_SHA2);
                let clause = Credential::placeholder(uses_sha2).secret_clause();
                Some(format!("CREATE USER {} {clause} ACCOUNT LOCK", account.quoted()))
            }
            (Step::Password, Some(wanted)) => Some(format!(
                "ALTER USER {} {}",
                account.quoted(),
                wanted.definition.credential.secret_clause()
            )),
            (Step::Password, None) => {
                return Err(Failure::internal(format!("account {account} has no password to copy")));
            }
            _ => None,
        };

        let Some(error) = self.execute(account, &step.sql(account, target), secret.as_deref()).await? else {
            return Ok(true);
        };
        self.refusals.insert(key, error);
        Ok(false)
    }

    /// Runs `secret` if it is given, or else `statement`. `secret` is the same statement with a password hash, so only
    /// `statement` is logged. Returns the error if the target rejects it permanently.
    async fn execute(
        &mut self,
        account: &Account,
        statement: &str,
        secret: Option<&str>,
    ) -> Result<Option<ServerError>, Failure> {
        let run = async {
            let mut error = match self.conn.query_drop(secret.unwrap_or(statement)).await {
                Err(Error::Server(error)) => error,
                result => return result.map(|()| None),
            };
            let is_permanent = classify_server_error(error.code, &error.message)
                == ServerErrorClass::Permanent
                // This error is usually temporary, but MariaDB also rejects every hash with it while it validates passwords.
                || (secret.is_some() && error.code == ER_OPTION_PREVENTS_STATEMENT);
            if secret.is_some() {
                error.message = explain_without_secret(error.code).to_owned();
            }
            if is_permanent { Ok(Some(error)) } else { Err(Error::Server(error)) }
        };

        let refusal =
            TARGET_TIMEOUT.query(&format!("cannot copy account {account} to the target"), run).await?;
        if refusal.is_none() {
            info!(statement, "changed an account on the target");
        }
        Ok(refusal)
    }
}

/// Returns a replacement for the server's message, which can quote any part of the statement.
fn explain_without_secret(code: u16) -> &'static str {
    match code {
        ER_SPECIFIC_ACCESS_DENIED_ERROR => "the task's account lacks a privilege",
        ER_OPTION_PREVENTS_STATEMENT => {
            "a server option such as `read_only` or `strict_password_validation` prevents the statement"
        }
        ER_PASSWD_LENGTH | ER_PASSWORD_FORMAT => "the password hash has an unsupported format",
        ER_WRONG_STRING_LENGTH => "the user name or the host name is too long",
        ER_PLUGIN_IS_NOT_LOADED => "the authentication plugin is not loaded",
        ER_NOT_VALID_PASSWORD => "the password policy rejects the password",
        _ => "the message is omitted because it could contain a password hash",
    }
}

fn groupable_grant(step: &Step) -> Option<(&Level, &str)> {
    match step {
        Step::Grant(Right::Privilege { level, name }) if !matches!(level, Level::Column(..)) => {
            Some((level, name))
        }
        _ => None,
    }
}

/// Splits steps into grants on the same level, and single other steps.
fn group_by_level(steps: &[Step]) -> Vec<&[Step]> {
    let have_same_level = |a: &Step, b: &Step| match (groupable_grant(a), groupable_grant(b)) {
        (Some((first, _)), Some((second, _))) => first == second,
        _ => false,
    };
    steps.chunk_by(have_same_level).collect()
}
