//! Passwords that workers get from files and programs.

mod account;
mod migrate;
mod placement;
mod rotation;
