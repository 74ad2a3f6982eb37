//! Tests with the packages of a release, and with real applications.

mod applications;
mod packages;
