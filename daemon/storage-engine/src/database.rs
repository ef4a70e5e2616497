//! Publishes layouts, makes them durable, and removes the tables that they replace.
//!
//! Three rules make a crash harmless:
//!
//! 1. A table and its name are durable before a manifest that lists it can be.
//! 2. The manifest is replaced atomically.
//! 3. A table is removed only when no reader has it, and no manifest that may be on the disk lists it.

use std::collections::HashSet;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use ahash::RandomState;
use parking_lot::RwLock;
use quorumkv_mutants::mutant;

use crate::context::Context;
use crate::edit::Edit;
use crate::error::{Error, Result};
use crate::files::FileSystem;
use crate::layout::Layout;
use crate::maintenance::{self, Allowance, Step};
use crate::manifest::{self, Manifest};
use crate::options::Options;
use crate::snapshot::Snapshot;
use crate::table::Table;

/// The tables in one directory, which the caller keeps other processes from. Writers wait for each other, and readers
/// for nothing.
#[derive(Debug)]
pub struct Database {
    context: Arc<Context>,
    layout: RwLock<Arc<Layout>>,
    /// A standard mutex, whose poisoning keeps a change that panicked halfway out of the next checkpoint.
    writer: Mutex<Writer>,
}

#[derive(Debug)]
struct Writer {
    /// Replaced tables. The writer removes them, because a reader must not wait for that.
    retired: Vec<Arc<Table>>,
    backlog: Backlog,
}

/// What a checkpoint would gain, and what it would cost.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Backlog {
    /// Whether anything is not durable.
    pub is_dirty: bool,
    /// The size of the tables that were written since the last checkpoint.
    pub written_bytes: u64,
    /// The size of the replaced tables that only a checkpoint frees.
    pub retired_bytes: u64,
    /// The size of the last manifest.
    pub manifest_bytes: u64,
}

impl Database {
    /// Begins an empty database in an empty directory. It can be opened after its first checkpoint.
    #[must_use]
    pub fn create(files: Arc<dyn FileSystem>, directory: &Path, options: Options) -> Self {
        let backlog = Backlog { is_dirty: true, ..Backlog::default() };
        Self::new(Context::new(files, directory, options, 1), Layout::empty(options.keyspaces.len()), backlog)
    }

    /// Opens a database as it was at its last checkpoint, and removes later tables. This needs no free space.
    pub fn open(files: Arc<dyn FileSystem>, directory: &Path, options: Options) -> Result<Self> {
        let (manifest, manifest_bytes) = Manifest::read(&*files, directory, options.keyspaces.len())?;
        let context = Context::new(files, directory, options, manifest.next_table);
        #[cfg_attr(not(debug_assertions), expect(unused_mut))]
        let mut layout = manifest.layout.map(|descriptor| Table::listed(&context, descriptor.clone()));
        mutant!(MergePositionForgotten => layout.trees.iter_mut().flat_map(|tree| &mut tree.runs).for_each(|run| run.from.clear()));
        let mut unlisted = std::collections::BTreeSet::from_iter(context.list()?);
        if let Some(table) =
            layout.tables().find(|table| table.embedded.is_none() && !unlisted.remove(&table.number))
        {
            return Err(table.damaged("it is missing"));
        }
        // The last process may have died between renaming the manifest and syncing its name.
        mutant!(OpenedManifestNotSynced => (), else context.sync_directory()?);
        unlisted.into_iter().for_each(|table| context.remove(table));
        Ok(Self::new(context, layout, Backlog { manifest_bytes, ..Backlog::default() }))
    }

    fn new(context: Arc<Context>, layout: Layout, backlog: Backlog) -> Self {
        Self {
            context,
            layout: RwLock::new(Arc::new(layout)),
            writer: Mutex::new(Writer { retired: Vec::new(), backlog }),
        }
    }

    /// The database after the last commit.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        Snapshot { context: Arc::clone(&self.context), layout: self.layout() }
    }

    /// Begins an edit. Only one at a time may append values.
    #[must_use]
    pub fn edit(&self) -> Edit {
        Edit::new(&self.context, self.layout().next_ordinal)
    }

    /// Makes an edit visible, or fails and changes nothing. It is durable after the next checkpoint.
    pub fn commit(&self, edit: Edit) -> Result<()> {
        self.change(&mut self.writer(), |layout| edit.write(&self.context, layout))
    }

    /// Does one bounded step of merging or cleaning. `has_space` is asked whether so many bytes may be written.
    pub fn maintain(&self, allowance: Allowance, has_space: &mut dyn FnMut(u64) -> bool) -> Result<Step> {
        let mut writer = self.writer();
        writer.remove_unused();
        let (layout, options) = (self.layout(), &self.context.options);
        let tasks = maintenance::plan(&layout, options, allowance);
        if tasks.is_empty() {
            return Ok(Step::Done);
        }
        let Some(task) = tasks.into_iter().find(|task| has_space(task.space(&layout, options))) else {
            return Ok(Step::NoSpace);
        };
        drop(layout);
        self.change(&mut writer, |layout| task.run(&self.context, layout)).map(Step::Worked)
    }

    /// Makes all commits durable, and frees the tables that they have replaced.
    pub fn checkpoint(&self) -> Result<()> {
        let mut writer = self.writer();
        if writer.backlog.is_dirty {
            let layout = self.layout();
            let content = Manifest::of(&layout, self.context.next_table()).encode();
            manifest::prepare(&self.context, &content)?;
            let switched = manifest::switch(&self.context);
            // Even a switch that has failed may reach the disk.
            if mutant!(FailedCheckpointIgnored => switched.is_ok(), else true) {
                layout.tables().for_each(|table| table.set_listed(true));
            }
            switched?;
            writer.retired.iter().for_each(|table| table.set_listed(false));
            writer.backlog = Backlog { manifest_bytes: content.len() as u64, ..Backlog::default() };
        }
        writer.remove_unused();
        Ok(())
    }

    /// What has happened since the last checkpoint. This waits for a write in progress.
    #[must_use]
    pub fn backlog(&self) -> Backlog {
        self.writer().backlog
    }

    /// The size of the replaced tables that snapshots keep on the disk.
    #[must_use]
    pub fn pinned_bytes(&self) -> u64 {
        let writer = self.writer();
        writer
            .retired
            .iter()
            .filter(|table| Arc::strong_count(table) > 1)
            .map(|table| u64::from(table.length))
            .sum()
    }

    /// The approximate memory of the cached blocks.
    #[must_use]
    pub fn cached_bytes(&self) -> u64 {
        self.context.frames.weight()
    }

    /// Reads the manifest back. If it is damaged, the next checkpoint repairs it from memory.
    pub fn verify_manifest(&self) -> Result<()> {
        let mut writer = self.writer();
        let Context { files, directory, options, .. } = &*self.context;
        let read = Manifest::read(&**files, directory, options.keyspaces.len());
        writer.backlog.is_dirty |= matches!(read, Err(Error::Damaged { .. }));
        read.map(drop)
    }

    /// Publishes a changed copy of the layout. If `change` fails, its new tables are removed with the copy.
    fn change<T>(&self, writer: &mut Writer, change: impl FnOnce(&mut Layout) -> Result<T>) -> Result<T> {
        let old = self.layout();
        let mut new = Layout::clone(&old);
        let result = change(&mut new)?;
        let kept: HashSet<u64, RandomState> = new.tables().map(|table| table.number).collect();
        for table in old.tables().filter(|table| !kept.contains(&table.number)) {
            writer.backlog.retired_bytes += if table.is_listed() { table.length.into() } else { 0 };
            writer.retired.push(Arc::clone(table));
        }
        for table in new.tables() {
            writer.backlog.written_bytes += if table.publish() { table.length.into() } else { 0 };
        }
        writer.backlog.is_dirty = true;
        *self.layout.write() = Arc::new(new);
        drop(old);
        writer.remove_unused();
        Ok(result)
    }

    fn layout(&self) -> Arc<Layout> {
        Arc::clone(&self.layout.read())
    }

    fn writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock().expect("no thread panicked while it changed the database")
    }
}

impl Writer {
    fn remove_unused(&mut self) {
        let is_unused = |table: &mut Arc<Table>| {
            mutant!(TableRemovedUnderReader => true, else Arc::strong_count(table) == 1)
                && mutant!(TableRemovedBeforeCheckpoint => true, else !table.is_listed())
        };
        self.retired.extract_if(.., is_unused).for_each(|table| table.remove());
    }
}
