//! Lists and searches.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Instant;

use portcullis_machine::idp::{Entry, Kind, Lookup};
use portcullis_model::Label;
use portcullis_scim::{self as protocol, ErrorType, Filter, Key, Query};

use super::directory::Directory;
use super::{ScimResponse, WORK_TIMEOUT, label, protocol_kind};
use crate::Error;

/// A list response while its results are counted.
struct Results<'a> {
    directory: &'a Directory<'a>,
    query: &'a Query,
    base: &'a str,
    page: Range<u64>,
    text: String,
    shown: u64,
    total: u64,
}

impl Directory<'_> {
    /// Lists the entries of one kind, or the users and then the groups.
    pub(super) fn list(&self, kind: Option<Kind>, query: &Query, base: &str) -> Result<ScimResponse, Error> {
        let page = query.page();
        let mut results = Results { directory: self, query, base, page, text: String::new(), shown: 0, total: 0 };
        let kinds = kind.map_or_else(|| vec![Kind::User, Kind::Group], |kind| vec![kind]);
        let mut problems = Vec::new();
        for kind in &kinds {
            match query.filter.as_ref().map(|filter| Filter::parse(protocol_kind(*kind), filter)) {
                None => results.all(*kind)?,
                Some(Ok(filter)) => results.matching(*kind, &filter)?,
                // A search of both kinds may name attributes that only one has.
                Some(Err(problem)) => problems.push(problem),
            }
        }
        if problems.len() == kinds.len() {
            return Err(problems.remove(0).into());
        }
        let body = protocol::list(&results.text, results.shown, results.page.start, results.total);
        Ok(ScimResponse { location: None, body: Some(body) })
    }

    fn found_by(&self, kind: Kind, keys: Vec<Key>) -> Result<BTreeSet<Label>, Error> {
        let mut ids = BTreeSet::new();
        for key in keys {
            let lookup = match key {
                Key::Name(name) => Lookup::Name(name),
                Key::ExternalId(id) => Lookup::ExternalId(id),
                Key::Email(address) => Lookup::Email(address),
                Key::Id(id) => {
                    ids.extend(label(&id));
                    continue;
                }
            };
            ids.extend(self.rows.scim_ids(self.tenant, kind, &lookup)?);
        }
        Ok(ids)
    }
}

impl Results<'_> {
    fn all(&mut self, kind: Kind) -> Result<(), Error> {
        let Directory { rows, tenant, .. } = *self.directory;
        let before = self.total;
        let count = rows.scim_count(tenant, kind)?;
        for position in self.page.start.saturating_sub(before)..self.page.end.saturating_sub(before).min(count) {
            self.show(&rows.scim_entry_at(tenant, kind, position)?)?;
        }
        self.total += count;
        Ok(())
    }

    fn matching(&mut self, kind: Kind, filter: &Filter) -> Result<(), Error> {
        let directory = self.directory;
        let end = Instant::now() + WORK_TIMEOUT;
        let mut named = Vec::new();
        for id in filter.members() {
            named.extend(directory.member(id)?);
        }
        if let Some(keys) = filter.keys() {
            for id in directory.found_by(kind, keys)? {
                if let Some(entry) = directory.rows.scim_entry(directory.tenant, kind, &id)? {
                    self.examine(&entry, filter, &named)?;
                }
            }
            return Ok(());
        }
        for position in 0..directory.rows.scim_count(directory.tenant, kind)? {
            if Instant::now() >= end {
                let detail = "the search took too long: compare `id`, `externalId`, the name or an address with `eq`";
                return Err(ErrorType::TooMany.with(detail.to_owned()).into());
            }
            self.examine(&directory.rows.scim_entry_at(directory.tenant, kind, position)?, filter, &named)?;
        }
        Ok(())
    }

    /// Counts an entry if it matches. `named` holds the possible members that the filter asks about.
    fn examine(&mut self, entry: &Entry, filter: &Filter, named: &[Entry]) -> Result<(), Error> {
        let directory = self.directory;
        let mut members = Vec::new();
        for member in named {
            if let Some(membership) = entry.membership(member.subject())
                && directory.rows.is_stored(directory.tenant, &membership)?
            {
                members.push((protocol_kind(member.kind()), member.id.to_string()));
            }
        }
        if filter.matches(&directory.resource(entry, filter.reads("groups"))?.to_object(self.base, &members)) {
            if self.page.contains(&self.total) {
                self.show(entry)?;
            }
            self.total += 1;
        }
        Ok(())
    }

    fn show(&mut self, entry: &Entry) -> Result<(), Error> {
        self.text.push_str(if self.shown == 0 { "" } else { "," });
        self.shown += 1;
        self.directory.write(entry, &self.query.projection, self.base, &mut self.text).map(drop)
    }
}
