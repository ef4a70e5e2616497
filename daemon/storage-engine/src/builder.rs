//! Writes sorted rows to tables.

use std::sync::Arc;

use bytes::Bytes;
use quorumkv_mutants::mutant;

use crate::block::{BlockBuilder, common_prefix, compare, row_bytes};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::files::File;
use crate::filter::{self, Fingerprint};
use crate::frame::{self, Compressor, narrow};
use crate::index::IndexBuilder;
use crate::options::Schema;
use crate::table::Table;

/// Bytes are written in parts of this size, which stay in the processor's cache.
const WRITE_BYTES: usize = 256 << 10;

/// Writes consecutive tables. Their files are removed unless they are [published](Table::publish).
#[derive(Debug)]
pub(crate) struct Builder {
    context: Arc<Context>,
    /// `None` for values.
    schema: Option<Schema>,
    max_bytes: u64,
    open: Option<OpenTable>,
    done: Vec<Arc<Table>>,
}

impl Builder {
    pub(crate) fn of_rows(context: &Arc<Context>, schema: Schema) -> Self {
        Self { schema: Some(schema), max_bytes: context.options.row_file_bytes(), ..Self::of_values(context) }
    }

    pub(crate) fn of_values(context: &Arc<Context>) -> Self {
        // With some slack, a batch of about a file's size leaves no small table behind.
        let max_bytes = context.options.file_bytes / 4 * 5;
        Self { context: Arc::clone(context), schema: None, max_bytes, open: None, done: Vec::new() }
    }

    /// Whether this row would end a table, and begin the next one.
    pub(crate) fn is_full_for(&self, key: &[u8], value: Option<&[u8]>) -> bool {
        self.open.as_ref().is_some_and(|open| open.table.row_bytes + row_bytes(key, value) > self.max_bytes)
    }

    /// Adds a row, or a tombstone for `None`. Keys must ascend.
    pub(crate) fn add(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        // From here on, a checksum would vouch for a key that has changed in faulty memory.
        if let Some(open) = &self.open
            && open.block.ends().is_some_and(|(_, last)| compare(last, key).is_ge())
        {
            return Err(open.table.inconsistent("its keys are out of order"));
        }
        if self.is_full_for(key, value) {
            self.end_table(false)?;
        }
        self.open.get_or_insert_with(|| OpenTable::new(&self.context, self.schema, key)).add(key, value)
    }

    /// The tables, which are synced. With `may_embed`, a single tiny table gets no file.
    pub(crate) fn finish(mut self, may_embed: bool) -> Result<Vec<Arc<Table>>> {
        self.end_table(may_embed && self.done.is_empty())?;
        Ok(self.done)
    }

    fn end_table(&mut self, may_embed: bool) -> Result<()> {
        if let Some(open) = self.open.take() {
            self.done.push(Arc::new(open.finish(may_embed)?));
        }
        Ok(())
    }
}

#[derive(Debug)]
struct OpenTable {
    context: Arc<Context>,
    schema: Option<Schema>,
    file: Option<Arc<dyn File>>,
    table: Table,
    /// The bytes in the file, and those that follow them.
    written: usize,
    out: Vec<u8>,
    block: BlockBuilder,
    /// The last key of the complete blocks.
    last: Vec<u8>,
    index: IndexBuilder,
    fingerprints: Vec<Fingerprint>,
    compressor: Compressor,
}

impl OpenTable {
    fn new(context: &Arc<Context>, schema: Option<Schema>, first: &[u8]) -> Self {
        let mut table = Table::draft(context);
        table.descriptor.first = Bytes::copy_from_slice(first);
        Self {
            context: Arc::clone(context),
            schema,
            file: None,
            table,
            written: 0,
            out: Vec::new(),
            block: BlockBuilder::default(),
            last: Vec::new(),
            index: IndexBuilder::default(),
            fingerprints: Vec::new(),
            compressor: Compressor::default(),
        }
    }

    fn add(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        let (bytes, block_bytes) = (row_bytes(key, value), self.context.options.block_bytes());
        // A large row gets a block of its own, so that the readers of its neighbours do not pay for it.
        if self.block.bytes() >= block_bytes || bytes >= 2 * block_bytes {
            self.end_block();
            if self.out.len() >= WRITE_BYTES {
                self.write()?;
            }
        }
        self.block.add(&mut self.out, key, value);
        let descriptor = &mut self.table.descriptor;
        descriptor.rows += 1;
        descriptor.tombstones += u32::from(value.is_none());
        descriptor.row_bytes += bytes;
        let Some(schema) = &self.schema else { return Ok(()) };
        if schema.has_filter {
            self.fingerprints.push(Fingerprint::of(key));
        }
        if let Some(expiry) = schema.expiry {
            let time = (expiry.time)(key);
            let (earliest, latest) = descriptor.times.unwrap_or((time, time));
            descriptor.times = Some((earliest.min(time), latest.max(time)));
        }
        Ok(())
    }

    fn end_block(&mut self) {
        let Some((first, last)) = self.block.ends() else { return };
        self.index.begin_block(&first[..first.len().min(common_prefix(&self.last, first) + 1)]);
        last.clone_into(&mut self.last);
        let start = self.block.finish(&mut self.out);
        let seed = self.seed(start);
        // Rows are small, and each merge would compress them again.
        match self.schema {
            Some(_) => frame::seal(&mut self.out, start, seed),
            None => self.compressor.seal(&mut self.out, start, seed),
        }
        self.index.end_block(self.written + self.out.len());
        self.table.descriptor.blocks += 1;
    }

    fn finish(mut self, may_embed: bool) -> Result<Table> {
        self.end_block();
        self.table.descriptor.filter_at = self.offset();
        for page in filter::build(&self.fingerprints) {
            self.add_frame(|out| out.extend(page));
            self.table.descriptor.filter_pages += 1;
        }
        self.table.descriptor.index_at = self.offset();
        let index = std::mem::take(&mut self.index);
        self.add_frame(|out| index.finish(out));
        self.table.descriptor.length = self.offset();
        self.table.descriptor.last = Bytes::copy_from_slice(&self.last);
        if may_embed && self.file.is_none() && self.table.row_bytes <= self.context.options.embedded_bytes() {
            self.table.descriptor.embedded = Some(Bytes::copy_from_slice(&self.out));
        } else {
            let (file, path) = (self.write()?, self.context.path(self.table.number));
            mutant!(TableNotSynced => (), else file.sync().map_err(Error::io(&path))?);
            self.context.open_files.insert(self.table.number, file);
        }
        Ok(self.table)
    }

    fn add_frame(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        let start = self.out.len();
        let seed = self.seed(start);
        encode(&mut self.out);
        frame::seal(&mut self.out, start, seed);
    }

    fn write(&mut self) -> Result<Arc<dyn File>> {
        let path = self.context.path(self.table.number);
        let file = match self.file.take() {
            Some(file) => file,
            None => self.context.files.create(&path).map_err(Error::io(&path))?,
        };
        file.append(&self.out).map_err(Error::io(&path))?;
        self.written += self.out.len();
        self.out.clear();
        Ok(Arc::clone(self.file.insert(file)))
    }

    fn offset(&self) -> u32 {
        narrow(self.written + self.out.len())
    }

    fn seed(&self, start: usize) -> u32 {
        frame::seed(self.table.number, narrow(self.written + start))
    }
}
