//! Deprecated aliases of renamed items.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use std::{fs::File, io, path::Path};

use qd_pipeline_model::Batch;

use crate::{
    Confinement, ConfinementError, DecodeOutput, EncodeReport, EventRef, PathConfinement, StreamCompression, Template,
    Transformer,
    decode::ParsedEvents,
    members::{ValidPrefix, valid_prefix},
};
#[deprecated(note = "renamed to `DecodeOutput`")]
pub type Decoded = DecodeOutput;
#[deprecated(note = "renamed to `ParsedEvents`")]
pub type Parsed = ParsedEvents;
#[deprecated(note = "renamed to `EncodeReport`")]
pub type Encoded = EncodeReport;
#[deprecated(note = "renamed to `ValidPrefix`")]
pub type Whole = ValidPrefix;
#[deprecated(note = "renamed to `valid_prefix`")]
pub fn whole(file: &File, compression: StreamCompression) -> io::Result<ValidPrefix> {
    valid_prefix(file, compression)
}

impl Confinement {
    #[deprecated(note = "renamed to `from_template`")]
    pub fn of(template: &Template) -> Result<Option<Self>, ConfinementError> {
        Self::from_template(template)
    }
}

impl PathConfinement {
    #[deprecated(note = "renamed to `from_template`")]
    pub fn of(template: &Template, base_dir: Option<&Path>) -> Result<Option<Self>, ConfinementError> {
        Self::from_template(template, base_dir)
    }
}

impl<'a> EventRef<'a> {
    #[deprecated(note = "renamed to `from_batch`")]
    pub fn of(batch: &'a Batch, i: usize) -> Option<Self> {
        Self::from_batch(batch, i)
    }
}

impl Transformer {
    #[deprecated(note = "renamed to `is_identity`")]
    pub fn is_nothing(&self) -> bool {
        self.is_identity()
    }
}
