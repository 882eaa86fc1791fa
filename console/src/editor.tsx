// Editor of SQL and scripts. It is a file of its own, which only the pages that need it load.

import { useComputedColorScheme } from '@mantine/core'
import { javascript } from '@codemirror/lang-javascript'
import { PostgreSQL, sql } from '@codemirror/lang-sql'
import { Compartment, EditorState, Prec, Transaction } from '@codemirror/state'
import { oneDark } from '@codemirror/theme-one-dark'
import { EditorView, keymap } from '@codemirror/view'
import { basicSetup } from 'codemirror'
import { useEffect, useRef } from 'react'
import type { Table } from './pages/sql-tables'

/** A new `value` is not an edit. Reporting it back would change its line endings. */
const isEdit = (one: Transaction) => one.docChanged && !one.annotation(Transaction.remote)
const syntax = new Compartment()
const dialect = (tables: Table[] = []) =>
  sql({
    dialect: PostgreSQL,
    schema: Object.fromEntries(tables.map(({ name, columns }) => [name, columns.map((column) => column.name)])),
    upperCaseKeywords: true,
  })

/** Without `change`, the text is read-only. Ctrl+Enter calls `run`. */
export default function Editor({
  label,
  language,
  value,
  change,
  run,
  tables,
}: {
  label: string
  language: 'sql' | 'js' | 'ts'
  tables?: Table[]
  value: string
  change?: (value: string) => void
  run?: () => void
}) {
  const frame = useRef<HTMLDivElement>(null)
  const view = useRef<EditorView>(null)
  const dark = useComputedColorScheme('light') === 'dark'
  const latest = useRef({ change, run })
  latest.current = { change, run }
  const start = useRef(value)
  useEffect(() => {
    const made = new EditorView({
      parent: frame.current!,
      state: EditorState.create({
        doc: view.current?.state.doc ?? start.current,
        extensions: [
          Prec.highest(keymap.of([{ key: 'Mod-Enter', run: () => (latest.current.run?.(), true) }])),
          basicSetup,
          syntax.of([]),
          EditorState.readOnly.of(!latest.current.change),
          EditorView.lineWrapping,
          EditorView.updateListener.of(
            (update) => update.transactions.some(isEdit) && latest.current.change?.(update.state.doc.toString()),
          ),
          EditorView.contentAttributes.of({ 'aria-label': label }),
          dark ? oneDark : [],
        ],
      }),
    })
    view.current = made
    return () => made.destroy()
  }, [dark])
  useEffect(
    () =>
      view.current?.dispatch({
        effects: syntax.reconfigure(
          language === 'sql' ? dialect(tables) : javascript({ typescript: language === 'ts' }),
        ),
      }),
    [language, tables, dark],
  )
  useEffect(() => {
    const shown = view.current
    if (shown && !shown.state.doc.eq(shown.state.toText(value)))
      shown.dispatch({
        changes: { from: 0, to: shown.state.doc.length, insert: value },
        annotations: Transaction.remote.of(true),
      })
  }, [value])
  return <div ref={frame} className="editor" />
}
