//! PostgreSQL's functions about the session and the catalog. They work row by row on text, which
//! suffices for a catalog.

use super::key_arrays::{KEY_COLUMNS, SEPARATOR};
use super::snapshot::Snapshot;
use super::tables;
use crate::settings::{DATABASE, VERSION};
use crate::values::types;
use arrow::array::{Array, AsArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::DataType;
use datafusion::common::{Result, exec_err};
use datafusion::execution::SessionState;
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature,
    Volatility,
};
use datafusion_pg_catalog::pg_catalog::{array_bounds_udf, quote_ident_udf};
use millstream_sql_dialect::{declare_function, quote_ident};
use postgres_types::Type;
use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Size limit of the arguments and results of one call for one batch.
const BATCH_BYTES_MAX: usize = 16 << 20;

type Body = fn(&Snapshot, &Arguments<'_>) -> Option<String>;

/// Returns whether a function needs the list of tables.
pub(super) fn reads_relations(name: &str) -> bool {
    relation_function(name).is_some()
}

/// Declares the functions in `names` that this module implements.
pub(super) fn register(
    state: &mut SessionState,
    names: &BTreeSet<String>,
    snapshot: &Arc<Snapshot>,
) -> Result<bool> {
    let mut has_any = false;
    if names.contains("pg_get_keywords") {
        state.register_udtf("pg_get_keywords", tables::library()?.keywords.clone());
    }
    for name in names {
        let function = match (
            name.as_str(),
            relation_function(name).or_else(|| session_function(name)),
        ) {
            ("parse_ident", _) => quote_ident_udf::create_parse_ident_udf(),
            ("array_lower", _) => array_bounds_udf::create_array_lower_udf(),
            ("array_upper", _) => array_bounds_udf::create_array_upper_udf(),
            (_, Some((result, body))) => {
                let signature = Signature::one_of(
                    vec![TypeSignature::Nullary, TypeSignature::VariadicAny],
                    Volatility::Immutable,
                );
                ScalarUDF::new_from_impl(TextFunction {
                    name: name.clone(),
                    signature,
                    result,
                    body,
                    snapshot: snapshot.clone(),
                })
            }
            (_, None) => continue,
        };
        let arguments = (name == "parse_ident").then_some(["text"].as_slice());
        declare_function(state, function, arguments)?;
        has_any = true;
    }
    Ok(has_any)
}

fn relation_function(name: &str) -> Option<(DataType, Body)> {
    match name {
        "to_regclass" => integer(|all, args| Some(all.table(args.get(0)?)?.oid.to_string())),
        "regclassout" => text(|all, args| {
            let table = all.table(args.get(0)?)?;
            let relation = &table.relation;
            let name = quote_ident(&relation.name);
            Some(if all.is_visible(table) {
                name
            } else {
                format!("{}.{name}", quote_ident(&relation.schema))
            })
        }),
        "to_regnamespace" => integer(|all, args| Some(all.namespace(args.get(0)?)?.1.to_string())),
        "regnamespaceout" => text(|all, args| Some(all.namespace(args.get(0)?)?.0.clone())),
        "pg_table_is_visible" => boolean(|all, args| {
            let oid = args.get(0)?;
            let table = all.table(oid).or_else(|| Some(all.index(oid)?.table))?;
            Some(all.is_visible(table).to_string())
        }),
        "pg_get_viewdef" => text(|all, args| all.table(args.get(0)?)?.relation.definition.clone()),
        "pg_get_constraintdef" => text(|all, args| {
            let columns = all.table_of_key(args.get(0)?)?.key_list();
            Some(format!("PRIMARY KEY ({columns})"))
        }),
        "pg_get_indexdef" => text(|all, args| {
            let index = all.index(args.get(0)?)?;
            match args.get(1).map_or(Some(0), |it| it.parse::<usize>().ok())? {
                0 => Some(index.definition()),
                place => Some(quote_ident(&index.columns.get(place - 1)?.name)),
            }
        }),
        KEY_COLUMNS => {
            text(|all, args| Some(all.table_of_key(args.get(0)?)?.relation.key.join(SEPARATOR)))
        }
        "has_table_privilege" | "has_any_column_privilege" => boolean(|all, args| {
            let [.., table, privileges] = args.0[..] else {
                return None;
            };
            let relation = &all.table(table?)?.relation;
            let wanted = privileges?.to_ascii_lowercase();
            Some(
                ((relation.is_readable && wanted.contains("select"))
                    || (relation.is_writable && wanted.contains("insert")))
                .to_string(),
            )
        }),
        _ => None,
    }
}

fn session_function(name: &str) -> Option<(DataType, Body)> {
    match name {
        "version" => text(|_, _| {
            Some(format!(
                "PostgreSQL {VERSION} (Millstream {})",
                env!("CARGO_PKG_VERSION")
            ))
        }),
        "current_database" | "current_catalog" => text(|_, _| Some(DATABASE.to_owned())),
        "current_schema" => text(|all, _| all.schemas.first().cloned()),
        "current_user" | "session_user" | "pg_get_userbyid" => {
            text(|all, _| Some(all.settings.user.clone()))
        }
        "current_setting" => {
            text(|all, args| Some(all.settings.get(args.get(0)?).ok()?.1.to_owned()))
        }
        "pg_backend_pid" => integer(|all, _| Some(all.settings.process.to_string())),
        "pg_encoding_to_char" => text(|_, _| Some("UTF8".to_owned())),
        "pg_is_in_recovery" | "pg_is_other_temp_schema" => boolean(|_, _| Some(false.to_string())),
        "pg_my_temp_schema" => integer(|_, _| Some(0.to_string())),
        "pg_type_is_visible" | "has_schema_privilege" | "has_database_privilege" => {
            boolean(|_, _| Some(true.to_string()))
        }
        "format_type" | "regtypeout" => text(|_, args| {
            let modifier = args
                .get(1)
                .and_then(|modifier| modifier.parse().ok())
                .unwrap_or(-1);
            Some(types::sql_name(
                &Type::from_oid(args.get(0)?.parse().ok()?)?,
                modifier,
            ))
        }),
        "to_regtype" => integer(|_, args| {
            let name = args.get(0)?.trim_start_matches("pg_catalog.");
            Some(
                name.parse()
                    .ok()
                    .or_else(|| types::named(name).map(Type::oid))?
                    .to_string(),
            )
        }),
        "pg_size_pretty" => text(|_, args| size_pretty(args.get(0)?.parse().ok()?)),
        // Topics have no comments, defaults or locks, and `system.topics` has their
        // sizes.
        "obj_description" | "col_description" | "shobj_description" | "pg_get_expr" => {
            text(|_, _| None)
        }
        "pg_get_partkeydef" | "pg_advisory_unlock_all" => text(|_, _| None),
        "pg_table_size" | "pg_relation_size" | "pg_total_relation_size" | "pg_database_size" => {
            integer(|_, _| None)
        }
        _ => None,
    }
}

fn text(body: Body) -> Option<(DataType, Body)> {
    Some((DataType::Utf8, body))
}

fn integer(body: Body) -> Option<(DataType, Body)> {
    Some((DataType::Int32, body))
}

fn boolean(body: Body) -> Option<(DataType, Body)> {
    Some((DataType::Boolean, body))
}

fn size_pretty(bytes: i64) -> Option<String> {
    let units = ["bytes", "kB", "MB", "GB", "TB", "PB"]
        .into_iter()
        .zip((0..).step_by(10));
    let mut sizes = units
        .map(|(unit, shift): (&str, u32)| ((i128::from(bytes) + (1 << shift >> 1)) >> shift, unit));
    sizes
        .find(|(size, _)| size.abs() < 10_240)
        .map(|(size, unit)| format!("{size} {unit}"))
}

/// Arguments of one call as text.
struct Arguments<'a>(Vec<Option<&'a str>>);

impl<'a> Arguments<'a> {
    fn get(&self, index: usize) -> Option<&'a str> {
        self.0.get(index).copied().flatten()
    }
}

/// A function that is registered for a single statement, within which its name identifies it.
struct TextFunction {
    name: String,
    signature: Signature,
    result: DataType,
    body: Body,
    snapshot: Arc<Snapshot>,
}

impl ScalarUDFImpl for TextFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _arguments: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        // A constant stays one value for all rows.
        let columns = call
            .args
            .iter()
            .map(|argument| Ok(cast(&argument.to_array(1)?, &DataType::Utf8)?));
        let columns = columns.collect::<Result<Vec<_>>>()?;
        let mut results = Vec::new();
        let mut bytes = 0;
        for row in 0..call.number_rows {
            let values = columns.iter().map(|column| {
                let row = if column.len() == 1 { 0 } else { row };
                column
                    .is_valid(row)
                    .then(|| column.as_string::<i32>().value(row))
            });
            let arguments = Arguments(values.collect());
            bytes += arguments
                .0
                .iter()
                .flatten()
                .map(|text| text.len())
                .sum::<usize>();
            if bytes > BATCH_BYTES_MAX {
                return exec_err!(
                    "{} works on at most {BATCH_BYTES_MAX} bytes at a time; use shorter values",
                    self.name
                );
            }
            let result = (self.body)(&self.snapshot, &arguments);
            bytes += result.as_ref().map_or(0, String::len);
            results.push(result);
        }
        Ok(ColumnarValue::Array(cast(
            &StringArray::from(results),
            &self.result,
        )?))
    }
}

impl fmt::Debug for TextFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl PartialEq for TextFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for TextFunction {}

impl Hash for TextFunction {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.name.hash(hasher);
    }
}
