//! dmctl as a person sees it: on a real terminal (tmux), against a real cluster with real faults.

mod doctor;
mod scene;
mod status;
mod tmux;
mod top;
