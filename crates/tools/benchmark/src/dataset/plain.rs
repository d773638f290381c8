//! Datasets that each stress one feature: direct viewers, long folder chains, or many groups with one large group.

use super::{ExpectedCheck, Parts};

/// Folders per chain.
const LEVELS: u32 = 30;
/// Groups per document, and members of the last group. The other groups have one member each.
const GROUPS: u32 = 1_000;
const MEMBERS: u32 = 10_000;

/// Documents with one viewer each.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flat {
    documents: u32,
}

impl Flat {
    pub(super) fn new(size: u32) -> Self {
        Self { documents: size.max(2) }
    }

    fn users(self) -> u32 {
        (self.documents / 3).max(2)
    }

    fn viewer(self, document: u32) -> u32 {
        document.wrapping_mul(31) % self.users()
    }

    pub(super) fn relationships(self) -> impl Iterator<Item = String> {
        (0..self.documents).map(move |document| format!("document:d{document}#viewer@user:u{}", self.viewer(document)))
    }

    pub(super) fn parts(self) -> Parts {
        Parts::from([("users", self.users()), ("documents", self.documents)])
    }

    pub(super) fn question(self, index: u32) -> ExpectedCheck {
        // A stride coprime with most sizes spreads the checks over the whole dataset.
        let document = index.wrapping_mul(7_919) % self.documents;
        let allowed = index.is_multiple_of(2);
        let viewer = self.viewer(document);
        let user = if allowed { viewer } else { (viewer + 1) % self.users() };
        ExpectedCheck { subject: format!("user:u{user}"), resource: format!("document:d{document}"), allowed }
    }
}

/// Chains of folders, each with a document at the bottom and a viewer at the top.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deep {
    chains: u32,
}

impl Deep {
    pub(super) fn new(size: u32) -> Self {
        Self { chains: (size / (LEVELS + 1)).max(2) }
    }

    pub(super) fn relationships(self) -> impl Iterator<Item = String> {
        (0..self.chains).flat_map(|chain| {
            let viewer = format!("folder:f{chain}-0#viewer@user:u{chain}");
            let document = format!("document:d{chain}#parent@folder:f{chain}-{}", LEVELS - 1);
            let level = move |level| format!("folder:f{chain}-{level}#parent@folder:f{chain}-{}", level - 1);
            [viewer, document].into_iter().chain((1..LEVELS).map(level))
        })
    }

    pub(super) fn parts(self) -> Parts {
        Parts::from([("users", self.chains), ("folders", self.chains * LEVELS), ("documents", self.chains)])
    }

    pub(super) fn question(self, index: u32) -> ExpectedCheck {
        let chain = index.wrapping_mul(7_919) % self.chains;
        let allowed = index.is_multiple_of(2);
        let user = if allowed { chain } else { (chain + 1) % self.chains };
        ExpectedCheck { subject: format!("user:u{user}"), resource: format!("document:d{chain}"), allowed }
    }
}

/// Documents shared with many groups, one of them large. Each document also has one group that it is not shared with.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wide {
    documents: u32,
}

impl Wide {
    pub(super) fn new(size: u32) -> Self {
        Self { documents: (size / (2 * GROUPS + MEMBERS)).max(1) }
    }

    pub(super) fn relationships(self) -> impl Iterator<Item = String> {
        (0..self.documents).flat_map(|document| {
            let shared = move |group| format!("document:d{document}#viewer@group:g{document}-{group}#member");
            let one = move |group| format!("group:g{document}-{group}#member@user:v{document}-{group}");
            let last = move |user| format!("group:g{document}-{}#member@user:u{document}-{user}", GROUPS - 1);
            let groups = (0..GROUPS).map(shared);
            // The document is not shared with the extra group.
            let ones = (0..GROUPS - 1).chain([GROUPS]).map(one);
            groups.chain(ones).chain((0..MEMBERS).map(last))
        })
    }

    pub(super) fn parts(self) -> Parts {
        let users = self.documents * (MEMBERS + GROUPS);
        Parts::from([("users", users), ("groups", self.documents * (GROUPS + 1)), ("documents", self.documents)])
    }

    pub(super) fn question(self, index: u32) -> ExpectedCheck {
        let document = index / 2 % self.documents;
        let allowed = index.is_multiple_of(2);
        let user = if allowed {
            format!("user:u{document}-{}", index.wrapping_mul(7_919) % MEMBERS)
        } else {
            format!("user:v{document}-{GROUPS}")
        };
        ExpectedCheck { subject: user, resource: format!("document:d{document}"), allowed }
    }
}
