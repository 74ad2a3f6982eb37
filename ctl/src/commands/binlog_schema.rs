//! `binlog-schema list, update, delete`, and `operate-schema`.

use crate::args::{BinlogSchema, OperateSchema, SchemaCommand, TableArgs};
use crate::client::CallOptions;
use crate::context::Context;
use crate::failure::Failure;
use crate::files::{read_file, resolve_task_name};
use crate::jsonpb;
use dm_proto::pb::{OperateSchemaRequest, SchemaOp};

/// Runs a `binlog-schema` subcommand, which shows, sets or deletes a stored table definition.
pub(super) async fn run_binlog_schema(
    context: &mut Context,
    args: BinlogSchema,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let build_request = |op: SchemaOp, table: TableArgs| OperateSchemaRequest {
        op: op.into(),
        task: resolve_task_name(table.task),
        sources,
        database: table.database,
        table: table.table,
        ..Default::default()
    };
    let request = match args.verb {
        SchemaCommand::List(table) => build_request(SchemaOp::GetSchema, table),
        SchemaCommand::Delete(table) => build_request(SchemaOp::RemoveSchema, table),
        SchemaCommand::Update { table, schema_file, flush, sync, from_source, from_target } => {
            if from_source && from_target {
                return Err(Failure::message("--from-source and --from-target cannot be used together"));
            }
            let schema = match (&schema_file, from_source || from_target) {
                (Some(file), false) => read_file(file)?,
                (None, true) => String::new(),
                (None, false) => {
                    return Err(Failure::message(
                        "no table definition given: specify a schema file, --from-source or --from-target",
                    ));
                }
                (Some(_), true) => {
                    return Err(Failure::message(
                        "a schema file cannot be combined with --from-source or --from-target",
                    ));
                }
            };
            let request = build_request(SchemaOp::SetSchema, table);
            OperateSchemaRequest { schema, flush, sync, from_source, from_target, ..request }
        }
    };
    send_schema_request(context, request).await
}

/// Runs `operate-schema`, the older form of `binlog-schema`.
pub(super) async fn run_operate_schema(
    context: &mut Context,
    args: OperateSchema,
    sources: Vec<String>,
) -> Result<String, Failure> {
    let op = match args.operation.as_str() {
        "get" => SchemaOp::GetSchema,
        "set" => SchemaOp::SetSchema,
        "remove" => SchemaOp::RemoveSchema,
        other => {
            return Err(Failure::message(format!(
                "invalid operation '{other}', please use `get`, `set` or `remove`"
            )));
        }
    };
    if args.database.is_empty() || args.table.is_empty() {
        return Err(Failure::message("must specify 'database' and 'table'"));
    }
    if sources.is_empty() {
        return Err(Failure::message("must specify at least one source (`-s` / `--source`)"));
    }

    let schema = match (&args.schema_file, op) {
        (Some(file), SchemaOp::SetSchema) => read_file(file)?,
        (None, SchemaOp::SetSchema) => {
            return Err(Failure::message("must specify the schema file for set operation"));
        }
        _ => String::new(),
    };

    let request = OperateSchemaRequest {
        op: op.into(),
        task: resolve_task_name(args.task),
        sources,
        database: args.database,
        table: args.table,
        schema,
        flush: args.flush,
        sync: args.sync,
        ..Default::default()
    };
    send_schema_request(context, request).await
}

async fn send_schema_request(
    context: &mut Context,
    request: OperateSchemaRequest,
) -> Result<String, Failure> {
    let response = context
        .masters
        .call(request, CallOptions::default(), async |mut c, r| c.operate_schema(r).await)
        .await?;
    jsonpb::format_message(&response, "OperateSchemaResponse")
}
