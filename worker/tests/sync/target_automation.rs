//! Triggers, events and cascades that change rows outside the binlog.
