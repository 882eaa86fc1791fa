// Reads the records of a topic for a page.

import { useCallback, useEffect, useState } from 'react'
import { ApiError, lines, request, type Record_ } from './api'
import { text } from './format'

/** Records that the page keeps at most. A live tail drops the oldest. */
export const SHOWN_MAX = 500
/** Characters of values that the page keeps at most. */
const CHARACTERS_MAX = 50_000_000

export interface Filter {
  where: string
  text: string
  key: string
  since: string
  until: string
  partition: string
  /** The function whose outputs are shown in place of the records. */
  function: string
  /** Offset from which records are read forwards. Without it, the newest ones are read. */
  from: string
}

export function address(topic: string, filter: Partial<Filter>, more: Record<string, string>): string {
  const set = Object.entries({ decode: 'text', ...filter, ...more }).filter(([, value]) => value !== '')
  return `/v1/topics/${encodeURIComponent(topic)}/records?${new URLSearchParams(set)}`
}

function bounded(records: Record_[]): Record_[] {
  let characters = 0
  return records
    .slice(0, SHOWN_MAX)
    .filter((record, at) => (characters += text(record.value).length) < CHARACTERS_MAX || at === 0)
}

/**
 * The newest records that match, and with `live` every further one as it arrives. A tail that breaks, or gets more records than a page can
 * show, starts again at the newest records.
 */
export function useRecords(topic: string, filter: Filter, amount: number, live: boolean) {
  live &&= !filter.from
  const [records, setRecords] = useState<Record_[]>()
  const [error, setError] = useState<unknown>()
  const [notice, setNotice] = useState<string>()
  const [sampledPath, setSampledPath] = useState<string>()
  const [round, setRound] = useState(0)
  const reload = useCallback(() => setRound((now) => now + 1), [])
  const path = address(topic, filter, {
    dead_letters: filter.function ? '' : 'true',
    ...(filter.from ? { limit: String(amount) } : { last: String(amount), follow: live ? 'true' : '' }),
  })
  useEffect(() => {
    const stop = new AbortController()
    let found: Record_[] = []
    let arrived = -amount
    let drawing: number | undefined
    let retrying: number | undefined
    const retry = () => {
      retrying ??= window.setTimeout(reload, 1500)
    }
    const take = (more: unknown[]) => {
      const failed = (more.at(-1) as { error?: { kind: string; message: string } }).error
      if (failed) throw new ApiError(failed.kind, failed.message, 200)
      const said = (more as { notice?: { message: string }; warning?: string }[])
        .map((line) => line.warning ?? line.notice?.message)
        .findLast(Boolean)
      if (said) setNotice(said)
      const next = (more as Record_[]).filter((line) => 'offset' in line)
      found = bounded(filter.from ? [...found, ...next] : [...next.reverse(), ...found])
      arrived += next.length
      if (!live || arrived <= SHOWN_MAX) return
      setSampledPath(path)
      stop.abort()
      retry()
    }
    const load = async () => {
      const response = await request('GET', path, undefined, stop.signal)
      setError(undefined)
      setNotice(undefined)
      if (live)
        drawing = window.setInterval(() => {
          arrived = Math.min(arrived, 0)
          setRecords(found)
        }, 250)
      await lines(response, take)
      setRecords(found)
      if (live && !filter.until) retry()
    }
    load().catch((failed) => {
      if (stop.signal.aborted) return
      const isRefused = failed instanceof ApiError && failed.status !== 0
      if (isRefused) setError(failed)
      if (isRefused && failed.kind === 'invalid') {
        setRecords(undefined)
        setNotice(undefined)
      }
      if (!isRefused || failed.status === 503 || (live && failed.status === 200)) retry()
    })
    return () => {
      clearInterval(drawing)
      clearTimeout(retrying)
      stop.abort()
    }
  }, [path, amount, live, filter.until, filter.from, round, reload])
  return { records, error, notice, sampled: sampledPath === path, reload }
}
