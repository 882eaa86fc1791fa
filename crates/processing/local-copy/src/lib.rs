//! Local copies of compacted partitions on disk, for state that is larger than memory.
