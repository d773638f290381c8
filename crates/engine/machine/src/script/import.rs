//! Script syntax for imports and pruning.

use portcullis_model::Revision;

use super::{LineError, number};
use crate::Command;
use crate::command::{BeginImport, ImportRecords, PruneAudit, PruneChanges};
use crate::import::{Content, Record};

/// `begin-import acme 3`, `import-records 3 0 RELATIONSHIP…` with the total and the offset, `prune-changes 7` and
/// `prune-audit 7`.
pub(super) fn command(words: &[&str]) -> Result<Option<Command>, LineError> {
    let content = |records: &str| number(records).map(|records| Content { checksum: [0; 32], records });
    Ok(Some(match words {
        ["begin-import", id, total] => Command::BeginImport(BeginImport { id: id.parse()?, content: content(total)? }),
        ["import-records", total, offset, tuples @ ..] => {
            let records = tuples.iter().map(|tuple| tuple.parse().map(|tuple| Record::Relationship(Box::new(tuple))));
            let records = records.collect::<Result<_, _>>().map_err(LineError::Word)?;
            Command::ImportRecords(ImportRecords { content: content(total)?, offset: number(offset)?, records })
        }
        ["prune-changes", upto] => {
            Command::PruneChanges(PruneChanges { upto: Revision(number(upto)?), kept: Vec::new() })
        }
        ["prune-audit", before] => Command::PruneAudit(PruneAudit { before: number(before)? }),
        _ => return Ok(None),
    }))
}
