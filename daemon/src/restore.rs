//! `kvd restore`: chooses the reader by the kind of the source.

use std::io::{self, Write};

use kvd_etcd_move::MoveError;
use kvd_recover::restore::{open, restore_backup};
use kvd_recover::{RecoverError, RestoreFlags, parse_address, target};

/// Makes the first node of a new cluster from a backup, a snapshot of etcd, or a running etcd.
pub(crate) fn run(flags: &RestoreFlags) -> Result<(), MoveError> {
    let address = flags.address.as_deref().map(parse_address).transpose()?;
    target::check(&flags.to, &[])?;
    let report = if let Some(file) = &flags.file {
        kvd_etcd_move::refuse_superseded(file)?;
        let name = if file == "-" { "stdin".to_owned() } else { file.display().to_string() };
        let (head, input) =
            open(file).map_err(|source| RecoverError::Backup { name: name.clone(), source })?;
        if kvd_etcd_files::has_magic(&head) {
            kvd_etcd_move::restore_snapshot(flags, address.as_ref(), &name, input)?
        } else {
            restore_backup(flags, address.as_ref(), &name, input)?
        }
    } else {
        kvd_etcd_move::restore_cluster(flags, address.as_ref())?
    };
    Ok(writeln!(io::stdout(), "{report}").map_err(RecoverError::Output)?)
}
