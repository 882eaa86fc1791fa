// Turns the input of the record filter into an SQL condition. Input that is not a condition searches the records as text.

import useSWR from 'swr'
import { sql } from './api'

const WHERE = /^where\s+/i
const QUOTED = /^'((?:[^']|'')*)'$/
/** Operators, calls and predicates. A word such as "in" or "and" is not enough, because ordinary text has it too. */
const CONDITION = /[=<>~]|^\(*\w+\(|\b(i?like|similar\s+to)\s*['"(%]|\bis\s+(not\s+)?(null|true|false|distinct)\b|\bin\s*\(|\bbetween\s.+\sand\s|^not\s+\S+$/i
/** Columns that are not part of the key or the value. */
const METADATA = ['_partition', '_offset', '_timestamp', '_headers']
const SCALAR = /^(Utf8|LargeUtf8|U?Int|Float|Decimal|Boolean|Date|Time)/

const identifier = (name: string) => `"${name.replaceAll('"', '""')}"`
const literal = (text: string) => `'${text.replaceAll("'", "''")}'`

/** Splits the fields of a struct type, such as `"a": Utf8, "b": List(Int64)`, into names and types. */
function fields(list: string): [string, string][] {
  const found: [string, string][] = []
  let depth = 0
  for (const token of list.matchAll(/"((?:[^"\\]|\\.)*)"(: )?|[()]/g)) {
    if (token[0] === '(') depth += 1
    else if (token[0] === ')' && --depth < 0) break
    else if (depth === 0 && token[2]) found.push([token[1]!.replace(/\\(.)/g, '$1'), list.slice(token.index + token[0].length)])
  }
  return found
}

/** Expressions for the text of a column. SQL cannot cast bytes, maps or lists of structs to text, so those give none. */
function texts(column: string, arrowType: string): string[] {
  const [, container, inner = ''] = /^(?:non-null )?(?:(Struct|List)\((?:non-null )?)?(.*)/s.exec(arrowType)!
  if (container === 'Struct') return fields(inner).flatMap(([name, type]) => texts(`${column}[${literal(name)}]`, type))
  if (container === 'List') return /^(Utf8|U?Int|Float|Boolean)/.test(inner) ? [`array_to_string(${column}, ' ')`] : []
  return SCALAR.test(inner) ? [`CAST(${column} AS TEXT)`] : []
}

/** Condition for records that contain `text`, in any case. Unlike LIKE, `strpos` has no wildcards to escape. */
async function search(topic: string, text: string): Promise<string> {
  const { rows } = await sql(`DESCRIBE ${identifier(topic)}`, 10_000)
  const parts = rows.filter((row) => !METADATA.includes(String(row.column_name))).flatMap((row) => texts(identifier(String(row.column_name)), String(row.data_type)))
  return `strpos(lower(concat_ws(' ', ${parts.join(', ')})), lower(${literal(text)})) > 0`
}

/** `text` is set for a text search. Its `where` is undefined until the columns of the topic are known. */
export function useCondition(topic: string, input: string): { where?: string; text?: string; error?: unknown } {
  const typed = input.trim()
  const quoted = QUOTED.exec(typed)?.[1]?.replaceAll("''", "'")
  const text = quoted ?? (typed === '' || WHERE.test(typed) || CONDITION.test(typed) ? undefined : typed)
  const { data, error } = useSWR(text === undefined ? null : ['search', topic, text], () => search(topic, text!), { revalidateOnFocus: false })
  return text === undefined ? { where: typed.replace(WHERE, '') } : { where: data, text, error }
}
