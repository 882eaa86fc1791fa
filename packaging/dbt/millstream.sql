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
  {% if existing and (drops_first or existing.type != type) %}
    {# A query that fails must leave the old relation. #}
    {% do run_query('explain analyze ' ~ sql) %}
    {% do adapter.drop_relation(existing) %}
  {% endif %}
  {% call statement('main') %}
    {{ create }} {{ relation }} {% if options %} with ({{ options | join(', ') }}) {% endif %} as {{ sql }}
  {% endcall %}
  {{ run_hooks(post_hooks, inside_transaction=true) }}
  {% do adapter.commit() %}
  {{ run_hooks(post_hooks, inside_transaction=false) }}
  {{ return({'relations': [relation]}) }}
{% endmacro %}

{% macro postgres__drop_view(relation) %}
  drop view if exists {{ relation }}
{% endmacro %}

{% macro postgres__drop_materialized_view(relation) %}
  drop materialized view if exists {{ relation }}
{% endmacro %}

{# There is no TRUNCATE, so a seed is dropped and created again. #}
{% macro postgres__reset_csv_table(model, full_refresh, old_relation, agate_table) %}
  {{ return(dbt.default__reset_csv_table(model, true, old_relation, agate_table)) }}
{% endmacro %}

{# The catalog has no dependencies between relations. #}
{% macro postgres__get_relations() %}
  {{ return([]) }}
{% endmacro %}
