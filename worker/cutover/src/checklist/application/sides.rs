//! The input of the checks of the application.
use crate::{checklist::survey::Survey, topology::Channel};

/// The two servers of one subtask.
pub(crate) struct Sides<'a> {
    pub channel: &'a Channel,
    pub old: &'a Survey,
    pub new: &'a Survey,
    /// The operator accepts a switch without the objects that the new side rejects.
    pub omits_rejected_objects: bool,
}
