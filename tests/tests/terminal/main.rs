//! dmctl as a person sees it: on a real terminal (tmux), against a real cluster with real faults.

mod doctor;
mod status;
mod tasks;
mod tmux;
mod top;
