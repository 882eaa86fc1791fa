//! Data folders that are copied, old or damaged: their detection and repair.

pub(crate) mod copied_folder;
pub(crate) mod member_check;
pub(crate) mod repair;
pub(crate) mod salvage;
