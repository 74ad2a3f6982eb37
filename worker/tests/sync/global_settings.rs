//! The global settings of the servers do not change the result of a migration.
