//! Accounts that cannot see every object, and sources that do not log every change.
