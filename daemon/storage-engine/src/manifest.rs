//! The manifest: the layout of the last checkpoint.
//!
//! The file `MANIFEST` is one [frame] with a [`Manifest`] in postcard. It is replaced as a whole, so it
//! has no torn end that would have to be told from damage.

use std::collections::BTreeSet;
use std::path::Path;

use quorumkv_mutants::mutant;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::error::{Error, Result};
use crate::files::FileSystem;
use crate::frame::{self, Compressor};
use crate::layout::{Layout, Run};
use crate::reread::read_checked;
use crate::table::Descriptor;

const NAME: &str = "MANIFEST";
const DRAFT: &str = "MANIFEST.new";

/// The version of the engine's formats.
const FORMAT: u8 = 1;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Manifest {
    format: u8,
    pub(crate) next_table: u64,
    pub(crate) layout: Layout<Descriptor>,
}

impl Manifest {
    pub(crate) fn of(layout: &Layout, next_table: u64) -> Self {
        Self { format: FORMAT, next_table, layout: layout.map(|table| table.descriptor.clone()) }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut content = postcard::to_allocvec(self).expect("a manifest has an encoding");
        Compressor::default().seal(&mut content, 0, frame::seed(0, 0));
        content
    }

    /// Decodes the payload of the frame, for a database with so many keyspaces.
    pub(crate) fn decode(payload: &[u8], keyspaces: usize) -> Option<Self> {
        let (manifest, rest) = postcard::take_from_bytes::<Self>(payload).ok()?;
        let Self { format, next_table, layout } = &manifest;
        // Tables with one number would get each other's frames from the cache.
        let mut numbers = BTreeSet::new();
        let is_valid = rest.is_empty()
            && *format == FORMAT
            && layout.trees.len() == keyspaces + 1
            && layout.tables().all(|table| table.is_valid() && table.number < *next_table)
            && layout.tables().all(|table| numbers.insert(table.number))
            && layout.trees.iter().all(|tree| are_valid(&tree.runs))
            && layout.segments.is_sorted_by(|one, next| one.table.last < next.table.first);
        is_valid.then_some(manifest)
    }

    /// Reads the manifest, and returns its length too.
    pub(crate) fn read(files: &dyn FileSystem, directory: &Path, keyspaces: usize) -> Result<(Self, u64)> {
        let path = directory.join(NAME);
        let check = |content: Vec<u8>| {
            let (length, payload) = (content.len() as u64, frame::open(content, frame::seed(0, 0)));
            let payload = payload.ok_or_else(|| Error::damaged(&path, "it does not match its checksum"))?;
            let manifest = Self::decode(&payload, keyspaces);
            Ok((manifest.ok_or_else(|| Error::damaged(&path, "it is malformed"))?, length))
        };
        read_checked(|| path.clone(), || files.read(&path).map_err(Error::unreadable(&path)), check)
    }
}

fn are_valid(runs: &[Run<Descriptor>]) -> bool {
    runs.iter().enumerate().all(|(index, run)| {
        let inputs = runs[index + 1..].get(..run.inputs);
        inputs.is_some_and(|inputs| inputs.iter().all(|input| input.inputs == 0))
            && run.tables.is_sorted_by(|one, next| one.last < next.first)
    })
}

/// Writes the next manifest beside the current one, and makes the names of its tables durable.
pub(crate) fn prepare(context: &Context, content: &[u8]) -> Result<()> {
    let path = context.directory.join(draft());
    let write = || {
        let file = context.files.create(&path)?;
        file.append(content)?;
        mutant!(ManifestNotSynced => Ok(()), else file.sync())
    };
    write().map_err(Error::io(&path))?;
    mutant!(TableNamesNotSynced => Ok(()), else context.sync_directory())
}

/// Makes the prepared manifest the current one. After an error, either may be the one that a restart finds.
pub(crate) fn switch(context: &Context) -> Result<()> {
    let path = context.directory.join(NAME);
    context.files.rename(&context.directory.join(draft()), &path).map_err(Error::io(&path))?;
    mutant!(ManifestNameNotSynced => Ok(()), else context.sync_directory())
}

fn draft() -> &'static str {
    mutant!(ManifestWrittenInPlace => NAME, else DRAFT)
}
