//! Tests with the packages of a release, with real applications, and of the scripts that install test tools.

mod applications;
mod packages;
mod test_tools;
