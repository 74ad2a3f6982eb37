//! The result of a check. The pre-check, `doctor` and the cutover's checklist all produce this type, and convert it only
//! when they send it.

use dm_proto::{
    CheckState,
    advice::Advice,
    config::SubtaskConfig,
    error::{Code, Error, Scope},
    pb::{CutoverCheck, CutoverCheckState, MissingGrant},
    worker::CheckItem,
};

use crate::failure::Failure;

/// What a problem means for the operation that was checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Impact {
    /// The check has passed. Reports list such results too.
    #[default]
    None,
    Warning,
    Blocker,
}

/// What one check has found.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Problem {
    /// The name of the pre-check's item, or of the checklist's line.
    pub name: String,
    pub impact: Impact,
    pub message: String,
    pub advice: Advice,
    /// The advice in terms of the flags of `dmctl migrate`, if it differs.
    pub flag_advice: String,
    /// The SQL to which the advice refers.
    pub statements: Vec<String>,
    /// The statements that give the task's account what it lacks.
    pub grants: Vec<MissingGrant>,
    /// The other statements that `dmctl migrate` adds to its script for a server.
    pub script: Vec<MissingGrant>,
    /// The problem can be solved only after the copy, so it must not prevent the copy.
    pub waits_for_copy: bool,
    pub error: Option<Box<Error>>,
    /// The server's error number, if the server has rejected a login or a statement.
    pub server_error: Option<u16>,
    /// The rule of the task that the result concerns.
    pub rule: String,
    /// The result is about a view that cannot be created. Unlike a missing program, a missing view does not change the
    /// effect of any write.
    pub concerns_view: bool,
    /// The result describes how the application or a server behaves differently after a switch.
    pub is_consequence: bool,
    /// The definition that the target rejects. It can hold secrets, so it must reach neither a log nor a message.
    pub rejected_sql: String,
    /// The entry of `exclude-objects` for an object that cannot be created.
    pub object: String,
    /// The statements rebuild tables of the source, so they must not hide in a script of grants.
    pub is_conversion: bool,
}

impl Problem {
    pub fn passed(name: &str, message: impl Into<String>) -> Self {
        Self { name: name.to_owned(), message: message.into(), ..Self::default() }
    }

    pub fn passed_without_message(name: &str) -> Self {
        Self::passed(name, "")
    }

    pub fn warning(name: &str, message: impl Into<String>, advice: impl Into<Advice>) -> Self {
        Self { impact: Impact::Warning, advice: advice.into(), ..Self::passed(name, message) }
    }

    pub fn blocker(name: &str, message: impl Into<String>, advice: impl Into<Advice>) -> Self {
        Self { impact: Impact::Blocker, ..Self::warning(name, message, advice) }
    }

    /// Creates a blocker from an error. The message includes the error's cause.
    pub fn from_failure(name: &str, failure: &Failure) -> Self {
        Self {
            grants: failure.grants.clone(),
            error: Some(Box::new(failure.error.clone())),
            server_error: failure.server_error,
            ..Self::blocker(name, failure.message_with_cause(), failure.error.workaround.clone())
        }
    }

    /// Marks the result as one that the operator reads last before confirming a switch.
    #[must_use]
    pub fn shown_before_switch(self) -> Self {
        Self { is_consequence: true, ..self }
    }

    /// Adds the SQL that the advice refers to.
    #[must_use]
    pub fn with_statements(self, statements: impl IntoIterator<Item = String>) -> Self {
        Self { statements: statements.into_iter().collect(), ..self }
    }

    /// Adds the GRANT statements for the task's account on the source or the target.
    #[must_use]
    pub fn with_grants(self, server: Scope, statements: impl IntoIterator<Item = String>) -> Self {
        let mut problem = self.with_statements(statements).on_server(server);
        problem.grants = problem.script.extract_if(.., |line| line.statement.starts_with("GRANT ")).collect();
        problem
    }

    /// Makes the statements a part of the script for the source or the target.
    #[must_use]
    pub fn on_server(self, server: Scope) -> Self {
        let statements = self.statements.clone();
        self.with_script(server, statements)
    }

    /// Sets the lines of the script for the source or the target.
    #[must_use]
    pub fn with_script(self, server: Scope, lines: impl IntoIterator<Item = String>) -> Self {
        let on_target = server == Scope::Downstream;
        Self {
            script: lines.into_iter().map(|statement| MissingGrant { on_target, statement }).collect(),
            ..self
        }
    }

    /// Chooses the advice that suits the origin of the task.
    #[must_use]
    pub fn for_task(mut self, subtask: &SubtaskConfig) -> Self {
        if subtask.is_from_migrate && !self.flag_advice.is_empty() {
            self.advice = Advice::from(&self.flag_advice);
        }
        self
    }

    /// Sets the error code under which the problem is reported.
    #[must_use]
    pub fn with_code(self, code: Code) -> Self {
        Self { error: Some(Box::new(self.to_failure(code).error)), ..self }
    }

    pub fn is_blocker(&self) -> bool {
        self.impact == Impact::Blocker
    }

    /// Turns a blocker into a warning.
    pub fn tolerate(&mut self) {
        if self.is_blocker() {
            self.impact = Impact::Warning;
        }
    }

    /// Converts the problem into an error, or into a finding of a running task.
    pub fn to_failure(&self, code: Code) -> Failure {
        let failure = Failure::new(code, &self.message).workaround(self.followed_by_statements(&self.advice));
        Failure { grants: self.grants.clone(), ..failure }
    }

    fn followed_by_statements(&self, advice: &str) -> String {
        if self.statements.is_empty() || advice.is_empty() {
            return advice.to_owned();
        }
        format!("{}: \"{};\"", advice.trim_end_matches(['.', ':']), self.statements.join("; "))
    }
}

impl From<Problem> for CheckItem {
    fn from(problem: Problem) -> Self {
        let (state, message) = match (problem.impact, &problem.error) {
            (Impact::None, _) => (CheckState::Success, &problem.message),
            (Impact::Warning, _) => (CheckState::Warning, &problem.message),
            // The masters append the cause of a failure themselves, so the message is sent without it.
            (Impact::Blocker, Some(error)) => (CheckState::Failure, &error.message),
            (Impact::Blocker, None) => (CheckState::Failure, &problem.message),
        };
        Self {
            state: state.into(),
            message: message.clone(),
            instruction: problem.followed_by_statements(&problem.advice),
            flag_instruction: if problem.grants.is_empty()
                && problem.script.is_empty()
                && !problem.is_conversion
            {
                problem.followed_by_statements(&problem.flag_advice)
            } else {
                problem.flag_advice.clone()
            },
            error: problem.error.as_deref().map(Into::into),
            server_error: problem.server_error.unwrap_or(0).into(),
            name: problem.name,
            rule: problem.rule,
            grants: problem.grants,
            script: problem.script,
            is_consequence: problem.is_consequence,
            rejected_sql: problem.rejected_sql,
            object: problem.object,
            conversion: if problem.is_conversion { problem.statements } else { Vec::new() },
        }
    }
}

impl From<Problem> for CutoverCheck {
    fn from(
        Problem { name, impact, message, advice, statements, grants, is_consequence, .. }: Problem,
    ) -> Self {
        let state = match impact {
            Impact::None => CutoverCheckState::CutoverCheckPassed,
            Impact::Warning => CutoverCheckState::CutoverCheckWarning,
            Impact::Blocker => CutoverCheckState::CutoverCheckBlocker,
        };
        let grants_on_target =
            if statements.is_empty() { None } else { grants.first().map(|grant| grant.on_target) };
        Self {
            name,
            state: state.into(),
            message,
            advice: advice.into(),
            statements,
            grants_on_target,
            is_consequence,
        }
    }
}
