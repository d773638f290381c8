//! Exhaustive models of the protocols between shards. The modules `copy`, `moves` and `recovery` of
//! `portcullis_machine::shard` have their rules.
//!
//! A Raft group is one atomic state here, because the lease model checks what happens inside a group. The models keep what other
//! groups can observe: an entry is committed before it is visible, and a message may arrive late, twice or never. That covers
//! partitions, and also crashes, since no rule relies on a leader's memory.
//!
//! The models of rights and moves run no production code. That of [`recovery`] runs the state machine.

#![cfg(test)]

mod explore;
mod moves;
mod recovery;
mod rights;
