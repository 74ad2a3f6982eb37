//! The notification program of the leader and of `dmctl migrate`, and the sample that posts to a webhook.

mod leader;
mod migrate;
mod recorder;
mod webhook;
