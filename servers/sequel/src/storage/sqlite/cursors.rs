//! Cursors. As in PostgreSQL, they are portals.

use super::portal::Portal;
use super::session::{Session, Stop, no_portal};
use crate::wire::{Message, command_complete};

impl<'c> Session<'c> {
    /// `DECLARE`: the portal is the query, with its values.
    pub(super) fn declare(&mut self, name: &str, portal: Portal<'c>) -> Result<(), Message> {
        if self.transaction == b'I' {
            return Err(Message::error("25P01", "DECLARE CURSOR can only be used in transaction blocks"));
        }
        if self.portals.contains_key(name) {
            return Err(Message::error("42P03", format!("cursor \"{name}\" already exists")));
        }
        self.portals.insert(name.to_owned(), portal);
        command_complete(&mut self.out.buffer, "DECLARE CURSOR");
        Ok(())
    }

    fn cursor(&mut self, name: &str, formats: &[i16]) -> Result<&mut Portal<'c>, Message> {
        let cursor = self.portals.get_mut(name).ok_or_else(|| no_portal(name))?;
        cursor.formats = formats.to_vec();
        Ok(cursor)
    }

    /// Writes the columns of a query, in the formats that this `FETCH` wants.
    pub(super) fn describe_cursor(&mut self, name: &str, formats: &[i16]) -> Result<(), Message> {
        self.cursor(name, formats)?;
        let Self { portals, shared, out, .. } = self;
        portals.get_mut(name).ok_or_else(|| no_portal(name))?.describe(shared, &mut out.buffer)
    }

    /// `FETCH`: the next rows, or all that are left if `count` is 0.
    pub(super) fn fetch(&mut self, name: &str, count: u64, formats: &[i16]) -> Result<(), Stop> {
        self.cursor(name, formats)?;
        let Self { portals, shared, out, .. } = self;
        let cursor = portals.get_mut(name).ok_or_else(|| no_portal(name))?;
        let (count, _) = cursor.send(shared, count, out)?;
        command_complete(&mut out.buffer, &format!("FETCH {count}"));
        Ok(())
    }

    /// `CLOSE`.
    pub(super) fn close_cursor(&mut self, name: Option<&str>) -> Result<&'static str, Message> {
        let Some(name) = name else {
            self.portals.clear();
            return Ok("CLOSE CURSOR ALL");
        };
        self.portals.remove(name).map(|_| "CLOSE CURSOR").ok_or_else(|| no_portal(name))
    }
}
