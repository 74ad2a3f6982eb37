//! The per-source results in DM's responses.
use dm_proto::{
    error::{Code, Error},
    pb::CommonWorkerResponse,
    worker::ProcessError,
};

/// Builds the result for a source on which the command succeeded.
pub(crate) fn source_success(source: &str, worker: &str) -> CommonWorkerResponse {
    source_result(true, String::new(), source, worker)
}

/// Builds the result for a source on which the command failed.
pub(crate) fn source_failure(message: impl Into<String>, source: &str, worker: &str) -> CommonWorkerResponse {
    source_result(false, message.into(), source, worker)
}

/// Builds the result of a command for one source.
pub(crate) fn source_result(result: bool, msg: String, source: &str, worker: &str) -> CommonWorkerResponse {
    CommonWorkerResponse { result, msg, source: source.to_owned(), worker: worker.to_owned() }
}

/// Wraps the errors that a worker reported in DM's error 38032, formatted as Go prints them.
pub(crate) fn worker_errors(errors: &[ProcessError]) -> Error {
    let texts: Vec<String> = errors.iter().map(format_as_go_text).collect();
    let message = format!("some error occurs in dm-worker: {}", texts.join(", "));
    Error::new(Code::WorkerAnsweredError, message)
        .with_workaround("Please execute `query-status` to check status.")
}

/// Formats an error in Go's protobuf text format: the fields that are set, each followed by a space.
fn format_as_go_text(error: &ProcessError) -> String {
    let mut text = String::new();
    if error.code != 0 {
        text.push_str(&format!("ErrCode:{} ", error.code));
    }

    let fields = [
        ("ErrClass", &error.class),
        ("ErrScope", &error.scope),
        ("ErrLevel", &error.level),
        ("Message", &error.message),
        ("RawCause", &error.raw_cause),
        ("Workaround", &error.workaround),
    ];
    for (name, value) in fields.into_iter().filter(|(_, value)| !value.is_empty()) {
        text.push_str(&format!("{name}:{value:?} "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn worker_errors_have_dms_format() {
        let error = ProcessError {
            code: 10006,
            class: "database".into(),
            scope: "downstream".into(),
            level: "high".into(),
            message: "execute \"x\"".into(),
            ..Default::default()
        };
        assert_eq!(
            worker_errors(&[error]).to_string(),
            "[code=38032:class=dm-master:scope=internal:level=high], Message: some error occurs in dm-worker: \
             ErrCode:10006 ErrClass:\"database\" ErrScope:\"downstream\" ErrLevel:\"high\" Message:\"execute \\\"x\\\"\" \
             , Workaround: Please execute `query-status` to check status."
        );
    }
}
