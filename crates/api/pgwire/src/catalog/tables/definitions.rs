//! Columns and rows of the catalog tables, as in PostgreSQL 15.

use super::keys;
use crate::catalog::snapshot::{ROLE, Snapshot, Table};
use crate::values::{Column, types};
use millstream_sql::RelationKind;
use serde_json::{Value, json};

type Rows = fn(&Snapshot) -> Vec<Value>;

pub(super) struct Definition {
    pub(super) name: &'static str,
    /// One word per column: `name` for text, `name:int`, `name:list`, `name:ints`, or `name=default` with the
    /// type of the default.
    pub(super) columns: &'static str,
    /// Returns objects with the values that differ from the defaults. `None` for a table that is
    /// always empty.
    pub(super) rows: Option<Rows>,
}

const fn table(name: &'static str, rows: Rows, columns: &'static str) -> Definition {
    Definition {
        name,
        columns,
        rows: Some(rows),
    }
}

const fn empty(name: &'static str, columns: &'static str) -> Definition {
    Definition {
        name,
        columns,
        rows: None,
    }
}

pub(super) const DEFINITIONS: &[Definition] = &[
    table(
        "pg_class",
        classes,
        "oid:int relname relnamespace:int reltype=0 reloftype=0 relowner=10 relam=0 relfilenode=0 reltablespace=0
         relpages=0 reltuples=-1 relallvisible=0 reltoastrelid=0 relhasindex=false relisshared=false relpersistence=p
         relkind relchecks=0 relhasrules=false relhastriggers=false relhassubclass=false relrowsecurity=false
         relforcerowsecurity=false relispopulated=true relreplident=d relispartition=false relrewrite=0 relacl:list
         reloptions:list relpartbound",
    ),
    table(
        "pg_attribute",
        attributes,
        "attrelid:int attname atttypid:int attstattarget=-1 attlen:int attnum:int attndims:int atttypmod:int
         attstorage=p attcompression= attnotnull=false atthasdef=false atthasmissing=false attidentity= attgenerated=
         attisdropped=false attislocal=true attinhcount=0 attcollation=0 attacl:list attoptions:list
         attfdwoptions:list",
    ),
    table(
        "pg_type",
        data_types,
        "oid:int typname typnamespace=11 typowner=10 typlen=-1 typbyval=false typtype=b typcategory
         typispreferred=false typisdefined=true typdelim=, typrelid=0 typelem=0 typarray=0 typinput typoutput typreceive
         typsend typalign=i typstorage=p typnotnull=false typbasetype=0 typtypmod=-1 typndims=0 typcollation=0
         typdefault typacl:list",
    ),
    table("pg_namespace", namespaces, "oid:int nspname nspowner=10 nspacl:list"),
    table(
        "pg_database",
        |_| vec![json!({})],
        "oid=16001 datname=millstream datdba=10 encoding=6 datlocprovider=c datistemplate=false datallowconn=true
         datconnlimit=-1 dattablespace=0 datcollate=C datctype=C daticulocale datacl:list",
    ),
    table(
        "pg_roles",
        |snapshot| vec![json!({"oid": ROLE, "rolname": snapshot.settings.user})],
        "oid:int rolname rolsuper=false rolinherit=true rolcreaterole=false rolcreatedb=false rolcanlogin=true
         rolreplication=false rolconnlimit=-1 rolvaliduntil rolbypassrls=false rolconfig:list",
    ),
    table(
        "pg_user",
        |snapshot| vec![json!({"usesysid": ROLE, "usename": snapshot.settings.user})],
        "usename usesysid:int usecreatedb=false usesuper=false",
    ),
    table(
        "pg_settings",
        |snapshot| snapshot.settings.all().map(|(name, value)| json!({"name": name, "setting": value})).collect(),
        "name setting unit category short_desc context=user vartype=string",
    ),
    table(
        "pg_tables",
        |snapshot| of_kind(snapshot, RelationKind::Topic, "table"),
        "schemaname tablename tableowner tablespace hasindexes=false hasrules=false hastriggers=false rowsecurity=false",
    ),
    table(
        "pg_views",
        |snapshot| of_kind(snapshot, RelationKind::View, "view"),
        "schemaname viewname viewowner definition",
    ),
    table(
        "pg_matviews",
        |snapshot| of_kind(snapshot, RelationKind::MaterializedView, "matview"),
        "schemaname matviewname matviewowner tablespace hasindexes=false ispopulated=true definition",
    ),
    table(
        "pg_constraint",
        keys::constraints,
        "oid:int conname connamespace:int contype=p condeferrable=false condeferred=false convalidated=true conrelid:int
         contypid=0 conindid:int conparentid=0 confrelid=0 confupdtype confdeltype confmatchtype conislocal=true
         coninhcount=0 connoinherit=true conkey:ints confkey:ints conpfeqop:ints conppeqop:ints conffeqop:ints
         confdelsetcols:ints conexclop:ints conbin",
    ),
    table(
        "pg_index",
        keys::indexes,
        "indexrelid:int indrelid:int indnatts:int indnkeyatts:int indisunique=true indnullsnotdistinct=false
         indisprimary=true indisexclusion=false indimmediate=true indisclustered=false indisvalid=true indcheckxmin=false
         indisready=true indislive=true indisreplident=false indkey:ints indcollation:ints indclass:ints indoption:ints
         indexprs indpred",
    ),
    table("pg_am", keys::methods, "oid:int amname amhandler amtype=i"),
    table(
        "pg_opclass",
        keys::operator_classes,
        "oid:int opcmethod:int opcname opcnamespace=11 opcowner=10 opcfamily=0 opcintype=0 opcdefault=true opckeytype=0",
    ),
    table("pg_indexes", keys::index_definitions, "schemaname tablename indexname tablespace indexdef"),
    table(
        "schemata",
        |snapshot| {
            let row = |name: &String| json!({"schema_name": name, "schema_owner": snapshot.settings.user});
            snapshot.namespaces.keys().map(row).collect()
        },
        "catalog_name=millstream schema_name schema_owner",
    ),
    table(
        "tables",
        |snapshot| snapshot.tables.values().map(standard_table).collect(),
        "table_catalog=millstream table_schema table_name table_type is_insertable_into is_typed=NO",
    ),
    table(
        "views",
        |snapshot| {
            snapshot
                .tables
                .values()
                .filter(|table| table.relation.kind != RelationKind::Topic)
                .map(standard_table)
                .collect()
        },
        "table_catalog=millstream table_schema table_name view_definition check_option=NONE is_updatable=NO",
    ),
    table(
        "columns",
        standard_columns,
        "table_catalog=millstream table_schema table_name column_name ordinal_position:int column_default is_nullable
         data_type character_maximum_length:int character_octet_length:int numeric_precision:int numeric_scale:int
         datetime_precision:int collation_name domain_name udt_catalog=millstream udt_schema=pg_catalog udt_name
         is_identity=NO identity_generation is_generated=NEVER generation_expression is_updatable=NO",
    ),
    table(
        "table_constraints",
        |snapshot| snapshot.keyed().map(keys::standard_constraint).collect(),
        "constraint_catalog=millstream constraint_schema constraint_name table_catalog=millstream table_schema table_name
         constraint_type is_deferrable=NO initially_deferred=NO enforced=YES",
    ),
    table(
        "key_column_usage",
        keys::standard_columns,
        "constraint_catalog=millstream constraint_schema constraint_name table_catalog=millstream table_schema table_name
         column_name ordinal_position:int position_in_unique_constraint:int",
    ),
    table(
        "constraint_column_usage",
        keys::standard_columns,
        "table_catalog=millstream table_schema table_name column_name constraint_catalog=millstream constraint_schema
         constraint_name",
    ),
    empty(
        "referential_constraints",
        "constraint_catalog constraint_schema constraint_name unique_constraint_catalog unique_constraint_schema
         unique_constraint_name match_option update_rule delete_rule",
    ),
];

fn classes(snapshot: &Snapshot) -> Vec<Value> {
    let row = |Table { oid, relation, .. }: &Table| {
        let kind = match relation.kind {
            RelationKind::Topic => "r",
            RelationKind::View => "v",
            RelationKind::MaterializedView => "m",
        };
        let namespace = snapshot.namespaces.get(&relation.schema);
        json!({
            "oid": oid, "relname": relation.name, "relnamespace": namespace, "relkind": kind,
            "relhasindex": !(relation.key.is_empty() && relation.indexes.is_empty()),
        })
    };
    let indexes = keys::index_classes(snapshot);
    snapshot.tables.values().map(row).chain(indexes).collect()
}

fn attributes(snapshot: &Snapshot) -> Vec<Value> {
    columns(
        snapshot,
        |table,
         number,
         Column {
             name,
             data_type,
             modifier,
         },
         is_nullable| {
            json!({
                "attrelid": table.oid, "attname": name, "atttypid": data_type.oid(), "attlen": types::size(data_type),
                "attnum": number, "attndims": i32::from(types::element(data_type).is_some()), "atttypmod": modifier,
                "attnotnull": !is_nullable,
            })
        },
    )
}

fn data_types(_: &Snapshot) -> Vec<Value> {
    let rows = |known: &types::Definition| {
        let scalar = &known.scalar;
        let array = &known.array;
        let name = known.scalar.name();
        // ADBC's driver recognizes types by the names of these functions.
        let has_separator = matches!(known.category, "D" | "T")
            || matches!(name, "numeric" | "json" | "jsonb" | "uuid");
        let prefix = if has_separator {
            format!("{name}_")
        } else {
            name.to_owned()
        };
        [
            json!({
                "oid": scalar.oid(), "typname": name, "typlen": types::size(scalar), "typcategory": known.category,
                "typarray": array.oid(), "typinput": format!("{prefix}in"), "typreceive": format!("{prefix}recv"),
            }),
            json!({
                "oid": array.oid(), "typname": array.name(), "typcategory": "A", "typelem": scalar.oid(),
                "typinput": "array_in", "typreceive": "array_recv",
            }),
        ]
    };
    types::ALL.iter().flat_map(rows).collect()
}

fn namespaces(snapshot: &Snapshot) -> Vec<Value> {
    let row = |(name, oid): (&String, &i32)| json!({"oid": oid, "nspname": name});
    snapshot.namespaces.iter().map(row).collect()
}

fn of_kind(snapshot: &Snapshot, kind: RelationKind, prefix: &str) -> Vec<Value> {
    let row = |Table { relation, .. }: &Table| {
        let name = format!("{prefix}name");
        let owner = format!("{prefix}owner");
        json!({
            "schemaname": relation.schema, name: relation.name, owner: snapshot.settings.user,
            "definition": relation.definition, "hasindexes": !(relation.key.is_empty() && relation.indexes.is_empty()),
        })
    };
    snapshot
        .tables
        .values()
        .filter(|table| table.relation.kind == kind)
        .map(row)
        .collect()
}

/// Unlike PostgreSQL, the information schema lists materialized views, so that Grafana offers them.
fn standard_table(Table { relation, .. }: &Table) -> Value {
    json!({
        "table_schema": relation.schema, "table_name": relation.name, "view_definition": relation.definition,
        "table_type": if relation.kind == RelationKind::Topic { "BASE TABLE" } else { "VIEW" },
        "is_insertable_into": yes_or_no(relation.is_writable),
    })
}

fn standard_columns(snapshot: &Snapshot) -> Vec<Value> {
    columns(
        snapshot,
        |table,
         number,
         Column {
             name,
             data_type,
             modifier,
         },
         is_nullable| {
            let (precision, scale) = types::precision_and_scale(*modifier).unzip();
            let sql_name = types::element(data_type)
                .map_or_else(|| types::sql_name(data_type, -1), |_| "ARRAY".to_owned());
            json!({
                "table_schema": table.relation.schema, "table_name": table.relation.name, "column_name": name,
                "ordinal_position": number, "is_nullable": yes_or_no(is_nullable), "data_type": sql_name,
                "numeric_precision": precision, "numeric_scale": scale, "udt_name": data_type.name(),
            })
        },
    )
}

fn columns(snapshot: &Snapshot, row: fn(&Table, usize, &Column, bool) -> Value) -> Vec<Value> {
    let rows = snapshot.tables.values().flat_map(|table| {
        table
            .columns
            .iter()
            .zip(1..)
            .map(move |((column, is_nullable), number)| row(table, number, column, *is_nullable))
    });
    rows.collect()
}

const fn yes_or_no(value: bool) -> &'static str {
    if value { "YES" } else { "NO" }
}
