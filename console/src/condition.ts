// Tells an SQL condition from text to search for, in the input of the record filter.

const WHERE = /^where\s+/i
const QUOTED = /^'((?:[^']|'')*)'$/
/** Operators, calls and predicates. A word such as "in" or "and" is not enough, because ordinary text has it too. */
const CONDITION =
  /[=<>~]|^\(*\w+\(|\b(i?like|similar\s+to)\s*['"(%]|\bis\s+(not\s+)?(null|true|false|distinct)\b|\bin\s*\(|\bbetween\s.+\sand\s|^not\s+\S+$/i

/** At most one of the two is not empty. */
export function parseFilter(input: string): { where: string; text: string } {
  const typed = input.trim()
  const quoted = QUOTED.exec(typed)?.[1]?.replaceAll("''", "'")
  if (quoted !== undefined) return { where: '', text: quoted }
  return WHERE.test(typed) || CONDITION.test(typed)
    ? { where: typed.replace(WHERE, ''), text: '' }
    : { where: '', text: typed }
}
