#!/bin/sh
# A Singer tap with one row, which has its settings. After the row it does what its setting `act` names.
# Tests start it through a link, and it leaves its notes beside that link.
notes=$(dirname "$0")
echo "$*" >>"$notes/starts"
schema='{"type":"object","properties":{"id":{"type":"integer"},"config":{"type":"object"}}}'
case "$*" in
--about*)
    exec tr -d '\n' <<'END'
{"name": "tap", "capabilities": ["about", "catalog", "discover", "state"], "settings": {
  "type": "object", "required": ["account", "region"], "properties": {
    "account": {"type": "string", "description": "The <b>name</b> of the account."},
    "region": {"type": "string", "enum": ["eu", "us", null], "default": "eu"},
    "key": {"type": ["string", "null"], "secret": true},
    "login": {"type": "object", "properties": {"user": {"type": "string"}, "pin": {"type": "string", "airbyte_secret": true}}},
    "method": {"oneOf": [{"type": "object", "properties": {"kind": {"const": "a"}}}, {"type": "object"}]},
    "level": {"type": "integer", "enum": [1, 2]},
    "tree": {"$ref": "#/$defs/tree"},
    "act": {"type": "string"}},
  "$defs": {"tree": {"type": "object", "required": true, "properties": {"child": {"$ref": "#/$defs/tree"}}}}}}
END
    ;;
*--discover*)
    exec echo '{"streams":[{"tap_stream_id":"rows","stream":"rows","key_properties":["id"],"schema":'"$schema"'}]}'
    ;;
esac
config=$(tr -d '\n' <"$2")
echo '{"type":"SCHEMA","stream":"rows","key_properties":["id"],"schema":'"$schema"'}'
printf '{"type":"RECORD","stream":"rows","record":{"id":1,"config":%s}}\n' "$config"
echo '{"type":"STATE","value":{}}'

case $(printf %s "$config" | sed -n 's/.*"act": *"\([a-z-]*\)".*/\1/p') in
spawn)
    # Only the first run starts processes, and notes its folder, its guard, itself and them.
    mkdir "$notes/first" 2>/dev/null || exit 0
    trap '' HUP INT TERM
    sleeper='echo $$ >>"$0"; exec sleep 1000'
    sh -c "$sleeper" "$notes/first/children" &
    env -i sh -c "$sleeper" "$notes/first/children" &
    (setsid sh -c "$sleeper" "$notes/first/children" &)
    (setsid env -i sh -c "$sleeper" "$notes/first/disguised" &)
    mkdir -p cache/deep && cp "$2" cache/deep/copy
    until [ -s "$notes/first/disguised" ] && [ "$(wc -l <"$notes/first/children")" = 3 ]; do sleep 0.05; done 2>/dev/null
    echo "$HOME $PPID $$" $(cat "$notes/first/disguised" "$notes/first/children") >"$notes/first/next"
    mv "$notes/first/next" "$notes/first/run"
    until [ -e "$notes/first/exit" ]; do sleep 0.05; done
    ;;
hang)
    echo $$ >>"$notes/hanging"
    exec sleep 1000
    ;;
tell)
    printf 'my settings are %s\n' "$config" | tee /dev/stderr
    exit 3
    ;;
long-line) exec cat /dev/zero ;;
half-line) printf '{"type":"RECORD","stream":"rows","rec' && kill -9 $$ ;;
flood-stderr)
    yes 'a line of a log' | head -n 100000 >&2
    head -c 20000000 /dev/zero >&2
    printf '\nthe last words\n' >&2
    exit 4
    ;;
grow) (head -c 300000000 /dev/zero && sleep 1000) | tail -c 300000000 ;;
esac
