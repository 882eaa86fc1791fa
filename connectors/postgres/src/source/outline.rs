//! The partitions, children, types and constraints of tables. Changes of these alter rows without a
//! message in the log.

use super::catalog::Relation;
use super::labels::Labels;
use super::sql::{Sql, get};
use millstream_connect::OperatorError;
use millstream_connector_database::source::Part;
use std::collections::HashMap;

/// The parts of the tables `$1` in the publication `$2`: table, kind, OID, name and facts. It takes
/// no locks on tables. A `layout` is no part: it has the `typtype` of a type and the types inside it.
///
/// `CREATE TABLE ... PARTITION OF` writes the user's columns in the same command as the system's,
/// and `ATTACH PARTITION` updates all of the user's. Only the second can bring rows. A table whose
/// file is not named after its OID has been truncated or rewritten.
const PARTS: &str = "
    WITH RECURSIVE used(root, oid) AS (
        SELECT attrelid, atttypid FROM pg_attribute
        WHERE attrelid = ANY ($1) AND attnum > 0 AND atttypid >= 16384
        UNION
        SELECT root, inside FROM used JOIN pg_type t USING (oid), LATERAL (
            SELECT t.typbasetype UNION ALL SELECT t.typelem
            UNION ALL SELECT atttypid FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0
            UNION ALL SELECT rngsubtype FROM pg_range WHERE t.oid IN (rngtypid, rngmultitypid)
        ) contained(inside) WHERE inside >= 16384),
    below(root, oid, xmin) AS (
        SELECT inhparent, inhrelid, xmin::text FROM pg_inherits WHERE inhparent = ANY ($1)
        UNION
        SELECT root, inhrelid, below.xmin || ' ' || i.xmin::text
        FROM below JOIN pg_inherits i ON inhparent = below.oid)
    SELECT root, 'enum', oid, format_type(oid, NULL), ARRAY(
        SELECT enumlabel::text FROM pg_enum e WHERE enumtypid = used.oid ORDER BY e.oid)
    FROM used JOIN pg_type USING (oid) WHERE typtype = 'e'
    UNION ALL
    SELECT root, 'composite', oid, format_type(oid, NULL), ARRAY(
        SELECT array_agg(attnum ORDER BY attnum)::text FROM pg_attribute
        WHERE attrelid = typrelid AND NOT attisdropped)
    FROM used JOIN pg_type USING (oid) WHERE typtype = 'c'
    UNION ALL
    SELECT root, 'layout', oid, typtype::text, ARRAY(
        SELECT inside::text FROM (
            SELECT 0, t.typbasetype UNION ALL SELECT 0, t.typelem
            UNION ALL SELECT 0, rngsubtype FROM pg_range WHERE t.oid IN (rngtypid, rngmultitypid)
            UNION ALL SELECT attnum, atttypid FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0
        ) contained(place, inside) WHERE inside <> 0 ORDER BY place)
    FROM used JOIN pg_type t USING (oid) WHERE typtype <> 'e'
    UNION ALL
    SELECT conrelid, 'key', oid, conname::text, '{}' FROM pg_constraint
    WHERE conrelid = ANY ($1) AND contype = 'p'
    UNION ALL
    SELECT root, CASE WHEN NOT relispartition THEN 'child'
        WHEN NOT EXISTS (
            SELECT FROM pg_attribute own JOIN pg_attribute system USING (attrelid)
            WHERE attrelid = c.oid AND own.attnum > 0 AND NOT own.attislocal AND system.attnum = -1
                AND own.xmin = system.xmin AND own.cmin = system.cmin)
        THEN 'attached' WHEN relfilenode IN (oid, 0) THEN 'created' ELSE 'rewritten' END,
        oid, oid::regclass::text, ARRAY[below.xmin || ' ' || relfilenode]
    FROM below JOIN pg_class c USING (oid) WHERE relkind <> 'p' OR NOT relispartition
    UNION ALL
    SELECT root, 'publication', oid, pubname::text, ARRAY[xmin::text]
    FROM pg_publication, unnest($1) root WHERE pubname = $2::text";

/// Follows the name of an enum in a warning.
pub(super) const RENAMED_VALUE: &str = "has a renamed value";

const HAS_PAGES: &str = "SELECT coalesce(pg_relation_size($1::oid) > 0, false)";

/// Reader of the parts of tables.
#[derive(Default)]
pub(super) struct Outlines {
    /// For each attached partition, whether it had rows when it was first seen.
    had_rows: HashMap<u32, bool>,
    pub labels: Labels,
}

impl Outlines {
    /// Adds the parts and the gaps to the selected tables.
    pub async fn add(
        &mut self,
        sql: &Sql,
        publication: &str,
        relations: &mut [Relation],
    ) -> Result<(), OperatorError> {
        const ACTION: &str = "read partitions and types";
        let oids = Vec::from_iter(relations.iter().map(|relation| relation.oid));
        let indexes: HashMap<u32, usize> = oids.iter().copied().zip(0..).collect();
        let seen = std::mem::take(&mut self.had_rows);
        self.labels = Labels::default();
        for row in sql.query(ACTION, PARTS, &[&oids, &publication]).await? {
            let Some(index) = indexes.get(&get::<u32>(&row, 0)?) else {
                continue;
            };
            let table = &mut relations[*index].table;
            let kind: &str = get(&row, 1)?;
            let oid: u32 = get(&row, 2)?;
            let name: &str = get(&row, 3)?;
            let facts: Vec<String> = get(&row, 4)?;
            let (noun, change) = match kind {
                "layout" => {
                    self.labels.insert_layout(oid, name, &facts);
                    continue;
                }
                "child" if indexes.contains_key(&oid) => continue,
                "child" => {
                    table.gaps.push(format!(
                        "table {name} inherits from {}, whose queries show its rows, but no topic has them: add it to `tables`",
                        table.name
                    ));
                    continue;
                }
                "enum" => ("type", RENAMED_VALUE),
                "composite" => ("type", "has other attributes"),
                "key" => ("constraint", "was altered"),
                "publication" => ("publication", "was altered, and may have left out changes"),
                _ => ("partition", "was truncated, rewritten or attached again"),
            };
            let mut arrival = (kind == "rewritten").then_some("was truncated or rewritten");
            if kind == "attached" {
                let has_rows = match seen.get(&oid) {
                    Some(had_rows) => *had_rows,
                    None => get(&sql.row(ACTION, HAS_PAGES, &[&oid]).await?, 0)?,
                };
                self.had_rows.insert(oid, has_rows);
                arrival = has_rows.then_some("was attached with rows");
            }
            if kind == "enum" {
                self.labels.insert(oid, name, &facts);
            }
            table.parts.push(Part {
                id: oid.to_string(),
                name: format!("{noun} {name}"),
                facts,
                change,
                arrival,
                is_needed: matches!(noun, "partition" | "constraint"),
            });
        }
        Ok(())
    }
}
