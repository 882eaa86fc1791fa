// One topic: its records, partitions, readers and options.

import {
  ActionIcon, Badge, Box, Button, Code, Group, Menu, Modal, NumberInput, SegmentedControl, Stack, Tabs, Text, TextInput, Textarea, Tooltip,
} from '@mantine/core'
import { useDebouncedValue } from '@mantine/hooks'
import { IconArrowBackUp, IconChartBar, IconDots, IconDownload, IconPencil, IconPlayerPause, IconPlayerPlay, IconSend, IconTrash, IconX } from '@tabler/icons-react'
import { Fragment, Suspense, lazy, useEffect, useRef, useState } from 'react'
import { send, sql, useApi, type Group as ConsumerGroup, type Record_, type TopicDetail } from '../api'
import { Card, DataTable, Empty, Heading, Problem, attempt, confirm, succeeded } from '../components'
import { ago, bytes, compacted, count, exact, many, moment, pretty, text } from '../format'
import { SHOWN_MAX, address, useRecords } from '../records'
import { go, link, useQuery } from '../route'
import { useRights } from '../session'

const Chart = lazy(() => import('../chart').then(({ Chart }) => ({ default: Chart })))

/** Characters of a value in the list. A whole value opens with a click. */
const PREVIEW = 400
/** Characters of an opened value. A larger one can be downloaded. */
const OPENED = 200_000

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
    <form onSubmit={(event) => { event.preventDefault(); void write() }}>
      <Stack>
        <TextInput label="Key" description="Empty for none." value={key} onChange={(event) => setKey(event.currentTarget.value)} />
        <Textarea label="Value" autosize minRows={6} maxRows={18} data-autofocus value={value} onChange={(event) => setValue(event.currentTarget.value)} styles={{ input: { fontFamily: 'var(--mantine-font-family-monospace)', fontSize: 13 } }} />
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

function Opened({ topic, record, edit }: { topic: string; record: Record_; edit: (record: Record_) => void }) {
  const value = pretty(record.value)
  const origin = header(record, 'millstream.source.topic')
  const may = useRights(topic)
  const mayAtOrigin = useRights(origin == null ? null : String(origin))
  const back = async () => {
    const to = String(origin)
    const done = await attempt('send the record back', async () => {
      // The record is read again as it is stored, because the page shows it decoded.
      const place = { partition: String(record.partition), from: String(record.offset), limit: '1' }
      const stored = await send<Record_>('GET', `/v1/topics/${encodeURIComponent(topic)}/records?${new URLSearchParams(place)}`)
      const headers = stored.headers.filter(([name]) => !name.startsWith('millstream.'))
      return send('POST', `/v1/topics/${encodeURIComponent(to)}/records`, { records: [{ key: stored.key, value: stored.value, headers }] })
    })
    if (done) succeeded(`Sent the record back to ${to}.`)
  }
  return (
    <Box p="sm">
      {origin != null && (
        <Text size="sm" mb="xs">
          <b>{text(header(record, 'millstream.deployment'))}</b> could not process this record of <a className="name-link" href={link(['topics', String(origin)])}>{String(origin)}</a> (partition {text(header(record, 'millstream.source.partition'))}, offset {text(header(record, 'millstream.source.offset'))}): {text(header(record, 'millstream.error'))}
        </Text>
      )}
      <Group gap="xs" mb="xs">
        {mayAtOrigin.write && header(record, 'millstream.omitted') == null && <Button size="compact-xs" leftSection={<IconArrowBackUp size={14} />} onClick={back}>Send back to {String(origin)}</Button>}
        {may.write && <Button size="compact-xs" variant="default" leftSection={<IconPencil size={14} />} onClick={() => edit(record)}>Edit and write again</Button>}
        <Button size="compact-xs" variant="default" leftSection={<IconDownload size={14} />} onClick={() => download(`${topic}-${record.partition}-${record.offset}.json`, value, 'application/json')}>Download</Button>
      </Group>
      {record.headers.length > 0 && (
        <Text size="xs" mb="xs" component="div">
          {record.headers.map(([name, value], at) => <div key={at} className="mono" style={{ overflowWrap: 'anywhere' }}><b>{name}</b>: {text(value).slice(0, 2000)}</div>)}
        </Text>
      )}
      <pre className="pre card">{value.slice(0, OPENED)}</pre>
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
      <Chart bars height={110} times={bins.times} show={count} onRange={range} series={[{ label: 'Records', colour: '#12a594', values: bins.counts }]} />
      <Text size="xs" c="dimmed" px="sm">Drag over a range to see its records.</Text>
    </Suspense>
  )
}

function Records({ topic }: { topic: string }) {
  const [where, setWhere] = useQuery('where')
  const [key, setKey] = useQuery('key')
  const [since, setSince] = useQuery('since')
  const [until, setUntil] = useQuery('until')
  const [live, setLive] = useQuery('live')
  const [typed, setTyped] = useState(where)
  const [typedKey, setTypedKey] = useState(key)
  const [settled] = useDebouncedValue(typedKey, 350)
  const [amount, setAmount] = useState(50)
  const [opened, setOpened] = useState<string>()
  const [editing, setEditing] = useState<{ from?: Record_ }>()
  const [chart, setChart] = useState(false)
  const { records, error, sampled, reload } = useRecords(topic, { where, key, since, until }, amount, live === 'yes')
  const may = useRights(topic)
  const first = useRef(true)
  useEffect(() => {
    if (!first.current) setKey(settled)
    first.current = false
  }, [settled, setKey])
  const id = (record: Record_) => `${record.partition}-${record.offset}`
  const clear = () => { setSince(''); setUntil('') }
  return (
    <Card p={0}>
      <Group p="sm" gap="xs" align="flex-end">
        <form style={{ flex: '1 1 260px' }} onSubmit={(event) => { event.preventDefault(); setWhere(typed) }}>
          <TextInput aria-label="Filter with an SQL condition" placeholder="Filter: amount > 100, _value LIKE '%ada%', then Enter" className="mono" value={typed} onChange={(event) => setTyped(event.currentTarget.value)}
            rightSection={typed && <ActionIcon variant="subtle" color="gray" aria-label="Clear the filter" onClick={() => { setTyped(''); setWhere('') }}><IconX size={14} /></ActionIcon>} />
        </form>
        <TextInput aria-label="Key" placeholder="Key" w={140} value={typedKey} onChange={(event) => setTypedKey(event.currentTarget.value)} />
        <Tooltip label="Number of records over time"><ActionIcon size="lg" variant={chart ? 'filled' : 'default'} aria-label="Histogram" onClick={() => setChart(!chart)}><IconChartBar size={17} /></ActionIcon></Tooltip>
        <Button variant={live ? 'filled' : 'default'} leftSection={live ? <IconPlayerPause size={16} /> : <IconPlayerPlay size={16} />} onClick={() => setLive(live ? '' : 'yes')}>{live ? 'Pause' : 'Live'}</Button>
        {may.write && <Button leftSection={<IconPencil size={16} />} onClick={() => setEditing({})}>Write</Button>}
        <Menu position="bottom-end">
          <Menu.Target><ActionIcon size="lg" variant="default" aria-label="Export"><IconDownload size={17} /></ActionIcon></Menu.Target>
          <Menu.Dropdown>
            <Menu.Item onClick={() => download(`${topic}.jsonl`, (records ?? []).map((record) => JSON.stringify(record)).join('\n'), 'application/x-ndjson')}>These records as JSON lines</Menu.Item>
            <Menu.Item component="a" href={address(topic, { where, key, since, until }, {})} download={`${topic}.jsonl`}>All records that match</Menu.Item>
          </Menu.Dropdown>
        </Menu>
      </Group>
      {chart && <Histogram topic={topic} where={where} onRange={(from, to) => { setSince(from); setUntil(to) }} />}
      {(since || until) && <Group px="sm" pb="xs" gap="xs"><Badge variant="light" rightSection={<IconX size={12} style={{ cursor: 'pointer' }} onClick={clear} />}>{since && moment(Date.parse(since) || 0)} to {until ? moment(Date.parse(until) || 0) : 'now'}</Badge></Group>}
      {error !== undefined && <Box px="sm"><Problem title="The records cannot be read" error={error} /></Box>}
      {sampled && <Text size="xs" c="dimmed" px="sm">More records arrive than a page can show, so some are left out. A filter shows those that you look for.</Text>}
      {!records ? !error && <Text p="md" size="sm" c="dimmed">Reading…</Text> : records.length === 0 ? (
        <Empty title={where || key || since ? 'No record matches' : 'This topic is empty'}>{live ? 'New records appear here as they arrive.' : may.write && 'Write one here, or let a client do it.'}</Empty>
      ) : (
        <div className="scroll" style={{ maxHeight: 'calc(100vh - 330px)', minHeight: 240 }}>
          <table className="table" style={{ tableLayout: 'fixed' }}>
            <thead><tr><th style={{ width: 212 }} className="optional">Time</th><th style={{ width: 112 }}>Offset</th><th style={{ width: '17%' }}>Key</th><th>Value</th></tr></thead>
            <tbody>
              {records.map((record) => (
                <Fragment key={id(record)}>
                  <tr className="clickable" data-open={opened === id(record)} tabIndex={0} onClick={() => setOpened(opened === id(record) ? undefined : id(record))} onKeyDown={(event) => event.key === 'Enter' && setOpened(opened === id(record) ? undefined : id(record))}>
                    <td className="mono cut optional" title={ago(record.timestamp)}>{moment(record.timestamp)}</td>
                    <td className="mono cut" title={`Partition ${record.partition}, offset ${record.offset}`}>{record.partition}:{record.offset}</td>
                    <td className="mono cut">{text(record.key).slice(0, PREVIEW)}</td>
                    <td className="mono cut">{text(record.value).slice(0, PREVIEW)}</td>
                  </tr>
                  {opened === id(record) && <tr><td colSpan={4} style={{ padding: 0 }}><Opened topic={topic} record={record} edit={(from) => setEditing({ from })} /></td></tr>}
                </Fragment>
              ))}
            </tbody>
          </table>
          {records.length >= amount && amount < SHOWN_MAX && <Group justify="center" p="sm"><Button size="xs" variant="default" onClick={() => setAmount(Math.min(SHOWN_MAX, amount * 4))}>Older records</Button></Group>}
        </div>
      )}
      <Modal opened={editing !== undefined} onClose={() => setEditing(undefined)} size="lg" title={editing?.from ? 'Edit and write again' : 'Write a record'}>
        {editing && <Editor topic={topic} from={editing.from} close={() => setEditing(undefined)} sent={reload} />}
      </Modal>
    </Card>
  )
}

function Readers({ topic }: { topic: string }) {
  const groups = useApi<ConsumerGroup[]>('/v1/groups', 5000)
  const rows = groups.data?.filter((group) => Object.hasOwn(group.topics, topic)).map((group) => ({ group, lag: group.topics[topic]! }))
  return (
    <Card p={0}>
      <DataTable rows={rows} id={({ group }) => group.group} empty={<Empty title="No consumer group reads this topic" />} columns={[
        { title: 'Group', cell: ({ group }) => <a className="name-link" href={link(['groups', group.group])}>{group.group}</a>, by: ({ group }) => group.group },
        { title: 'State', cell: ({ group }) => group.state, by: ({ group }) => group.state },
        { title: 'Behind', cell: ({ lag }) => `${count(lag)} records`, by: ({ lag }) => lag, right: true },
      ]} />
    </Card>
  )
}

function Partitions({ topic }: { topic: TopicDetail }) {
  return (
    <Card p={0}>
      <DataTable rows={topic.partition_details} id={(one) => String(one.partition)} empty={null} columns={[
        { title: 'Partition', cell: (one) => one.partition, by: (one) => one.partition },
        { title: 'Leader', cell: (one) => (one.leader < 0 ? <Badge color="red" variant="light">none</Badge> : `node ${one.leader}`), by: (one) => one.leader },
        { title: 'In sync', cell: (one) => (one.replicas && one.isr ? <Text span size="sm" c={one.isr.length < one.replicas.length ? 'red' : undefined}>{one.isr.join(', ')} of {one.replicas.join(', ')}</Text> : `node ${one.leader}`), optional: true },
        { title: 'First offset', cell: (one) => exact(one.log_start), by: (one) => one.log_start ?? 0, right: true },
        { title: 'End offset', cell: (one) => exact(one.high_watermark), by: (one) => one.high_watermark ?? 0, right: true },
        { title: 'Size', cell: (one) => bytes(one.bytes), by: (one) => one.bytes ?? 0, right: true, optional: true },
      ]} />
    </Card>
  )
}

function Options({ topic, changed }: { topic: TopicDetail; changed: () => void }) {
  const [name, setName] = useState('')
  const [value, setValue] = useState('')
  const [partitions, setPartitions] = useState<string | number>(topic.partitions)
  const path = `/v1/topics/${encodeURIComponent(topic.name)}`
  const may = useRights(topic.name)
  const alter = async (body: unknown, said: string) => {
    if (await attempt('change the topic', () => send('PATCH', path, body))) {
      succeeded(said)
      changed()
    }
  }
  return (
    <Stack>
      <Card title="Options that are set for this topic" p={0}>
        <DataTable rows={Object.entries(topic.configs)} id={([name]) => name} empty={<Empty title="All options have their defaults" />} columns={[
          { title: 'Option', cell: ([name]) => <Code>{name}</Code>, by: ([name]) => name },
          { title: 'Value', cell: ([, value]) => <Code>{value}</Code> },
          { title: '', cell: ([name]) => may.alter_configs && <Button size="compact-xs" variant="subtle" color="gray" onClick={() => alter({ configs: { [name]: null } }, `${name} has its default again.`)}>Restore default</Button>, right: true },
        ]} />
        {may.alter_configs && (
          <form onSubmit={(event) => { event.preventDefault(); void alter({ configs: { [name]: value } }, `Set ${name} to ${value}.`) }}>
            <Group p="sm" align="flex-end">
              <TextInput label="Option" placeholder="retention.ms" required value={name} onChange={(event) => setName(event.currentTarget.value)} />
              <TextInput label="Value" placeholder="86400000" required value={value} onChange={(event) => setValue(event.currentTarget.value)} />
              <Button type="submit" variant="default">Set</Button>
            </Group>
          </form>
        )}
      </Card>
      {may.alter && (
        <Card title="Partitions">
          <Group align="flex-end">
            <NumberInput description="Partitions can be added, but not removed. Keys may move to other partitions." min={topic.partitions} value={partitions} onChange={setPartitions} />
            <Button variant="default" disabled={Number(partitions) <= topic.partitions} onClick={() => alter({ partitions: Number(partitions) }, `${topic.name} has ${partitions} partitions.`)}>Add partitions</Button>
          </Group>
        </Card>
      )}
    </Stack>
  )
}

export default function Topic({ name }: { name: string }) {
  const topic = useApi<TopicDetail>(`/v1/topics/${encodeURIComponent(name)}`)
  const may = useRights(name)
  const [tab, setTab] = useQuery('tab', 'records')
  if (topic.error && !topic.data) return <Problem title={`The topic ${name} cannot be shown`} error={topic.error} />
  const remove = () => confirm({
    title: `Delete ${name}?`, typed: name, label: 'Delete the topic',
    children: <>All its records are deleted: {exact(topic.data?.records)}. This cannot be undone.</>,
    action: async () => {
      if ((await attempt('delete the topic', () => send('DELETE', `/v1/topics/${encodeURIComponent(name)}`).then(() => true)))) {
        succeeded(`Deleted ${name}.`)
        go('#/topics')
      }
    },
  })
  const data = topic.data
  return (
    <>
      <Heading title={name} about={data && `${many(data.records, 'record')}, ${bytes(data.bytes)} on disk, ${many(data.partitions, 'partition')}, ${data.cleanup_policy}${data.cold ? ', cold storage' : ''}`}>
        <Button size="xs" variant="default" onClick={() => go(link(['sql'], { q: `SELECT * FROM "${name.replaceAll('"', '""')}" LIMIT 100` }))}>Query with SQL</Button>
        {may.delete && (
          <Menu position="bottom-end">
            <Menu.Target><ActionIcon variant="default" size={30} aria-label="More"><IconDots size={16} /></ActionIcon></Menu.Target>
            <Menu.Dropdown><Menu.Item color="red" leftSection={<IconTrash size={15} />} onClick={remove}>Delete topic</Menu.Item></Menu.Dropdown>
          </Menu>
        )}
      </Heading>
      <SegmentedControl hiddenFrom="xs" mb="sm" fullWidth value={tab} onChange={setTab} data={['records', 'readers', 'partitions', 'options']} />
      <Tabs value={tab} onChange={(value) => setTab(value ?? 'records')} keepMounted={false}>
        <Tabs.List mb="sm" visibleFrom="xs">
          <Tabs.Tab value="records">Records</Tabs.Tab>
          <Tabs.Tab value="readers">Readers</Tabs.Tab>
          <Tabs.Tab value="partitions">Partitions</Tabs.Tab>
          <Tabs.Tab value="options">Options</Tabs.Tab>
        </Tabs.List>
        <Tabs.Panel value="records"><Records topic={name} /></Tabs.Panel>
        <Tabs.Panel value="readers"><Readers topic={name} /></Tabs.Panel>
        <Tabs.Panel value="partitions">{data && <Partitions topic={data} />}</Tabs.Panel>
        <Tabs.Panel value="options">{data && <Options key={data.partitions} topic={data} changed={() => void topic.mutate()} />}</Tabs.Panel>
      </Tabs>
    </>
  )
}
