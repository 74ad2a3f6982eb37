//! Replaces and drops objects. MySQL can replace a routine or an event only by dropping it and creating it again, which
//! would lose its grants, and would leave nothing if the server rejects the new definition.

use dm_dial::{
    Query as _,
    error_number::{ER_WRONG_OBJECT, OTHER_KIND_OF_VIEW},
};
use dm_schema::{TableName, quote_identifier, quote_string};
use dm_worker_db::{catalog::OWN_OBJECT_PREFIX, connection::BatchQuery as _, server::ServerInfo};
use mysql_async::{Conn, Error, Result};
use tracing::{info, warn};

use super::{
    definition::{Definition, ObjectKey},
    kind::ObjectKind,
    pipeline::{DdlScript, LEAVE_DATABASE_SQL, run_scripts},
    privileges::ACCESS_DENIED,
};
use crate::account::Account;

/// The privileges of one account on a routine.
struct RoutineGrant {
    grantee: Account,
    privileges: String,
}

/// Replaces an object, after the server has accepted its definition and its grants under another name.
pub(crate) async fn replace_object(conn: &mut Conn, server: &ServerInfo, wanted: &Definition) -> Result<()> {
    let key = &wanted.key;
    let is_atomic = key.kind == ObjectKind::View;
    // With CREATE OR REPLACE, MariaDB keeps the grants itself, so they need not be read.
    let has_or_replace = is_atomic || server.is_mariadb();
    let grants = if has_or_replace { Vec::new() } else { read_grants(conn, server, key).await? };

    // In ORACLE mode, a body can repeat the routine's name, so the routine cannot be tried under another name.
    if !is_atomic && !wanted.settings.modes().any(|mode| mode == "ORACLE") {
        let mut trial = wanted.clone();
        trial.key.name =
            TableName::new(&key.name.schema, format!("{OWN_OBJECT_PREFIX}trial_{}", wanted.fingerprint()));
        let outcome = recreate(conn, &trial, &grants).await;
        outcome.and(drop_object(conn, &trial.key).await)?;
    }

    if !has_or_replace {
        return recreate(conn, wanted, &grants).await;
    }
    match wanted.create_with(conn, None, "CREATE OR REPLACE").await {
        Err(Error::Server(error)) if error.code == OTHER_KIND_OF_VIEW => recreate(conn, wanted, &[]).await,
        replaced => replaced,
    }
}

/// Drops an object unless it or its database is already gone.
pub(crate) async fn drop_object(target: &mut Conn, key: &ObjectKey) -> mysql_async::Result<()> {
    let is_package = matches!(key.kind, ObjectKind::Package | ObjectKind::PackageBody);
    if is_package {
        target.query_drop("SET sql_mode = 'ORACLE'").await?;
    }

    // A replica with `replicate-do-db` filters DDL by the default database, so the object's database is selected first.
    let dropped =
        target.query_batch(&[format!("USE {}", quote_identifier(&key.name.schema)), key.drop_sql()]).await;
    target.query_drop(LEAVE_DATABASE_SQL).await?;
    if is_package {
        target.query_drop("SET sql_mode = ''").await?;
    }

    match dropped {
        // A table has taken the name of the view, so the view is already gone.
        Err(Error::Server(e)) if e.code == ER_WRONG_OBJECT => Ok(()),
        dropped => dropped.map(|_| info!(object = %key, "dropped an object on the target")),
    }
}

async fn recreate(conn: &mut Conn, definition: &Definition, grants: &[RoutineGrant]) -> Result<()> {
    let ObjectKey { kind, name } = &definition.key;
    let drop = format!("DROP {} IF EXISTS {}", kind.keyword(), quote_identifier(&name.table));
    definition.create_with(conn, Some(drop), "CREATE").await?;

    let grant = |RoutineGrant { grantee, privileges }: &RoutineGrant| {
        DdlScript::new(
            &name.schema,
            [format!("GRANT {privileges} ON {} {name} TO {}", kind.keyword(), grantee.quoted())],
        )
    };
    let scripts = Vec::from_iter(grants.iter().map(grant));
    match run_scripts(conn, &scripts, |_| true).await?.pop().flatten() {
        Some(error) => Err(error.into()),
        None => Ok(()),
    }
}

/// Reads the grants of other accounts on a routine.
async fn read_grants(conn: &mut Conn, server: &ServerInfo, key: &ObjectKey) -> Result<Vec<RoutineGrant>> {
    if key.kind == ObjectKind::Event {
        return Ok(Vec::new());
    }

    let sql = format!(
        "SELECT User, Host, Proc_priv FROM mysql.procs_priv WHERE Db = {} AND Routine_name = {} AND Routine_type = '{}' \
         AND Proc_priv <> '' AND CONCAT(User, '@', Host) <> CURRENT_USER()",
        quote_string(&key.name.schema),
        quote_string(&key.name.table),
        key.kind.keyword()
    );
    let rows: Vec<(String, String, String)> = match conn.query(sql).await {
        Err(Error::Server(error)) if ACCESS_DENIED.contains(&error.code) => {
            warn!(routine = %key, account = server.grants.account(), "cannot read mysql.procs_priv, so a replaced routine loses its grants");
            Vec::new()
        }
        rows => rows?,
    };

    let grant = |(user, host, names): (String, String, String)| RoutineGrant {
        grantee: Account { user, host },
        privileges: names.to_uppercase().replace("GRANT", "GRANT OPTION"),
    };
    Ok(rows.into_iter().map(grant).collect())
}
