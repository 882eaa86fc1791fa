//! Reads the definition of a target table.

use super::session::PostgresSession;
use super::types;
use crate::connection::literal;
use millstream_connect::OperatorError;
use millstream_connector_database::sink::{Column, Session, Table, TableName};

/// Gives one line for the table, and one for each column, column of a unique index, foreign
/// key, and key of another table that acts on deletes. A domain counts as its base type.
const DESCRIBE: &str = "
    SELECT 'table', obj_description(oid, 'pg_class'),
           relkind IN ('r', 'p') AND NOT relhasrules AND NOT relrowsecurity
    FROM pg_class WHERE oid = $TABLE;
    SELECT 'column', attname,
           CASE WHEN typtype = 'd' THEN format_type(typbasetype, typtypmod)
                ELSE format_type(atttypid, atttypmod) END,
           format_type(CASE WHEN typtype = 'd' THEN typbasetype ELSE atttypid END, -1),
           atthasdef OR attidentity <> '' OR typdefault IS NOT NULL, attgenerated <> '',
           typoutput::text LIKE '%citextout' OR NOT collisdeterministic, col_description(attrelid, attnum)
    FROM pg_attribute JOIN pg_type t ON t.oid = atttypid LEFT JOIN pg_collation c ON c.oid = attcollation
    WHERE attrelid = $TABLE AND attnum > 0 AND NOT attisdropped ORDER BY attnum;
    SELECT 'unique', indexrelid::regclass, attname, indisprimary,
           indisvalid AND indimmediate AND indpred IS NULL AND indexprs IS NULL
    FROM pg_index CROSS JOIN generate_series(0, indnkeyatts - 1) place
         LEFT JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[place]
    WHERE indrelid = $TABLE AND indisunique ORDER BY indexrelid, place;
    SELECT 'foreign', conname, nspname, relname
    FROM pg_constraint JOIN pg_class r ON r.oid = confrelid JOIN pg_namespace s ON s.oid = r.relnamespace
    WHERE conrelid = $TABLE AND contype = 'f';
    SELECT 'cascade', confdeltype, nspname, relname
    FROM pg_constraint JOIN pg_class r ON r.oid = conrelid JOIN pg_namespace s ON s.oid = r.relnamespace
    WHERE confrelid = $TABLE AND confdeltype IN ('c', 'n', 'd') AND conparentid = 0";

pub(super) async fn describe(
    session: &mut PostgresSession,
    name: &TableName,
) -> Result<Option<Table>, OperatorError> {
    let oid = oid(name);
    let action = format!("read the definition of table {name}");
    let lines = session
        .run(&action, &DESCRIBE.replace("$TABLE", &oid))
        .await?;
    let mut table = Table::new(name);
    // A table that is created between two queries is described only in part, so the first decides.
    let mut exists = false;
    for line in &lines {
        let texts: Vec<&str> = line
            .iter()
            .map(|text| text.as_deref().unwrap_or_default())
            .collect();
        match texts[..] {
            ["table", comment, is_plain] => {
                exists = true;
                table.is_own = comment == Table::COMMENT;
                table.is_plain = is_plain == "t";
            }
            [
                "column",
                name,
                sql_type,
                base_type,
                has_default,
                is_generated,
                is_caseless,
                comment,
            ] => table.columns.push(Column {
                name: name.to_owned(),
                sql_type: sql_type.to_owned(),
                base_type: base_type.to_owned(),
                kind: types::column_type(sql_type),
                is_own: comment == Table::COMMENT,
                has_default: has_default == "t",
                is_generated: is_generated == "t",
                is_caseless: is_caseless == "t",
            }),
            ["unique", index, column, is_primary, is_usable] => {
                table.add_index_column(
                    index,
                    (is_usable == "t").then_some(column),
                    is_primary == "t",
                );
            }
            ["foreign", name, schema, parent] => table.add_foreign_key(name, (schema, parent)),
            ["cascade", action, schema, child] => {
                table.add_cascade((schema, child), action == "c");
            }
            _ => {}
        }
    }
    Ok(exists.then_some(table))
}

pub(super) fn identity_query(name: &TableName) -> String {
    let oid = oid(name);
    format!("SELECT oid, relfilenode FROM pg_class WHERE oid = {oid} AND relkind IN ('r', 'p')")
}

/// Returns an expression for the OID of a table, which is NULL if it does not exist.
fn oid(name: &TableName) -> String {
    // `to_regclass` would fail for a schema that the user may not use.
    match &name.schema {
        Some(schema) => format!(
            "(SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = {} AND relname = {})",
            literal(schema),
            literal(&name.name)
        ),
        None => format!(
            "to_regclass({})",
            literal(&name.quoted::<PostgresSession>())
        ),
    }
}
