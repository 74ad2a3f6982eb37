//! The kinds of views and stored programs.
use dm_proto::config::ObjectGroup;
use serde::{Deserialize, Serialize};

/// The kinds of objects, in the order of their creation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObjectKind {
    Function,
    Procedure,
    Package,
    PackageBody,
    View,
    Event,
    Trigger,
}

impl ObjectKind {
    pub fn from_keyword(keyword: &str) -> Option<Self> {
        use ObjectKind::{Event, Function, Package, PackageBody, Procedure, Trigger, View};
        [Function, Procedure, Package, PackageBody, View, Event, Trigger]
            .into_iter()
            .find(|kind| kind.keyword() == keyword)
    }

    pub const fn keyword(self) -> &'static str {
        match self {
            Self::Function => "FUNCTION",
            Self::Procedure => "PROCEDURE",
            Self::Package => "PACKAGE",
            Self::PackageBody => "PACKAGE BODY",
            Self::View => "VIEW",
            Self::Event => "EVENT",
            Self::Trigger => "TRIGGER",
        }
    }

    pub const fn group(self) -> ObjectGroup {
        match self {
            Self::Function | Self::Procedure | Self::Package | Self::PackageBody => ObjectGroup::Routines,
            Self::View => ObjectGroup::Views,
            Self::Event => ObjectGroup::Events,
            Self::Trigger => ObjectGroup::Triggers,
        }
    }
}
