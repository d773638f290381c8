//! Documents in a folder tree, shared with nested groups.

use super::rng::SeededRng;
use super::{ExpectedCheck, Parts};

/// The base dataset, which other sizes scale: its relationships, groups, folders and documents.
const SIZE: u32 = 153_000;
const GROUPS: u32 = 1_000;
const FOLDERS: u32 = 5_000;
const DOCUMENTS: u32 = 60_000;
/// Members per group. Every user is in one group, and one group in ten is top-level.
const MEMBERS: u32 = 20;
const OUTERMOST: u32 = 10;
/// One in `SHARED` folders is shared, and one in `BANNED` documents has a banned user.
const SHARED: u32 = 5;
const BANNED: u32 = 10;
/// One in this many allowed checks is for the document's direct viewer; the others go through a group.
const OWN: u32 = 5;

// Seeds of independent random sequences.
const GROUP_OF_GROUP: u64 = 1;
const GROUP_OF_FOLDER: u64 = 2;
const FOLDER_OF: u64 = 3;
const VIEWER_OF: u64 = 4;
const BANNED_OF: u64 = 5;
const MEMBER_ORDER: u64 = 6;
const QUESTIONS: u64 = 7;

#[derive(Clone, Debug)]
pub(crate) struct Docs {
    groups: u32,
    folders: u32,
    documents: u32,
    /// The users by group, and the group of each user.
    members: Vec<u32>,
    group_of: Vec<u32>,
}

impl Docs {
    /// Creates a dataset of about `size` relationships.
    pub(super) fn new(size: u32) -> Self {
        let part =
            |of: u32| u32::try_from(u64::from(of) * u64::from(size) / u64::from(SIZE)).unwrap_or(u32::MAX).max(2);
        let groups = part(GROUPS);
        let mut members: Vec<u32> = (0..groups * MEMBERS).collect();
        let mut rng = SeededRng(MEMBER_ORDER);
        for last in (1..members.len()).rev() {
            let max = u32::try_from(last + 1).expect("INVARIANT: users are counted in 32 bits");
            members.swap(last, rng.below(max) as usize);
        }
        let mut group_of = vec![0; members.len()];
        for (position, user) in (0..).zip(&members) {
            group_of[*user as usize] = position / MEMBERS;
        }
        Self { groups, folders: part(FOLDERS), documents: part(DOCUMENTS), members, group_of }
    }

    fn users(&self) -> u32 {
        self.groups * MEMBERS
    }

    pub(super) fn relationships(&self) -> impl Iterator<Item = String> {
        let members = (0..).zip(&self.members).map(|(position, user)| {
            let group = position / MEMBERS;
            format!("group:g{group}#member@user:u{user}")
        });
        let nested = (0..self.groups).filter_map(|group| {
            let outer = outer(group)?;
            Some(format!("group:g{outer}#member@group:g{group}#member"))
        });
        let above = (1..self.folders).map(|folder| format!("folder:f{folder}#parent@folder:f{}", above(folder)));
        let shared = (0..self.folders).step_by(SHARED as usize).map(|folder| {
            let group = self.shared_with(folder);
            format!("folder:f{folder}#viewer@group:g{group}#member")
        });
        let documents = (0..self.documents).flat_map(|document| {
            let folder = self.folder_of(document);
            let viewer = self.viewer(document);
            let position = format!("document:d{document}#parent@folder:f{folder}");
            let viewer = format!("document:d{document}#viewer@user:u{viewer}");
            let banned = self.banned(document).map(|user| format!("document:d{document}#banned@user:u{user}"));
            [position, viewer].into_iter().chain(banned)
        });
        members.chain(nested).chain(above).chain(shared).chain(documents)
    }

    /// Counts the objects of each kind.
    pub(super) fn parts(&self) -> Parts {
        Parts::from([
            ("users", self.users()),
            ("groups", self.groups),
            ("folders", self.folders),
            ("documents", self.documents),
        ])
    }

    /// Returns the nth check. Every second one is allowed, mostly through a group on an ancestor folder.
    pub(super) fn question(&self, index: u32) -> ExpectedCheck {
        let mut rng = SeededRng(QUESTIONS << 40 | u64::from(index) << 8);
        let allowed = index.is_multiple_of(2);
        loop {
            let document = rng.below(self.documents);
            let user = match (allowed, index / 2 % OWN) {
                (true, 0) => self.viewer(document),
                (true, _) => self.member_above(document, &mut rng),
                (false, _) => rng.below(self.users()),
            };
            if self.is_allowed(user, document) == allowed {
                return ExpectedCheck {
                    subject: format!("user:u{user}"),
                    resource: format!("document:d{document}"),
                    allowed,
                };
            }
        }
    }

    /// Picks a member of the group that the document's nearest shared folder is shared with, or of one of its
    /// subgroups.
    fn member_above(&self, document: u32, rng: &mut SeededRng) -> u32 {
        let shared = self.shared_above(document).next().expect("INVARIANT: the topmost folder is shared");
        let within = |group: &u32| outer(*group) == Some(shared);
        let inner = (0..4).map(|_| rng.below(self.groups)).find(within);
        self.members[(inner.unwrap_or(shared) * MEMBERS + rng.below(MEMBERS)) as usize]
    }

    fn is_allowed(&self, user: u32, document: u32) -> bool {
        if self.banned(document) == Some(user) {
            return false;
        }
        let is_in = |target: u32| {
            let first = Some(self.group_of[user as usize]);
            std::iter::successors(first, |group| outer(*group)).any(|group| group == target)
        };
        self.viewer(document) == user || self.shared_above(document).any(is_in)
    }

    /// Returns the groups that a document's ancestor folders are shared with, nearest first.
    fn shared_above(&self, document: u32) -> impl Iterator<Item = u32> {
        let folders =
            std::iter::successors(Some(self.folder_of(document)), |folder| (*folder > 0).then(|| above(*folder)));
        folders.filter(|folder| folder.is_multiple_of(SHARED)).map(|folder| self.shared_with(folder))
    }

    fn shared_with(&self, folder: u32) -> u32 {
        SeededRng::nth(GROUP_OF_FOLDER, folder, self.groups)
    }

    fn folder_of(&self, document: u32) -> u32 {
        SeededRng::nth(FOLDER_OF, document, self.folders)
    }

    fn viewer(&self, document: u32) -> u32 {
        SeededRng::nth(VIEWER_OF, document, self.users())
    }

    fn banned(&self, document: u32) -> Option<u32> {
        document.is_multiple_of(BANNED).then(|| SeededRng::nth(BANNED_OF, document, self.users()))
    }
}

/// Returns a folder's parent, in a tree with three children per folder.
fn above(folder: u32) -> u32 {
    (folder - 1) / 3
}

/// Returns a group's parent group, if any.
fn outer(group: u32) -> Option<u32> {
    (!group.is_multiple_of(OUTERMOST)).then(|| SeededRng::nth(GROUP_OF_GROUP, group, group))
}
