// The records of a topic: filters, a live tail, a histogram, export, and writing.

import { ActionIcon, Badge, Box, Button, Code, Group, Menu, Modal, NativeSelect, Stack, Text, TextInput, Textarea, Tooltip } from '@mantine/core'
import { useDebouncedCallback, useMediaQuery } from '@mantine/hooks'
import { IconArrowBackUp, IconChartBar, IconDownload, IconFilter, IconHelp, IconPencil, IconPlayerPause, IconPlayerPlay, IconSend, IconX } from '@tabler/icons-react'
import { Fragment, Suspense, lazy, useEffect, useState, type ComponentProps } from 'react'
import { ApiError, send, sql, type Record_ } from '../api'
import { Block, Coloured } from '../code'
import { Card, Empty, Problem, attempt, succeeded } from '../components'
import { useCondition } from '../condition'
import { ago, compacted, exact, measure, moment, pretty, text } from '../format'
import { SHOWN_MAX, address, useRecords } from '../records'
import { link, useQuery } from '../route'
import { markSentBack, wasSentBack } from '../sent-back'
import { useRights } from '../session'

const Chart = lazy(() => import('../chart').then(({ Chart }) => ({ default: Chart })))

/** Characters of a value in the list. A whole value opens with a click. */
const PREVIEW = 400
/** Characters of an opened value. A larger one can be downloaded, but not edited. */
const OPENED = 200_000
/** Delays after which the list is read again when a dead letter was sent back, because it may fail again. */
const RECHECKS_MS = [500, 2000, 5000, 15_000]

const header = (record: Record_, name: string) => record.headers.find(([key]) => key === name)?.[1]

/** Editor for a new record, or for a copy of `from`. */
function Editor({ topic, from, close, sent }: { topic: string; from?: Record_; close: () => void; sent: () => void }) {
  const [key, setKey] = useState(from?.key == null ? '' : text(from.key))
  const [value, setValue] = useState(from ? pretty(from.value) : '{\n  "user": "ada",\n  "amount": 120.5\n}')
  const kept = (from?.headers ?? []).filter(([name]) => !name.startsWith('millstream.'))
  const [headers, setHeaders] = useState(kept.map(([name, value]) => `${name}: ${text(value)}`).join('\n'))
  const [first] = useState({ key, value, headers })
  const write = async () => {
    const pairs = headers.split('\n').map((line) => line.split(/:\s*(.*)/s)).filter(([name]) => name?.trim())
    // Parts without an edit are sent as they came, because text cannot express null or other bytes.
    const record = {
      key: from && key === first.key ? from.key : key || null,
      value: from && value === first.value ? from.value : compacted(value),
      headers: headers === first.headers ? kept : pairs.map(([name, value]) => [name!.trim(), value ?? '']),
    }
    const done = await attempt('write the record', () => send<{ offsets: { partition: number; offset: number }[] }>('POST', `/v1/topics/${encodeURIComponent(topic)}/records`, { records: [record], schema: 'text' }))
    if (!done) return
    succeeded(`Wrote the record to partition ${done.offsets[0]?.partition} at offset ${done.offsets[0]?.offset}.`)
    close()
    sent()
  }
  return (
    <form onSubmit={(event) => { event.preventDefault(); void write() }} onKeyDown={(event) => event.key === 'Enter' && (event.ctrlKey || event.metaKey) && !event.repeat && (event.preventDefault(), event.currentTarget.requestSubmit())}>
      <Stack>
        <TextInput label="Key" description="Empty for none." value={key} onChange={(event) => setKey(event.currentTarget.value)} />
        <Textarea label="Value" description="Ctrl+Enter writes the record." autosize minRows={6} maxRows={18} data-autofocus value={value} onChange={(event) => setValue(event.currentTarget.value)} styles={{ input: { fontFamily: 'var(--mantine-font-family-monospace)', fontSize: 13 } }} />
        <Textarea label="Headers" description="One a line, as name: value." autosize value={headers} onChange={(event) => setHeaders(event.currentTarget.value)} />
        <Button type="submit" leftSection={<IconSend size={16} />}>Write to {topic}</Button>
      </Stack>
    </form>
  )
}

function download(name: string, content: BlobPart, type: string) {
  const url = URL.createObjectURL(new Blob([content], { type }))
  Object.assign(document.createElement('a'), { href: url, download: name }).click()
  URL.revokeObjectURL(url)
}

/** Writes a dead letter to the topic that it came from. */
function SendBack({ topic, record, sent }: { topic: string; record: Record_; sent: () => void }) {
  const to = String(header(record, 'millstream.source.topic'))
  const may = useRights(to)
  const [state, setState] = useState<'sending' | 'sent'>()
  const back = async () => {
    // Another tab may have sent it since this row was drawn.
    if (wasSentBack(topic, record)) return setState('sent')
    setState('sending')
    const done = await attempt('send the record back', async () => {
      // The record is read again as it is stored, because the page shows it decoded.
      const place = { partition: String(record.partition), from: String(record.offset), limit: '1' }
      const stored = await send<Record_>('GET', `/v1/topics/${encodeURIComponent(topic)}/records?${new URLSearchParams(place)}`)
      const headers = stored.headers.filter(([name]) => !name.startsWith('millstream.'))
      return send('POST', `/v1/topics/${encodeURIComponent(to)}/records`, { records: [{ key: stored.key, value: stored.value, headers }] })
    })
    setState(done ? 'sent' : undefined)
    if (!done) return
    markSentBack(topic, record)
    succeeded(`Sent the record back to ${to}. If it fails again, it appears here as a new record.`)
    sent()
  }
  if (!may.write || header(record, 'millstream.omitted') != null) return null
  const isSent = state === 'sent' || wasSentBack(topic, record)
  const label = isSent ? `Sent back to ${to} from this browser` : `Send back to ${to}`
  return <Button size="compact-xs" variant="light" title={label} aria-label={label} disabled={isSent || state === 'sending'} leftSection={<IconArrowBackUp size={14} />} onClick={(event) => { event.stopPropagation(); void back() }}>{isSent ? 'Sent' : 'Send back'}</Button>
}

/** `edit` gets the topic to write to: that of the record, or the origin of a dead letter. */
function Opened({ topic, record, edit }: { topic: string; record: Record_; edit: (to: string) => void }) {
  const value = pretty(record.value)
  const origin = header(record, 'millstream.source.topic')
  const to = origin == null ? topic : String(origin)
  const may = useRights(to)
  return (
    <Box p="sm">
      {origin != null && (
        <Text size="sm" mb="xs">
          <b>{text(header(record, 'millstream.deployment'))}</b> could not process this record of <a className="name-link" href={link(['topics', String(origin)])}>{String(origin)}</a> (partition {text(header(record, 'millstream.source.partition'))}, offset {text(header(record, 'millstream.source.offset'))}): {text(header(record, 'millstream.error'))}
        </Text>
      )}
      <Group gap="xs" mb="xs">
        {may.write && value.length <= OPENED && <Button size="compact-xs" variant="default" leftSection={<IconPencil size={14} />} onClick={() => edit(to)}>{origin == null ? 'Edit and write again' : 'Edit and send back'}</Button>}
        <Button size="compact-xs" variant="default" leftSection={<IconDownload size={14} />} onClick={() => download(`${topic}-${record.partition}-${record.offset}.json`, value, 'application/json')}>Download</Button>
        <Text size="xs" c="dimmed">{moment(record.timestamp)}, partition {record.partition}, offset {exact(record.offset)}</Text>
      </Group>
      {record.headers.length > 0 && (
        <Text size="xs" mb="xs" component="div">
          {record.headers.map(([name, value], at) => <div key={at} className="mono" style={{ overflowWrap: 'anywhere' }}><b>{name}</b>: {text(value).slice(0, 2000)}</div>)}
        </Text>
      )}
      <Block framed height={320} label="Copy the text that is shown" text={value.slice(0, OPENED)} />
      {value.length > OPENED && <Text size="xs" c="dimmed">The first {exact(OPENED)} of {exact(value.length)} characters. Download the record to see all of it.</Text>}
    </Box>
  )
}

/** Number of records over time. Dragging over a range filters the records by it. */
function Histogram({ topic, where, onRange }: { topic: string; where: string; onRange: (from: string, to: string) => void }) {
  const [bins, setBins] = useState<{ times: number[]; counts: number[] }>()
  const [error, setError] = useState<unknown>()
  useEffect(() => {
    const stop = new AbortController()
    const table = `"${topic.replaceAll('"', '""')}"`
    const condition = where ? ` WHERE ${where}` : ''
    const load = async () => {
      const range = (await sql(`SELECT min(_timestamp) AS low, max(_timestamp) AS high FROM ${table}${condition}`, 1, stop.signal)).rows[0]
      const [low, high] = [Date.parse(String(range?.low)), Date.parse(String(range?.high))]
      if (Number.isNaN(low)) return setBins({ times: [], counts: [] })
      const width = Math.max(1, Math.ceil((high - low) / 1000 / 80))
      const found = await sql(`SELECT date_bin(INTERVAL '${width} seconds', _timestamp) AS at, count(*) AS n FROM ${table}${condition} GROUP BY 1 ORDER BY 1`, 2000, stop.signal)
      setBins({ times: found.rows.map((row) => Date.parse(String(row.at)) / 1000), counts: found.rows.map((row) => Number(row.n)) })
    }
    setError(undefined)
    load().catch((error) => !stop.signal.aborted && setError(error))
    return () => stop.abort()
  }, [topic, where])
  if (error) return <Problem title="The histogram cannot be drawn" error={error} />
  if (!bins) return <Text size="sm" c="dimmed" p="md">Counting records…</Text>
  const range = (from: number, to: number) => onRange(new Date(from * 1000).toISOString(), new Date(to * 1000).toISOString())
  return (
    <Suspense>
      <Chart bars height={110} times={bins.times} show={measure} onRange={range} series={[{ label: 'Records', colour: '#12a594', values: bins.counts }]} />
      <Text size="xs" c="dimmed" px="sm">Drag over a range to see its records.</Text>
    </Suspense>
  )
}

const EXAMPLES = [
  ['ada', 'text in the key or the value'],
  ["amount > 100 AND country = 'DE'", 'fields of the schema'],
  ["_value->>'user' = 'ada'", 'a field, without a schema'],
  ["_key LIKE 'order-%'", 'the key'],
  ["array_has(_headers, named_struct('name', 'source', 'value', 'web'))", 'a header'],
  ["_timestamp > now() - interval '1 hour'", 'the time'],
] as const

/** Input for text or an SQL condition, which applies with Enter. */
function Condition({ where, setWhere }: { where: string; setWhere: (where: string) => void }) {
  const [typed, setTyped] = useState(where)
  useEffect(() => setTyped(where), [where])
  const help = (
    <Menu position="bottom-end">
      <Menu.Target><ActionIcon variant="subtle" color="gray" aria-label="Examples of filters"><IconHelp size={16} /></ActionIcon></Menu.Target>
      <Menu.Dropdown maw="94vw">
        <Menu.Label>Text to find, or an SQL condition. Enter applies it.</Menu.Label>
        {EXAMPLES.map(([example, about]) => <Menu.Item key={example} onClick={() => setTyped(example)}><Code>{example}</Code> <Text span size="xs" c="dimmed">{about}</Text></Menu.Item>)}
      </Menu.Dropdown>
    </Menu>
  )
  return (
    <form style={{ flex: '1 1 260px' }} onSubmit={(event) => { event.preventDefault(); setWhere(typed) }}>
      <TextInput aria-label="Filter with an SQL condition" placeholder="Text, or WHERE amount > 100" leftSection={<IconFilter size={15} />} value={typed} onChange={(event) => setTyped(event.currentTarget.value)}
        rightSection={typed ? <ActionIcon variant="subtle" color="gray" aria-label="Clear the filter" onClick={() => { setTyped(''); setWhere('') }}><IconX size={14} /></ActionIcon> : help} />
    </form>
  )
}

/** Input that applies its text after a pause in typing. */
function Settling({ value, apply, ...rest }: { value: string; apply: (value: string) => void } & Omit<ComponentProps<typeof TextInput>, 'value'>) {
  const [typed, setTyped] = useState(value)
  const later = useDebouncedCallback(apply, 350)
  useEffect(() => setTyped(value), [value])
  return <TextInput {...rest} value={typed} onChange={({ currentTarget: { value } }) => { setTyped(value); later(value) }} />
}

const reveal = (row: HTMLElement | null) => row?.scrollIntoView({ block: 'nearest' })

function Rows({ topic, records, edit, sentBack }: { topic: string; records: Record_[]; sentBack: () => void; edit: (to: string, from: Record_) => void }) {
  const [opened, setOpened] = useQuery('open')
  const isDeadLetter = (record: Record_) => header(record, 'millstream.source.topic') != null
  const hasDeadLetters = records.some(isDeadLetter)
  // A cell that spans hidden columns would create them again. The width is that of `.optional` in style.css.
  const isNarrow = useMediaQuery('(max-width: 600px)')
  const columns = isNarrow ? 3 : hasDeadLetters ? 6 : 4
  return (
    <table className="table" style={{ tableLayout: 'fixed' }}>
      <thead>
        <tr>
          <th style={{ width: 204 }} className="optional">Time</th>
          <th style={{ width: isNarrow ? 76 : 100 }} className={hasDeadLetters ? 'optional' : undefined}>Offset</th>
          <th style={{ width: isNarrow ? '22%' : '14%' }}>Key</th>
          <th>Value</th>
          {hasDeadLetters && <><th className="optional">Error</th><th style={{ width: 124 }} /></>}
        </tr>
      </thead>
      <tbody>
        {records.map((record) => {
          const id = `${record.partition}:${record.offset}`
          const toggle = () => setOpened(opened === id ? '' : id)
          return (
            <Fragment key={id}>
              <tr className="clickable" data-open={opened === id} tabIndex={0} onClick={toggle} onKeyDown={(event) => event.key === 'Enter' && event.target === event.currentTarget && toggle()}>
                <td className="mono cut optional" title={ago(record.timestamp)}>{moment(record.timestamp)}</td>
                <td className={`mono cut ${hasDeadLetters ? 'optional' : ''}`} title={`Partition ${record.partition}, offset ${record.offset}`}>{id}</td>
                <td className="mono cut">{text(record.key).slice(0, PREVIEW)}</td>
                <td className="mono cut"><Coloured text={text(record.value).slice(0, PREVIEW)} /></td>
                {hasDeadLetters && (
                  <>
                    <td className="cut optional"><Text span size="xs" c="red">{isDeadLetter(record) && text(header(record, 'millstream.error')).slice(0, PREVIEW)}</Text></td>
                    <td className="right">{isDeadLetter(record) && <SendBack topic={topic} record={record} sent={sentBack} />}</td>
                  </>
                )}
              </tr>
              {opened === id && <tr ref={reveal} style={{ scrollMarginTop: 76 }}><td colSpan={columns} style={{ padding: 0 }}><Opened topic={topic} record={record} edit={(to) => edit(to, record)} /></td></tr>}
            </Fragment>
          )
        })}
      </tbody>
    </table>
  )
}

export function Records({ topic, partitions }: { topic: string; partitions: number }) {
  const [input, setInput] = useQuery('where')
  const condition = useCondition(topic, input)
  const [where, isReady] = [condition.where ?? '', condition.where !== undefined]
  const [key, setKey] = useQuery('key')
  const [since, setSince] = useQuery('since')
  const [until, setUntil] = useQuery('until')
  const [partition, setPartition] = useQuery('partition')
  const [from, setFrom] = useQuery('from')
  const [live, setLive] = useQuery('live')
  const [chart, setChart] = useQuery('histogram')
  const [amount, setAmount] = useState(50)
  const [editing, setEditing] = useState<{ to: string; from?: Record_ }>()
  const filter = { where, key, since, until, partition, from }
  const { records, error: readError, notice, sampled, reload } = useRecords(topic, filter, amount, live === 'yes', isReady)
  const error = condition.error ?? readError
  const isFiltered = input !== '' || Object.values(filter).some(Boolean)
  const isBadFilter = isFiltered && error instanceof ApiError && error.kind === 'invalid'
  const [sentBackAt, setSentBackAt] = useState<number>()
  useEffect(() => {
    const timers = sentBackAt && !live ? RECHECKS_MS.map((delay) => setTimeout(reload, delay)) : []
    return () => timers.forEach(clearTimeout)
  }, [sentBackAt, live, reload])
  const written = () => {
    if (!editing?.from || editing.to === topic) return reload()
    markSentBack(topic, editing.from)
    setSentBackAt(Date.now())
  }
  const may = useRights(topic)
  const choices = [{ value: '', label: 'All partitions' }, ...Array.from({ length: partitions }, (_, at) => ({ value: String(at), label: `Partition ${at}` }))]
  const time = (given: string) => (Number.isNaN(Date.parse(given)) ? given : moment(Date.parse(given)))
  return (
    <Card p={0}>
      <Group p="sm" gap="xs">
        <Condition where={input} setWhere={setInput} />
        <Settling aria-label="Key" placeholder="Key" flex="0 1 100px" value={key} apply={setKey} />
        {partitions > 1 && <NativeSelect aria-label="Partition" data={choices} value={partition} onChange={(event) => setPartition(event.currentTarget.value)} />}
        <Settling aria-label="From offset" placeholder="Offset" inputMode="numeric" flex="0 1 84px" value={from} apply={(next) => { setFrom(next.trim()); setLive(''); setSince('') }} />
        <Tooltip label="Number of records over time"><ActionIcon size={36} variant={chart ? 'filled' : 'default'} aria-label="Histogram" onClick={() => setChart(chart ? '' : 'yes')}><IconChartBar size={17} /></ActionIcon></Tooltip>
        <Menu position="bottom-end">
          <Menu.Target><ActionIcon size={36} variant="default" aria-label="Export"><IconDownload size={17} /></ActionIcon></Menu.Target>
          <Menu.Dropdown>
            <Menu.Item onClick={() => download(`${topic}.jsonl`, (records ?? []).map((record) => JSON.stringify(record)).join('\n'), 'application/x-ndjson')}>These records as JSON lines</Menu.Item>
            <Menu.Item component="a" disabled={!isReady} href={address(topic, filter, {})} download={`${topic}.jsonl`}>All records that match</Menu.Item>
          </Menu.Dropdown>
        </Menu>
        <Button px="sm" variant={live ? 'filled' : 'default'} leftSection={live ? <IconPlayerPause size={16} /> : <IconPlayerPlay size={16} />} onClick={() => { setLive(live ? '' : 'yes'); setFrom('') }}>{live ? 'Pause' : 'Live'}</Button>
        {may.write && <Button px="sm" leftSection={<IconPencil size={16} />} onClick={() => setEditing({ to: topic })}>Write</Button>}
      </Group>
      {chart && isReady && !isBadFilter && <Histogram topic={topic} where={where} onRange={(start, end) => { setSince(start); setUntil(end); setFrom('') }} />}
      {(since || until) && (
        <Group px="sm" py="xs">
          <Badge variant="light" tt="none" rightSection={<ActionIcon size="xs" variant="transparent" aria-label="Clear the range of time" onClick={() => { setSince(''); setUntil('') }}><IconX size={12} /></ActionIcon>}>{since ? time(since) : 'the start'} to {until ? time(until) : 'now'}</Badge>
        </Group>
      )}
      {error !== undefined && <Box px="sm"><Problem title={isBadFilter ? 'The filter is not valid' : 'The records cannot be read'} error={error} /></Box>}
      {isBadFilter && where && condition.text === undefined && <Text size="sm" c="dimmed" px="sm" pb="sm">Text in a condition takes single quotes: <Code>country = 'DE'</Code>. To search for the whole input as text, put it in single quotes.</Text>}
      {condition.text !== undefined && !error && <Text size="xs" c="dimmed" px="sm" pb="xs">Records with “{condition.text}” in the key or the value. With a schema, the search leaves out bytes, maps and lists of objects.</Text>}
      {notice && <Text size="xs" c="orange" px="sm" pb="xs">{notice}</Text>}
      {sampled && <Text size="xs" c="dimmed" px="sm" pb="xs">More records arrive than a page can show, so some are left out. A filter shows those that you look for.</Text>}
      {!records || (error && isFiltered) ? !error && <Text p="md" size="sm" c="dimmed">Reading…</Text> : records.length === 0 ? (
        <Empty title={isFiltered ? 'No record matches' : 'This topic is empty'}>{live ? 'New records appear here as they arrive.' : may.write && 'Write one here, or let a client do it.'}</Empty>
      ) : (
        <div className="scroll" style={{ maxHeight: 'calc(100vh - 270px)', minHeight: 240 }}>
          <Rows topic={topic} records={records} sentBack={() => setSentBackAt(Date.now())} edit={(to, from) => setEditing({ to, from })} />
          {records.length >= amount && amount < SHOWN_MAX && <Group justify="center" p="sm"><Button size="xs" variant="default" onClick={() => setAmount(Math.min(SHOWN_MAX, amount * 4))}>{from ? 'Newer records' : 'Older records'}</Button></Group>}
        </div>
      )}
      <Modal opened={editing !== undefined} onClose={() => setEditing(undefined)} closeOnClickOutside={false} size="lg" title={editing?.from ? 'Edit and write again' : 'Write a record'}>
        {editing && <Editor topic={editing.to} from={editing.from} close={() => setEditing(undefined)} sent={written} />}
      </Modal>
    </Card>
  )
}
