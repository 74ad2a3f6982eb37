//! Replaces "the source" and "the target" by addresses. The target of a reverse task is what its operator calls the
//! source, so after a switch these words would send a command to the wrong server.

use dm_proto::{advice::Advice, config::Endpoint};

/// The addresses of a subtask's servers.
#[derive(Debug, Clone)]
pub struct HostNames {
    source: String,
    target: String,
}

impl HostNames {
    pub fn new(source: &Endpoint, target: &Endpoint) -> Self {
        let address = |server: &Endpoint| format!("{}:{}", server.host, server.port);
        Self { source: address(source), target: address(target) }
    }

    /// Names the servers in advice.
    pub fn apply_to_advice(&self, advice: &Advice) -> Advice {
        advice.for_reverse_task(&self.source, &self.target)
    }

    /// Names the servers in a message. Quoted names and statements stay as they are.
    pub fn apply(&self, message: &str) -> String {
        self.apply_to_advice(&message.into()).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_become_addresses_outside_of_quotes() {
        let names = HostNames { source: "new:1".to_owned(), target: "old:2".to_owned() };
        assert_eq!(
            names.apply("The target table `the source é` lacks the source's rows. Run \"DO 'the target'\" on the target."),
            "The old:2 table `the source é` lacks new:1's rows. Run \"DO 'the target'\" on old:2."
        );
    }
}
