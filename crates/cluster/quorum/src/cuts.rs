//! Partial cuts: nodes that run, but can't all call each other.
//!
//! A *link* is one direction between two nodes. Once a second, each node probes its links, and the
//! probes spread each node's *report* of its broken links. So all nodes that are connected in any
//! way know the same graph, and compute the same *serving set* from it: a majority of the voters,
//! and further nodes, without a broken link among them.
//!
//! 1. A link is broken after ten seconds without an answer from a node that still reports. A node
//!    that is dead, paused or wholly cut off does not report, and is left to its session.
//! 2. The controller fences the nodes outside the serving set. If it is outside itself, it first
//!    gives its role to a voter inside.
//! 3. A fenced node asks to return only while it is in the serving set.
//! 4. A link counts as broken until it has answered for ten seconds.

pub(crate) mod graph;
pub(crate) mod probes;
pub(crate) mod reports;
