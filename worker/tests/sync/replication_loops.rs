//! A task never applies writes that came from its own target.
