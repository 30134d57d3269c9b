//! Deprecated aliases of renamed items.

use std::{fs::File, io, path::Path};

use qd_logs_model::Batch;

use crate::{
    Confinement, ConfinementError, DecodeOutput, EncodeReport, EventRef, PathConfinement, StreamCompression, Template,
    Transformer,
    decode::ParsedEvents,
    members::{ValidPrefix, valid_prefix},
};

/// The former name of [`DecodeOutput`].
#[deprecated(note = "renamed to `DecodeOutput`")]
pub type Decoded = DecodeOutput;

/// The former name of [`ParsedEvents`].
#[deprecated(note = "renamed to `ParsedEvents`")]
pub type Parsed = ParsedEvents;

/// The former name of [`EncodeReport`].
#[deprecated(note = "renamed to `EncodeReport`")]
pub type Encoded = EncodeReport;

/// The former name of [`ValidPrefix`].
#[deprecated(note = "renamed to `ValidPrefix`")]
pub type Whole = ValidPrefix;

/// The former name of [`valid_prefix`].
#[deprecated(note = "renamed to `valid_prefix`")]
pub fn whole(file: &File, compression: StreamCompression) -> io::Result<ValidPrefix> {
    valid_prefix(file, compression)
}

impl Confinement {
    /// The former name of [`Confinement::from_template`].
    #[deprecated(note = "renamed to `from_template`")]
    pub fn of(template: &Template) -> Result<Option<Self>, ConfinementError> {
        Self::from_template(template)
    }
}

impl PathConfinement {
    /// The former name of [`PathConfinement::from_template`].
    #[deprecated(note = "renamed to `from_template`")]
    pub fn of(template: &Template, base_dir: Option<&Path>) -> Result<Option<Self>, ConfinementError> {
        Self::from_template(template, base_dir)
    }
}

impl<'a> EventRef<'a> {
    /// The former name of [`EventRef::from_batch`].
    #[deprecated(note = "renamed to `from_batch`")]
    pub fn of(batch: &'a Batch, i: usize) -> Option<Self> {
        Self::from_batch(batch, i)
    }
}

impl Transformer {
    /// The former name of [`Transformer::is_identity`].
    #[deprecated(note = "renamed to `is_identity`")]
    pub fn is_nothing(&self) -> bool {
        self.is_identity()
    }
}
