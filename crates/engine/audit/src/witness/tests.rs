use std::convert::Infallible;

use super::*;
use crate::Signer;

/// An in-memory log.
struct Log {
    kept: Vec<Hash>,
    size: u64,
}

impl Log {
    fn new(leaves: impl IntoIterator<Item = u64>) -> Self {
        let mut log = Self { kept: Vec::new(), size: 0 };
        for leaf in leaves {
            let leaf = tree::leaf_hash(&leaf.to_be_bytes());
            let new = tree::append(log.size, leaf, |position| log.read(position)).unwrap();
            log.kept.extend(new.into_iter().map(|(_, hash)| hash));
            log.size += 1;
        }
        log
    }

    #[expect(clippy::unnecessary_wraps, reason = "matches the signature of a hash reader")]
    fn read(&self, position: u64) -> Result<Hash, Infallible> {
        Ok(self.kept[usize::try_from(position).unwrap()])
    }

    fn checkpoint(&self, size: u64) -> String {
        let root = tree::root(size, |position| self.read(position)).unwrap();
        signer(1).sign(Head { size, root }).checkpoint
    }

    /// Presents a head to a witness, with the proof that it requires.
    fn show(&self, witness: &mut Witness, size: u64) -> Result<bool, Alarm> {
        let head = witness.open("a:1", &self.checkpoint(size))?;
        let from = witness.to_prove(&head);
        let proof = from.map(|from| tree::prove_consistency(from, size, |position| self.read(position)).unwrap());
        witness.take(head, &proof.unwrap_or_default())
    }
}

fn signer(seed: u8) -> Signer {
    Signer::new("log.example", &[seed; 32])
}

fn witness() -> Witness {
    Witness::new(vec![signer(2).public_key().clone(), signer(1).public_key().clone()]).unwrap()
}

#[test]
fn a_log_that_only_grows_raises_no_alarm() {
    let log = Log::new(0..40);
    for step in 1..=7 {
        let mut witness = witness();
        for size in (0..=40).step_by(step) {
            assert_eq!(log.show(&mut witness, size), Ok(true), "{size} in steps of {step}");
            assert_eq!(log.show(&mut witness, size), Ok(false), "a stored head is not stored again");
        }
    }
}

#[test]
fn a_rolled_back_or_rewritten_log_is_detected_at_any_size() {
    let log = Log::new(0..20);
    for kept in 1..20 {
        let mut before = witness();
        log.show(&mut before, kept).unwrap();
        for size in 0..kept {
            let found = log.show(&mut before.clone(), size);
            assert!(matches!(found, Err(Alarm::RolledBack { .. })), "{size} behind {kept}: {found:?}");
        }
        for changed in 0..kept {
            let forged = Log::new((0..20).map(|leaf| if leaf == changed { 99 } else { leaf }));
            for size in kept..=20 {
                let found = forged.show(&mut before.clone(), size);
                assert!(matches!(found, Err(Alarm::Forked { .. })), "leaf {changed}, {size} behind {kept}: {found:?}");
            }
        }
        // A missing proof is treated like an invalid one.
        let head = before.open("a:1", &log.checkpoint(20)).unwrap();
        assert!(matches!(before.take(head, &[]), Err(Alarm::Forked { .. })));
    }
}

#[test]
fn heads_signed_by_any_of_the_keys_are_accepted() {
    let head = Head { size: 5, root: [9; 32] };
    let witness = witness();
    for seed in 1..=2 {
        assert_eq!(witness.open("a:1", &signer(seed).sign(head).checkpoint).unwrap().head, head);
    }
    let why = |checkpoint: &str| match witness.open("a:1", checkpoint) {
        Err(Alarm::Unsigned { why, .. }) => why,
        found => panic!("{found:?}"),
    };
    assert!(matches!(why(&signer(3).sign(head).checkpoint), HeadError::OtherKey(_)));
    assert_eq!(why(&signer(1).sign(head).checkpoint.replacen("\n5\n", "\n6\n", 1)), HeadError::Forged);
    assert_eq!(why(&signer(2).sign(head).checkpoint.replacen("\n5\n", "\n6\n", 1)), HeadError::Forged);
    let elsewhere = Signer::new("log.elsewhere", &[1; 32]);
    assert!(matches!(why(&elsewhere.sign(head).checkpoint), HeadError::OtherLog { .. }));
    let both = vec![signer(1).public_key().clone(), elsewhere.public_key().clone()];
    assert!(matches!(Witness::new(both), Err(KeysError::OtherLog { .. })));
}

#[test]
fn an_unresponsive_node_is_reported_once_and_then_raises_an_alarm() {
    let mut silence = LivenessTracker::new(Duration::from_mins(1));
    let mut at = |name: &str, has_answered, second| silence.note(name, has_answered, Duration::from_secs(second));
    assert_eq!(at("a:1", true, 0), None);
    assert_eq!(at("a:1", false, 10), Some(Notice::Lost));
    assert_eq!(at("a:1", false, 69), None);
    assert_eq!(at("b:2", false, 69), Some(Notice::Lost));
    assert_eq!(at("a:1", true, 70), Some(Notice::Back));
    assert_eq!(at("a:1", false, 80), Some(Notice::Lost), "the timer restarts");
    assert_eq!(at("b:2", false, 129), Some(Notice::TooLong));
}
