//! Verifies the tree heads of other clusters' audit logs before they are proposed.

use portcullis_audit::{Hash, Head, PublicKey, tree};
use portcullis_machine::command::WitnessHead;
use portcullis_machine::{Refusal, witnessed};
use portcullis_model::{WitnessedHead, limit};
use portcullis_wire::{FieldError, v1, wire_timestamp};

use crate::{Error, error};

/// Parses a tree head, and verifies its signature and its consistency with the previous head.
pub(crate) fn verified(request: &v1::WitnessHeadRequest) -> Result<WitnessHead, Error> {
    Ok(read(request)?)
}

/// Returns whether the head must be proposed. A head that only needs a different consistency proof is rejected here,
/// without an audit leaf.
pub(crate) fn is_news(command: &WitnessHead, kept: &[WitnessedHead]) -> Result<bool, Error> {
    let Some(kept) = kept.iter().find(|kept| kept.log == command.log) else { return Ok(true) };
    match command.follows(kept) {
        Ok(is_news) => Ok(is_news),
        Err(refusal @ witnessed::Refusal::Moved { .. }) => Err(error::refused(&Refusal::Witnessed(refusal))),
        // Propose it anyway, so that the attempt is recorded in the audit log.
        Err(_) => Ok(true),
    }
}

pub(crate) fn wire_head(head: &WitnessedHead) -> v1::WitnessedHead {
    let WitnessedHead { log, key, size, root, seen } = head;
    v1::WitnessedHead {
        log: log.clone(),
        tree_size: *size,
        root_hash: root.to_vec(),
        public_key: PublicKey::new(log, *key).to_string(),
        seen: Some(wire_timestamp(*seen)),
    }
}

fn read(request: &v1::WitnessHeadRequest) -> Result<WitnessHead, FieldError> {
    let v1::WitnessHeadRequest { public_keys, checkpoint, previous_checkpoint, path, .. } = request;
    let keys = keys(public_keys)?;
    let open = |field: &'static str, signed: &str| {
        PublicKey::open_by(&keys, signed).map_err(|problem| FieldError::new(field, problem.to_string()))
    };
    let (head, key) = open("checkpoint", checkpoint)?;
    let before = match previous_checkpoint.as_str() {
        "" if !path.is_empty() => {
            return Err(FieldError::new(
                "path",
                "a proof needs the head at which it starts: set `previous_checkpoint`",
            ));
        }
        "" => None,
        signed => Some(open("previous_checkpoint", signed)?.0),
    };
    if let Some(Head { size, root }) = before {
        let path: Option<Vec<Hash>> = path.iter().map(|hash| hash.as_slice().try_into().ok()).collect();
        if !path.is_some_and(|path| tree::is_consistent(&path, (head.size, head.root), (size, root))) {
            let problem = format!(
                "the path does not prove that the log was only appended to between sizes {size} and {}",
                head.size
            );
            return Err(FieldError::new("path", problem));
        }
    }
    Ok(WitnessHead {
        log: key.name().to_owned(),
        key: *key.bytes(),
        keys: keys.iter().map(|key| *key.bytes()).collect(),
        before: before.map(|before| (before.size, before.root)),
        size: head.size,
        root: head.root,
    })
}

/// Parses public keys, which must all belong to one log.
fn keys(given: &[String]) -> Result<Vec<PublicKey>, FieldError> {
    let refused = |problem: String| FieldError::new("public_keys", problem);
    if given.is_empty() || given.len() > limit::SIGNING_KEYS_MAX {
        return Err(refused(format!("got {} keys: specify between 1 and {}", given.len(), limit::SIGNING_KEYS_MAX)));
    }
    let parse = |key: &String| key.parse::<PublicKey>().map_err(|problem| refused(problem.to_string()));
    let keys: Vec<PublicKey> = given.iter().map(parse).collect::<Result<_, _>>()?;
    let name = keys[0].name();
    if name.len() > limit::LOG_NAME_BYTES_MAX || name.chars().any(char::is_control) {
        let max = limit::LOG_NAME_BYTES_MAX;
        return Err(refused(format!(
            "`{}` is not a valid log name: use at most {max} bytes and no control characters",
            name.escape_debug()
        )));
    }
    match keys.iter().find(|key| key.name() != name) {
        Some(other) => Err(refused(format!(
            "`{name}` and `{}` are different logs: specify the keys of one log only",
            other.name()
        ))),
        None => Ok(keys),
    }
}

#[cfg(test)]
mod tests {
    use portcullis_audit::Signer;
    use portcullis_model::Timestamp;

    use super::*;

    fn request(signer: &Signer, size: u64, before: Option<u64>) -> v1::WitnessHeadRequest {
        let root = |size: u64| tree::leaf_hash(&size.to_be_bytes());
        let checkpoint = |size: u64| signer.sign(Head { size, root: root(size) }).checkpoint;
        v1::WitnessHeadRequest {
            public_keys: vec![signer.public_key().to_string()],
            checkpoint: checkpoint(size),
            previous_checkpoint: before.map_or_default(checkpoint),
            path: Vec::new(),
            options: None,
        }
    }

    #[test]
    fn only_signed_and_consistent_heads_are_proposed() {
        let (signer, other) = (Signer::new("log", &[1; 32]), Signer::new("log", &[2; 32]));
        let first = read(&request(&signer, 5, None)).unwrap();
        assert_eq!((first.log.as_str(), first.size, first.before), ("log", 5, None));
        let field = |request: &v1::WitnessHeadRequest| read(request).unwrap_err().field;
        assert_eq!(field(&request(&signer, 9, Some(5))), "path");
        assert_eq!(field(&request(&signer, 3, Some(5))), "path");
        let keys = |keys: &[&Signer]| keys.iter().map(|key| key.public_key().to_string()).collect::<Vec<_>>();
        let witness_request = request(&signer, 5, None);
        assert_eq!(
            field(&v1::WitnessHeadRequest { public_keys: keys(&[&other]), ..witness_request.clone() }),
            "checkpoint"
        );
        let elsewhere = Signer::new("elsewhere", &[1; 32]);
        for given in [Vec::new(), keys(&[&signer, &elsewhere]), keys(&[&Signer::new("a\0", &[1; 32])])] {
            assert_eq!(field(&v1::WitnessHeadRequest { public_keys: given, ..witness_request.clone() }), "public_keys");
        }
    }

    #[test]
    fn a_fork_is_proposed_but_a_head_that_needs_another_proof_is_not() {
        let signer = Signer::new("log", &[1; 32]);
        let first = read(&request(&signer, 5, None)).unwrap();
        assert!(is_news(&first, &[]).unwrap());
        let WitnessHead { log, key, size, root, .. } = first.clone();
        let kept = [WitnessedHead { log, key, size, root, seen: Timestamp(0) }];
        assert!(!is_news(&first, &kept).unwrap());
        let later = read(&request(&signer, 9, None)).unwrap();
        assert!(is_news(&later, &kept).unwrap_err().to_string().contains("has 5 leaves"));
        assert!(is_news(&WitnessHead { root: [0; 32], ..first }, &kept).unwrap());
    }
}
