// Rows of a query as a table.

import { Text } from '@mantine/core'
import { useMemo } from 'react'
import type { Answer } from '../api'
import { DataTable, type Column } from '../components'
import { text } from '../format'
import { approximate } from '../json'

/** Characters of a cell. */
const CELL_MAX = 300

export const columnsOf = (rows: Answer['rows']) => [
  ...new Set(rows.slice(0, 200).flatMap((row) => (row && typeof row === 'object' ? Object.keys(row) : []))),
]

export function Rows({
  rows,
  height,
  empty,
}: {
  rows: Answer['rows'] | undefined
  height: number | string
  empty: string
}) {
  const numbered = useMemo(() => rows?.map((row, at) => ({ at, row })), [rows])
  const columns = columnsOf(rows ?? []).map((column): Column<{ at: number; row: Record<string, unknown> }> => ({
    title: column,
    width: 140,
    cell: ({ row }) => (
      <span className="mono" style={{ whiteSpace: 'nowrap' }}>
        {row[column] == null ? (
          <Text span c="dimmed" size="xs">
            null
          </Text>
        ) : (
          text(row[column]).slice(0, CELL_MAX)
        )}
      </span>
    ),
    by: ({ row }) => approximate(row[column]) ?? text(row[column]),
    right: approximate(rows?.[0]?.[column]) !== null,
  }))
  return (
    <DataTable
      height={height}
      rows={numbered}
      id={({ at }) => String(at)}
      empty={
        <Text p="md" size="sm" c="dimmed">
          {empty}
        </Text>
      }
      columns={[...columns, { title: '', cell: () => null }]}
    />
  )
}
