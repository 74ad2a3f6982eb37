//! Values and definitions that servers print or parse with a loss.
