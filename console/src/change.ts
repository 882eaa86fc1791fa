// A form changes only the fields that its user has edited, so it undoes no change that came in between.

import { send } from './api'
import { succeeded } from './components'

const isObject = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && !Array.isArray(value) && !JSON.isRawJSON?.(value)

/** Returns the JSON pointers of the fields that differ. */
function editedFields(old: unknown, next: unknown, at = ''): string[] {
  if (!isObject(old) || !isObject(next)) return JSON.stringify(old) === JSON.stringify(next) ? [] : [at]
  return Object.keys({ ...old, ...next }).flatMap((key) =>
    editedFields(old[key], next[key], `${at}/${key.replaceAll('~', '~0').replaceAll('/', '~1')}`),
  )
}

/** Returns the parts of a request that create an object, or change the one that the form was opened with. */
export const changeOf = (old: object | undefined, next: object) => ({
  replace: Boolean(old),
  only: old && editedFields(old, next),
})

/** Sends a spec, and shows `done` with the changed fields and all that new code inherits. */
export async function store(path: string, body: object, done: string) {
  const { changes = [], inherits = [] } = await send<{ changes?: { path: string }[]; inherits?: string[] }>(
    'POST',
    path,
    body,
  )
  const fields = changes.map(({ path }) => (path === 'component' ? 'the code' : path))
  succeeded(
    [
      done,
      fields.length > 0 && `Changed: ${fields.join(', ')}.`,
      inherits.length > 0 && `The new code inherits ${inherits.join(', ')}.`,
    ]
      .filter(Boolean)
      .join(' '),
  )
  return true
}
