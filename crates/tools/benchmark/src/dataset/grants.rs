//! Documents in a folder tree, with grants instead of a schema.

use std::iter::successors;

use super::{ExpectedCheck, Parts};

/// The base dataset, which other sizes scale: its total of relationships and grants, and its documents.
const SIZE: u32 = 14_700;
const DOCUMENTS: u32 = 6_000;
/// Members per group.
const MEMBERS: u32 = 20;
/// The distance between the numbers of a group's users.
const MEMBER_STRIDE: u32 = 17;

/// Each document has a viewer; every fifth folder is shared with a group, nine tenths of which are nested in another.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grants {
    documents: u32,
}

impl Grants {
    pub(super) fn new(size: u32) -> Self {
        let documents = u64::from(DOCUMENTS) * u64::from(size) / u64::from(SIZE);
        Self { documents: u32::try_from(documents).unwrap_or(u32::MAX).max(10) }
    }

    fn users(self) -> u32 {
        (self.documents / 3).max(10)
    }

    fn groups(self) -> u32 {
        (self.documents / 60).max(2)
    }

    fn folders(self) -> u32 {
        (self.documents / 12).max(2)
    }

    pub(super) fn relationships(self) -> impl Iterator<Item = String> {
        let members = (0..self.groups()).flat_map(move |group| {
            let member = move |index| format!("group:g{group}#member@user:u{}", self.member(group, index));
            let nested = (group % 10 != 0).then(|| format!("group:g{}#member@group:g{group}#member", group / 2));
            (0..MEMBERS).map(member).chain(nested)
        });
        let above = (1..self.folders()).map(|folder| format!("folder:f{folder}#parent@folder:f{}", (folder - 1) / 3));
        let parent_link = move |document| format!("document:d{document}#parent@folder:f{}", self.folder_of(document));
        members.chain(above).chain((0..self.documents).map(parent_link))
    }

    /// Returns the subject and scope of each grant.
    pub(super) fn grants(self) -> impl Iterator<Item = (String, String)> {
        let on_documents = (0..self.documents)
            .map(move |document| (format!("user:u{}", self.viewer(document)), format!("document:d{document}")));
        let shared = (0..self.folders()).step_by(5).map(move |folder| {
            let group = self.shared_with(folder);
            (format!("group:g{group}#member"), format!("folder:f{folder}"))
        });
        on_documents.chain(shared)
    }

    pub(super) fn parts(self) -> Parts {
        Parts::from([
            ("users", self.users()),
            ("groups", self.groups()),
            ("folders", self.folders()),
            ("documents", self.documents),
        ])
    }

    /// Returns the nth check. Half are allowed by construction, and many of the others through the root folder.
    pub(super) fn question(self, index: u32) -> ExpectedCheck {
        // A stride coprime with most sizes spreads the checks over the whole dataset.
        let document = index.wrapping_mul(7_919) % self.documents;
        let user = match index % 10 {
            0..4 => self.member(self.shared_with(self.shared_above(document)), index % MEMBERS),
            4 => self.viewer(document),
            _ => index.wrapping_mul(104_729) % self.users(),
        };
        let allowed = index % 10 < 5 || self.is_allowed(user, document);
        ExpectedCheck { subject: format!("user:u{user}"), resource: format!("document:d{document}"), allowed }
    }

    fn is_allowed(self, user: u32, document: u32) -> bool {
        // This inverts `member`.
        let products = (user..self.groups() * MEMBERS * MEMBER_STRIDE).step_by(self.users() as usize);
        let own = products.filter(|product| product.is_multiple_of(MEMBER_STRIDE));
        let outer = |group: &u32| (!group.is_multiple_of(10)).then_some(group / 2);
        let groups: Vec<u32> =
            own.flat_map(|product| successors(Some(product / MEMBER_STRIDE / MEMBERS), outer)).collect();
        let mut folders = successors(Some(self.folder_of(document)), |folder| Some(folder.checked_sub(1)? / 3));
        self.viewer(document) == user
            || folders.any(|folder| folder.is_multiple_of(5) && groups.contains(&self.shared_with(folder)))
    }

    fn viewer(self, document: u32) -> u32 {
        document.wrapping_mul(31) % self.users()
    }

    fn member(self, group: u32, index: u32) -> u32 {
        (group * MEMBERS + index).wrapping_mul(MEMBER_STRIDE) % self.users()
    }

    fn folder_of(self, document: u32) -> u32 {
        document % self.folders()
    }

    fn shared_with(self, folder: u32) -> u32 {
        folder / 5 % self.groups()
    }

    /// Returns a document's nearest ancestor folder that is shared with a group.
    fn shared_above(self, document: u32) -> u32 {
        let mut folder = self.folder_of(document);
        while !folder.is_multiple_of(5) {
            folder = (folder - 1) / 3;
        }
        folder
    }
}
