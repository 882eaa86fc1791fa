// Differences between two texts, line by line.

export type Line = { change: 'same' | 'added' | 'removed'; text: string }

/** Cells of the table of common subsequences. Larger differences are shown as one removal and one addition. */
const CELLS_MAX = 16_000_000

/** A comma at the end of a line is no change, because JSON adds one to the line before a new last field. */
const essence = (line: string) => line.replace(/,$/, '')

export function diff(before: string, after: string): Line[] {
  const [older, newer] = [before.split('\n'), after.split('\n')]
  const [left, right] = [older.map(essence), newer.map(essence)]
  const lines = (change: Line['change'], texts: string[]) => texts.map((text) => ({ change, text }))
  let start = 0
  while (start < left.length && left[start] === right[start]) start += 1
  let end = 0
  while (start + end < Math.min(left.length, right.length) && left.at(-1 - end) === right.at(-1 - end)) end += 1
  const [rows, columns] = [left.length - start - end, right.length - start - end]
  const found = lines('same', newer.slice(0, start))
  let [row, column] = [0, 0]
  if (rows * columns <= CELLS_MAX) {
    const common = Array.from({ length: rows + 1 }, () => new Uint16Array(columns + 1))
    const isSame = (row: number, column: number) => left[start + row] === right[start + column]
    for (let i = rows - 1; i >= 0; i -= 1) {
      for (let j = columns - 1; j >= 0; j -= 1)
        common[i]![j] = isSame(i, j) ? common[i + 1]![j + 1]! + 1 : Math.max(common[i + 1]![j]!, common[i]![j + 1]!)
    }
    while (row < rows && column < columns) {
      const change = isSame(row, column)
        ? 'same'
        : common[row + 1]![column]! >= common[row]![column + 1]!
          ? 'removed'
          : 'added'
      found.push({ change, text: change === 'removed' ? older[start + row]! : newer[start + column]! })
      if (change !== 'added') row += 1
      if (change !== 'removed') column += 1
    }
  }
  return [
    ...found,
    ...lines('removed', older.slice(start + row, start + rows)),
    ...lines('added', newer.slice(start + column, start + columns)),
    ...lines('same', newer.slice(start + columns)),
  ]
}
