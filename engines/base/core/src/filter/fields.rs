//! The interface between a filter and the items it matches.

use crate::record::ValueRef;
use crate::time::Timestamp;
use crate::typed::TypedValue;

/// Anything that can be filtered: a record, a row of a table, an item of a list.
pub trait Fields {
    /// Returns the value of the field with this dotted name, or `None` if there is no such field.
    fn field(&self, name: &str) -> Option<ValueRef<'_>>;

    /// Returns the field with its original text and unit. Filters call this. Items that are parsed from text override
    /// it, and so must their wrappers.
    fn typed_field(&self, name: &str) -> Option<TypedValue<'_>> {
        self.field(name).map(TypedValue::declared)
    }

    /// Calls `found` with each searchable text until it returns `true`. Returns whether it did.
    fn search(&self, found: &mut dyn FnMut(&str) -> bool) -> bool;

    /// Returns whether the item's [process name](super::Schema::with_process_name) is known not to be truncated.
    fn has_whole_process_name(&self) -> bool {
        false
    }

    /// Returns the item's time, for `since:` and `until:`. An item without a time passes both.
    fn time(&self) -> Option<Timestamp> {
        match self.field("time") {
            Some(ValueRef::Time(at)) => Some(at),
            _ => None,
        }
    }
}
