//! Equivalents of the two queries with which asyncpg looks up a type of arrays. The originals
//! follow composite, range and domain types, which this catalog does not have.

use postgres_types::Type;

const TYPES_START: &str = "WITH RECURSIVE typeinfo_tree(";
const TYPES: &str = "SELECT oid, 'pg_catalog' AS ns, typname AS name, typtype::bytea AS kind, NULL::int AS basetype, \
    typelem AS elemtype, typdelim::bytea AS elemdelim, NULL::int AS range_subtype, NULL::text AS attrtypoids, \
    format_type(typelem) AS elemtype_name FROM pg_catalog.pg_type WHERE oid = ANY($1)";
const JIT_ORIGINAL: &str =
    "SELECT current_setting('jit') AS cur, set_config('jit', 'off', false) AS new";
const JIT: &str = "SELECT 'off' AS cur, 'off' AS new";

/// Returns the query to run in the place of `sql`, with the types of its parameters.
pub(super) fn equivalent(sql: &str) -> Option<(&'static str, Vec<u32>)> {
    if sql.starts_with(TYPES_START) {
        return Some((TYPES, vec![Type::OID_ARRAY.oid()]));
    }
    sql.split_whitespace()
        .eq(JIT_ORIGINAL.split(' '))
        .then(|| (JIT, Vec::new()))
}
