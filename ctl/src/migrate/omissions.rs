//! Separates the objects that the user has replaced or left behind from the real differences.

use dm_proto::pb::{DiffObject, DiffObjectState, DiffProgress};

/// The objects that differ with the user's consent.
#[derive(Default)]
pub(super) struct Omissions {
    pub replaced: Vec<String>,
    pub tolerated: Vec<String>,
}

impl Omissions {
    /// Takes the user's substitutes out of a diff's result, and all other unequal objects if the user `tolerates`
    /// them.
    pub(super) fn accept(&mut self, diff: &mut DiffProgress, tolerates: bool) {
        let label = |object: DiffObject| match object.state() {
            DiffObjectState::DiffObjectDifferent => format!("{} {} (in part)", object.kind, object.name),
            _ => format!("{} {}", object.kind, object.name),
        };
        let unequal = diff.objects_different + diff.objects_not_compared;
        let unlisted = unequal.saturating_sub(diff.object_differences.len() as u64);

        for substitute in diff.object_differences.extract_if(.., |object| object.is_substitute) {
            self.replaced.push(label(substitute));
            diff.objects_not_compared = diff.objects_not_compared.saturating_sub(1);
        }
        if tolerates {
            self.tolerated.extend(diff.object_differences.drain(..).map(label));
            if unlisted > 0 {
                self.tolerated.push(format!("{unlisted} more"));
            }
            diff.objects_different = 0;
            diff.objects_not_compared = 0;
        }

        diff.objects =
            (diff.objects + diff.objects_different + diff.objects_not_compared).saturating_sub(unequal);
    }
}
