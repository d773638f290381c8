//! `jepsen list`.

use std::collections::BTreeSet;

use portcullis_fault::{Kind, Point};
use portcullis_jepsen::checker::{Rule, agreement};
use portcullis_jepsen::schedule::Nemesis;
use portcullis_jepsen::{mutants, workload};

use super::output::line;

pub(crate) fn run() {
    line("workloads");
    for kind in workload::ALL {
        line(format_args!("  {:<12} {}", kind.name, kind.what));
    }
    line("nemeses");
    for nemesis in Nemesis::ALL {
        line(format_args!("  {:<12} {}", nemesis.name(), nemesis.describe()));
    }
    line("mutants: rules that nodes can deliberately break");
    for mutant in mutants::ALL {
        line(format_args!("  {:<12} {}", mutant.name, mutant.what));
    }
    line("judges");
    let mut reported = BTreeSet::new();
    for checker in workload::ALL
        .iter()
        .flat_map(|kind| kind.checkers)
        .chain([&agreement::CHECKER, &portcullis_jepsen::checker::liveness::CHECKER])
    {
        if reported.insert(checker.name) {
            line(format_args!("  {:<12} {}", checker.name, checker.what));
        }
    }
    line("failpoints at which a node can be stopped, held or (with !) made to fail");
    for point in Point::ALL {
        let mark = if point.kind() == Kind::Fails { "!" } else { " " };
        line(format_args!("  {:<36} {mark} {}", point.name(), point.about()));
    }
    line("violations that fail a run");
    for rule in Rule::ALL {
        line(format_args!("  {rule}"));
    }
}
