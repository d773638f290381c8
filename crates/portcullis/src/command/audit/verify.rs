//! `portcullis audit verify`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::Args;
use portcullis_audit::export::{Contents, Verified, VerifyError, verify_with_records};
use portcullis_audit::record::Counts;
use portcullis_audit::{Head, HeadError, PublicKey};
use portcullis_cli::{Output, output};
use portcullis_storage::state::AuditRecord;
use serde_json::json;

use crate::command::finding::Finding;
use crate::command::witness;

/// `portcullis audit verify`.
#[derive(Args, Debug)]
pub(crate) struct Verify {
    /// Export file. Several files, oldest first, must together be one log without a gap.
    #[arg(required = true)]
    file: Vec<PathBuf>,
    /// Public key of the log, as printed by `audit keys`. Use your own copy, not one supplied with the export. If the
    /// key was rotated, repeat the flag for each signing key.
    #[arg(long = "key", value_name = "PUBLIC_KEY", required = true)]
    keys: Vec<PublicKey>,
    /// A saved head from `audit head`, or a witness folder; the log must be unchanged up to that head.
    #[arg(long, value_name = "FILE|DIR")]
    previous_head: Option<PathBuf>,
}

pub(crate) fn verify(output: Output, verify: &Verify) -> anyhow::Result<ExitCode> {
    let Verify { file, keys, previous_head } = verify;
    let earlier = previous_head.as_ref().map(|path| kept_head(path, keys)).transpose()?;
    // Each shard has its own log, and the head of one says nothing about another.
    let is_of_log = |key: &&PublicKey| earlier.is_none_or(|(_, signer)| signer.name() == key.name());
    let keys = &keys.iter().filter(is_of_log).cloned().collect::<Vec<_>>();
    let earlier = earlier.map(|(head, _)| head);
    let found = check_all(file, keys, earlier)?;
    let finding = Finding::of(found.as_ref().err().map(VerifyError::shows_change));
    let (verified, contents) = found.as_ref().ok().copied().unzip();
    match (output, &found) {
        (Output::Json, _) => output::line(json!({
            "intact": found.is_ok(),
            "status": finding.status(),
            "from": verified.map(|verified| verified.from),
            "treeSize": verified.map(|verified| verified.head.size),
            "records": contents.and_then(|contents| contents.records).map(|Counts { verified, erased, secret }| {
                json!({ "verified": verified, "erased": erased, "secret": secret })
            }),
            "omitted": verified.zip(contents).map(|(verified, contents)| json!({
                "records": omitted_records(verified, contents),
                "names": contents.omitted_names,
                "reasons": contents.omitted_reasons,
            })),
            "problem": found.as_ref().err().map(ToString::to_string),
        })),
        (Output::Table | Output::Csv, Ok((verified, contents))) => print(*verified, *contents),
        (Output::Table | Output::Csv, Err(flaw)) => {
            output::line(format!("{}: {}", finding.label(), output::inline(&flaw.to_string())));
        }
    }
    Ok(finding.exit_code())
}

type Found = Result<(Verified, Contents), VerifyError>;

/// Verifies each file against the head of the one before, and against an earlier head that it covers.
fn check_all(files: &[PathBuf], keys: &[PublicKey], mut earlier: Option<Head>) -> anyhow::Result<Found> {
    if let [file] = files {
        return check(file, keys, earlier);
    }
    let mut all: Option<(Verified, Contents)> = None;
    for file in files {
        let mut found = check(file, keys, all.map(|(verified, _)| verified.head))?;
        if let Ok((Verified { from, head, .. }, _)) = found
            && let Some(covered) = earlier.take_if(|earlier| (from..=head.size).contains(&earlier.size))
        {
            found = check(file, keys, Some(covered))?;
        }
        match found {
            Ok((verified, contents)) => {
                all = Some(all.map_or((verified, contents), |(first, sum)| {
                    (Verified { from: first.from, ..verified }, sum.plus(contents))
                }));
            }
            Err(flaw) => {
                eprintln!("the problem is in `{}`", file.display());
                if let VerifyError::Elsewhere { size, .. } = flaw {
                    eprintln!(
                        "the file before it ends before leaf {size}: give the files oldest first, and without a gap"
                    );
                }
                return Ok(Err(flaw));
            }
        }
    }
    let (verified, contents) = all.context("no file is given")?;
    Ok(earlier.map_or(Ok((verified, contents)), |Head { size, .. }| {
        Err(VerifyError::Elsewhere { size, from: verified.from, to: verified.head.size })
    }))
}

/// Verifies one file. Fails if it cannot be read, or is of another shard.
pub(in crate::command) fn check(file: &Path, keys: &[PublicKey], earlier: Option<Head>) -> anyhow::Result<Found> {
    let opened = portcullis_input::open(file).with_context(|| format!("cannot read `{}`", file.display()))?;
    let describe = |index: u64, evidence: &[u8]| Some(AuditRecord::from_evidence(evidence)?.to_json(index, None));
    match verify_with_records(opened.with_one_final_newline(), keys, earlier, &describe) {
        Err(VerifyError::Unreadable(error)) => Err(error).with_context(|| format!("cannot read `{}`", file.display())),
        Err(VerifyError::Head(HeadError::OtherLog { found, expected })) if witness::is_sibling(&found, &expected) => {
            bail!(
                "`{}` is the log of another shard, `{}`, not `{expected}`: give that shard's --key and --previous-head",
                file.display(),
                output::inline(&found)
            );
        }
        found => Ok(found),
    }
}

fn omitted_records(verified: Verified, contents: Contents) -> u64 {
    // Files may overlap.
    (verified.head.size - verified.from).saturating_sub(contents.records.map_or(0, |counts| counts.verified))
}

fn print(verified: Verified, contents: Contents) {
    let Verified { from, head, key } = verified;
    let Contents { omitted_names, omitted_reasons, .. } = contents;
    output::line(format!("intact: {} leaves from {from} on, signed by key {key:08x}", head.size - from));
    if let Some(Counts { verified, erased, secret }) = contents.records {
        output::line(format!(
            "{verified} records match their leaves; omitted: {erased} erased, {secret} with a secret"
        ));
    }
    let records = omitted_records(verified, contents);
    output::line(format!("the export omits {records} records, {omitted_names} names and {omitted_reasons} reasons"));
}

/// Returns a saved head and the key that signed it.
fn kept_head<'k>(path: &Path, keys: &'k [PublicKey]) -> anyhow::Result<(Head, &'k PublicKey)> {
    let text = if path.is_dir() {
        let kept = witness::newest(path)?;
        kept.with_context(|| format!("`{}` contains no heads: specify a witness folder", path.display()))?.checkpoint
    } else {
        let text = portcullis_input::read(path, portcullis_input::SMALL_BYTES_MAX);
        format!("{}\n", text.with_context(|| format!("cannot read `{}`", path.display()))?.trim())
    };
    PublicKey::open_by(keys, &text).with_context(|| format!("--previous-head `{}`", path.display()))
}
