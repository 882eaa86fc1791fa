{#
  Adapts dbt-postgres to Millstream. Copy this file into the `macros` folder of a project.
  dbt-postgres builds a relation under another name and renames it. A topic keeps its name, so these
  materializations replace a relation in place.
#}

{% materialization view, adapter='postgres' %}
  {{ return(millstream_build('view', 'create or replace view', false)) }}
{% endmaterialization %}

{% materialization table, adapter='postgres' %}
  {{ return(millstream_build('table', 'create table', true)) }}
{% endmaterialization %}

{% materialization materialized_view, adapter='postgres' %}
  {{ return(millstream_build('materialized_view', 'create or replace materialized view', false)) }}
{% endmaterialization %}

{% macro millstream_build(type, create, drops_first) %}
  {% set relation = this.incorporate(type=type) %}
  {% set existing = load_cached_relation(this) %}
  {% set options = [] %}
  {% for name, value in model.config.meta.get('with', {}).items() %}
    {% do options.append(name ~ ' = ' ~ dbt.string_literal(value | lower if value is boolean else value)) %}
  {% endfor %}
  {% if type == 'materialized_view' and should_full_refresh() %}
    {% do options.append('allow_history_loss = true') %}
  {% endif %}

  {{ run_hooks(pre_hooks, inside_transaction=false) }}
  {{ run_hooks(pre_hooks, inside_transaction=true) }}
  {% set is_kept = drops_first and existing and existing.type == type and millstream_can_keep(existing, sql) %}
  {% if existing and not is_kept and (drops_first or existing.type != type) %}
    {# A query that fails must leave the old relation. #}
    {% do run_query('explain analyze ' ~ sql) %}
    {% do millstream_drop(existing) %}
  {% elif existing and type == 'materialized_view' and should_full_refresh() and millstream_readers(millstream_topic(existing)) %}
    {# Its readers would prevent the loss of a column or of its type. #}
    {% if millstream_columns('select * from ' ~ existing) | reject('in', millstream_columns(sql)) | list %}
      {% do millstream_drop(existing) %}
    {% endif %}
  {% endif %}
  {% if is_kept %}
    {# The commit below needs a transaction. #}
    {% call statement('begin') %} select 1 {% endcall %}
    {% call noop_statement('main', 'UNCHANGED') %} {{ sql }} {% endcall %}
  {% else %}
    {% call statement('main') %}
      {{ create }} {{ relation }} {% if options %} with ({{ options | join(', ') }}) {% endif %} as {{ sql }}
    {% endcall %}
  {% endif %}
  {{ run_hooks(post_hooks, inside_transaction=true) }}
  {% do adapter.commit() %}
  {{ run_hooks(post_hooks, inside_transaction=false) }}
  {{ return({'relations': [relation]}) }}
{% endmacro %}

{# A schema other than public is a prefix of names. #}
{% macro millstream_topic(relation) %}
  {{ return(relation.identifier if relation.schema == 'public' else relation.schema ~ '.' ~ relation.identifier) }}
{% endmacro %}

{# Returns the materialized views above a relation, each after its own readers. #}
{% macro millstream_readers(name) %}
  {% set found = [] %}
  {% for row in run_query('select name from system.materialized_views where array_has(inputs, ' ~ dbt.string_literal(name) ~ ')') %}
    {% do found.extend(millstream_readers(row[0]) + [row[0]]) %}
  {% endfor %}
  {{ return(found | unique(true) | list) }}
{% endmacro %}

{# Without a full refresh, the node refuses to drop a reader whose history would be lost. #}
{% macro millstream_drop(relation) %}
  {# The node would refuse too, but only after the readers are gone. #}
  {% set foreign %}
    select 1 from system.topics where name = {{ dbt.string_literal(millstream_topic(relation)) }}
      and configs is not null and coalesce(configs->>'sql.table', '') <> 'true'
  {% endset %}
  {% if relation.type == 'table' and run_query(foreign) | length %}
    {% do exceptions.raise_compiler_error('The topic ' ~ millstream_topic(relation) ~ ' was not created by CREATE TABLE, so dbt does not replace it; give the model another name or schema') %}
  {% endif %}
  {% set readers = millstream_readers(millstream_topic(relation)) %}
  {% for name in readers if should_full_refresh() %}
    {% do run_query('drop materialized view if exists ' ~ adapter.quote(name)) %}
  {% endfor %}
  {% do adapter.drop_relation(relation) %}
  {% if readers %}
    {% do log('Dropped with ' ~ relation.identifier ~ ', until dbt builds them again: ' ~ readers | join(', '), info=true) %}
  {% endif %}
{% endmacro %}

{# Returns the quoted name and the type of each column of a query, without those of the metadata. #}
{% macro millstream_columns(query) %}
  {% set columns = [] %}
  {% for column in get_column_schema_from_query(query) if column.name not in ['_partition', '_offset', '_timestamp', '_key', '_headers'] %}
    {% do columns.append((column.quoted, column.dtype)) %}
  {% endfor %}
  {{ return(columns) }}
{% endmacro %}

{# Returns whether a table has readers, and the same rows as a query or a seed would give it. #}
{% macro millstream_can_keep(table, query, seed=none) %}
  {% if should_full_refresh() or not millstream_readers(millstream_topic(table)) %}
    {{ return(false) }}
  {% endif %}
  {% set new = make_intermediate_relation(table) %}
  {% do run_query('drop table if exists ' ~ new) %}
  {% if seed is none %}
    {% do run_query('create table ' ~ new ~ ' as ' ~ query) %}
  {% else %}
    {% do millstream_load(new, seed) %}
  {% endif %}
  {% set columns = millstream_columns('select * from ' ~ new) %}
  {% set names = columns | map('first') | join(', ') %}
  {% set difference %}
    select 1 from (select {{ names }}, 1 as _side from {{ table }} union all select {{ names }}, -1 from {{ new }}) as sides
    group by {{ names }} having sum(_side) <> 0 limit 1
  {% endset %}
  {% set is_same = columns == millstream_columns('select * from ' ~ table) and run_query(difference) | length == 0 %}
  {% do run_query('drop table ' ~ new) %}
  {{ return(is_same) }}
{% endmacro %}

{% macro millstream_load(table, seed) %}
  {% set columns = [] %}
  {% for name in seed.column_names %}
    {% set type = model.config.column_types.get(name) or adapter.convert_type(seed, loop.index0) %}
    {% do columns.append(adapter.quote_seed_column(name, model.config.get('quote_columns')) ~ ' ' ~ type) %}
  {% endfor %}
  {% do run_query('create table ' ~ table ~ ' (' ~ columns | join(', ') ~ ')') %}
  {% for rows in seed.rows | batch(get_batch_size()) %}
    {% set values = ['(' ~ (['%s'] * columns | length) | join(',') ~ ')'] * rows | length %}
    {% do adapter.add_query('insert into ' ~ table ~ ' values ' ~ values | join(','), bindings=rows | map('list') | sum(start=[]), abridge_sql_log=true) %}
  {% endfor %}
{% endmacro %}

{% macro postgres__drop_view(relation) %}
  drop view if exists {{ relation }}
{% endmacro %}

{% macro postgres__drop_materialized_view(relation) %}
  drop materialized view if exists {{ relation }}
{% endmacro %}

{# TRUNCATE is refused while views read a table without a key, so a changed seed is dropped and created again. #}
{% macro postgres__reset_csv_table(model, full_refresh, old_relation, agate_table) %}
  {% if not millstream_can_keep(old_relation, none, agate_table) %}
    {% do millstream_drop(old_relation) %}
    {{ return(create_csv_table(model, agate_table)) }}
  {% endif %}
{% endmacro %}

{# A seed that was kept has its rows. #}
{% macro postgres__load_csv_rows(model, agate_table) %}
  {% if run_query('select 1 from ' ~ this ~ ' limit 1') | length == 0 %}
    {{ return(dbt.default__load_csv_rows(model, agate_table)) }}
  {% endif %}
{% endmacro %}

{# The catalog has no dependencies between relations. #}
{% macro postgres__get_relations() %}
  {{ return([]) }}
{% endmacro %}
