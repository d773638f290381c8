//! Finds the matches in one segment.

use std::io;

use memchr::memmem::Finder;

use super::{Cause, Filter, Found, Part, Period};
use crate::entry::{Kind, Purpose, Recorded};
use crate::folder::SegmentPath;
use crate::queue::Open;
use crate::summary::parse;
use crate::verify::{Line, next_line};

/// The size of the matching lines at which a part ends. That is about 3,000 decisions.
const PART_BYTES: usize = 1_024 * 1_024;

pub(super) fn read(open: &Open, filter: &Filter, segment: u64, from: u64) -> Part {
    let mut part = Part::default();
    if let Err(error) = fill(&mut part, open, filter, &SegmentPath::new(&open.folder, segment), from) {
        part.failure = Some(if error.kind() == io::ErrorKind::NotFound { Cause::Pruned } else { Cause::Unreadable });
    }
    part
}

fn fill(part: &mut Part, open: &Open, filter: &Filter, segment: &SegmentPath, from: u64) -> io::Result<()> {
    let mut lines = segment.open()?;
    let mut line = Vec::new();
    next_line(&mut lines, &mut line)?;
    let (_, begin) = parse(&line)?;
    let Kind::Begin { setup, .. } = begin.kind else { return Err(io::ErrorKind::InvalidData.into()) };
    // A gap that depended on the name would confirm that the name occurs.
    let is_withheld = setup.map_or(0, |setup| setup.revision) < filter.unknown_erasure.0;
    let name = filter.grant.as_ref().map(|grant| &grant.id).or(filter.resource.as_ref()).or(filter.subject.as_ref());
    let needle = serde_json::to_string(name.filter(|_| !is_withheld).map_or(filter.tenant.as_str(), String::as_str))?;
    // Searching a line takes a small fraction of the time that parsing it does.
    let finder = Finder::new(&needle);
    let mut number = begin.number;
    let mut bytes = 0;
    while next_line(&mut lines, &mut line)? == Line::Whole {
        number += 1;
        if number < from || finder.find(&line).is_none() {
            continue;
        }
        if bytes >= PART_BYTES {
            part.next = Some(number);
            break;
        }
        let (time, entry) = parse(&line)?;
        let Kind::Decision(recorded) = entry.kind else { continue };
        if !is_in_scope(filter, &recorded) || filter.period.within(Period::at(time)).is_none() {
            continue;
        }
        if recorded.revision < filter.unknown_erasure.0 {
            part.withheld = Some(part.withheld.unwrap_or(Period::at(time)).with(time));
        } else if filter.has_names_of(&recorded) {
            bytes += line.len();
            let recorded = Recorded { context: None, relationships: Vec::new(), ..*recorded };
            part.found.push(Found { time, node: open.node, number: entry.number, recorded });
        }
    }
    Ok(())
}

fn is_in_scope(filter: &Filter, recorded: &Recorded) -> bool {
    let is_use = recorded.purpose != Some(Purpose::Explain) && recorded.as_of.is_none();
    recorded.tenant == filter.tenant.as_str()
        && recorded.revision >= filter.floor.0
        && (is_use || filter.has_explanations)
        && filter.grant.as_ref().is_none_or(|grant| recorded.all_grants().contains(&grant.id))
}

impl Filter {
    /// Returns whether a decision has the subject and the resource that are asked for.
    pub fn has_names_of(&self, recorded: &Recorded) -> bool {
        self.subject.as_ref().is_none_or(|subject| *subject == recorded.subject)
            && self.resource.as_ref().is_none_or(|resource| *resource == recorded.resource)
    }
}
