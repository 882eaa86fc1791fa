// One sentence of health, then traffic, the groups that are furthest behind, failed work, disks and nodes.

import { Alert, Anchor, Button, Code, Grid, Group, List, SimpleGrid, Skeleton, Stack, Text } from '@mantine/core'
import { IconCircleCheck, IconCircleX } from '@tabler/icons-react'
import { Suspense, lazy } from 'react'
import { KINDS, errorText, useApi, type Broker, type Deployment, type Group as ConsumerGroup, type GroupDetail, type Kind, type Record_, type Topic, type Traffic } from '../api'
import { Card, Empty, Heading, Problem, State, attempt, succeeded } from '../components'
import { send } from '../api'
import { ago, bytes, count, many, rate } from '../format'
import { address } from '../records'
import { go, link } from '../route'
import { useRights, useSession } from '../session'

const Chart = lazy(() => import('../chart').then(({ Chart }) => ({ default: Chart })))

/** Something that needs a person, with the page that helps. */
interface Need {
  text: string
  to: string
}

export function useDeployments() {
  const lists = {
    functions: useApi<Deployment[]>('/v1/functions'),
    streams: useApi<Deployment[]>('/v1/streams'),
    connectors: useApi<Deployment[]>('/v1/connectors'),
    rules: useApi<Deployment[]>('/v1/rules'),
  }
  const all = KINDS.flatMap((kind) => (lists[kind].data ?? []).map((one) => ({ ...one, kind })))
  return { all, loaded: KINDS.every((kind) => lists[kind].data) }
}

function Figure({ label, value, note }: { label: string; value: string; note?: string }) {
  return (
    <Card>
      <Text size="xs" c="dimmed" fw={600}>{label}</Text>
      <Text size="xl" fw={700} style={{ fontVariantNumeric: 'tabular-nums' }}>{value}</Text>
      <Text size="xs" c="dimmed">{note ?? '\u00a0'}</Text>
    </Card>
  )
}

function Health({ needs }: { needs: Need[] }) {
  if (needs.length === 0) {
    return <Alert color="teal" icon={<IconCircleCheck />} title="All is well" mb="md">The node serves clients, and nothing has failed.</Alert>
  }
  return (
    <Alert color="red" icon={<IconCircleX />} title={needs.length === 1 ? 'One thing needs you' : `${needs.length} things need you`} mb="md">
      <List size="sm">{needs.slice(0, 8).map((need) => <List.Item key={need.text}><Anchor href={need.to} size="sm">{need.text}</Anchor></List.Item>)}</List>
    </Alert>
  )
}

function useNeeds(brokers: Broker[] | undefined, deployments: (Deployment & { kind: Kind })[], traffic: Traffic | undefined): Need[] {
  const failed = deployments.filter((one) => one.state === 'failed' || errorText(one.error)).map((one) => ({
    text: `${one.name} ${one.state === 'failed' ? 'has failed' : 'is retrying'}: ${errorText(one.error) ?? 'open it to see why'}`,
    to: link([one.kind, one.name]),
  }))
  const away = (brokers ?? []).filter((broker) => broker.fenced).map((broker) => ({ text: `Node ${broker.node} is not part of the cluster now`, to: '#/cluster' }))
  const full = (traffic?.disk ?? [])
    .filter((disk) => disk.free_bytes < 0.05 * (disk.free_bytes + disk.used_bytes))
    .map((disk) => ({ text: `The disk of ${disk.folder} is almost full: ${bytes(disk.free_bytes)} left`, to: '#/topics' }))
  return [...away, ...full, ...failed]
}

/** Free space, and how long it lasts at the rate of the last hour if retention deletes nothing. */
function room({ disk, history }: Traffic): string | undefined {
  if (!disk[0]) return undefined
  const perDay = (86_400 * history.reduce((sum, point) => sum + point[2], 0)) / history.length
  const days = Math.floor(disk[0].free_bytes / perDay)
  return `${bytes(disk[0].free_bytes)} free${days < 365 ? `, ${days < 1 ? 'under a day' : many(days, 'day')} of writes` : ''}`
}

/** Lag in time: the age of the next record in the partition where the group is furthest behind. */
function NextRecord({ group }: { group: string }) {
  const detail = useApi<GroupDetail>(`/v1/groups/${encodeURIComponent(group)}`, 10_000)
  const worst = detail.data?.offsets.toSorted((a, b) => (b.lag ?? 0) - (a.lag ?? 0))[0]
  const may = useRights(worst?.topic ?? null)
  const path = worst && may.read ? address(worst.topic, {}, { partition: String(worst.partition), from: String(worst.offset), limit: '1' }) : null
  const time = useApi<Record_ | null>(path, 0).data?.timestamp
  return time ? <Text span size="sm" c="dimmed">next is from {ago(time)}</Text> : null
}

/** First steps on a node without data. */
function FirstSteps({ address }: { address: string }) {
  const write = async () => {
    const record = { records: [{ key: 'ada', value: { user: 'ada', amount: 120.5 } }] }
    const written = await attempt('write a record', async () => {
      await send('POST', '/v1/topics', { name: 'orders', partitions: 3 }).catch(() => undefined)
      return send('POST', '/v1/topics/orders/records', record)
    })
    if (written) {
      succeeded('Wrote a record to the new topic orders.')
      go('#/topics/orders')
    }
  }
  return (
    <Card title="This node has no data yet">
      <Grid>
        <Grid.Col span={{ base: 12, md: 4 }}>
          <Text fw={600} size="sm">Write a first record</Text>
          <Text size="sm" c="dimmed" mb="xs">Creates the topic orders with one record.</Text>
          <Button size="xs" onClick={write}>Write a record</Button>
        </Grid.Col>
        <Grid.Col span={{ base: 12, md: 4 }}>
          <Text fw={600} size="sm">Connect your clients</Text>
          <Text size="sm" c="dimmed" mb="xs">Any Kafka client works with this setting.</Text>
          <Code block>bootstrap.servers={address}</Code>
        </Grid.Col>
        <Grid.Col span={{ base: 12, md: 4 }}>
          <Text fw={600} size="sm">See it with real data</Text>
          <Text size="sm" c="dimmed" mb="xs">Loads a year of flights on a node of its own.</Text>
          <Code block>millstream demo --keep</Code>
        </Grid.Col>
      </Grid>
    </Card>
  )
}

export function Overview() {
  const brokers = useApi<Broker[]>('/v1/cluster')
  const topics = useApi<Topic[]>('/v1/topics')
  const groups = useApi<ConsumerGroup[]>('/v1/groups', 5000)
  const traffic = useApi<Traffic>('/v1/traffic', 5000)
  const { all: deployments, loaded } = useDeployments()
  const { user } = useSession()
  const needs = useNeeds(brokers.data, deployments, traffic.data)
  if (topics.error && !topics.data) return <Problem title="The overview cannot be loaded" error={topics.error} />
  if (!topics.data || !loaded) return <Stack>{[70, 90, 220].map((height) => <Skeleton key={height} height={height} />)}</Stack>
  const own = topics.data.filter((topic) => !topic.internal)
  const behind = (groups.data ?? []).filter((group) => group.lag > 0).sort((a, b) => b.lag - a.lag).slice(0, 6)
  const history = traffic.data?.history ?? []
  const now = (of: 'records_in' | 'bytes_in') => traffic.data && Object.values(traffic.data.topics).reduce((sum, rates) => sum + rates[of], 0)
  return (
    <>
      <Heading title="Overview" />
      <Health needs={needs} />
      {own.length === 0 && user.creates_topics && <FirstSteps address={brokers.data?.[0]?.address ?? 'localhost:9092'} />}
      <SimpleGrid cols={{ base: 2, md: 4 }} spacing="md" my="md">
        <Figure label="RECORDS IN" value={rate(now('records_in'))} note={`${bytes(now('bytes_in'))}/s written`} />
        <Figure label="TOPICS" value={count(own.length)} note={many(own.reduce((sum, topic) => sum + topic.records, 0), 'record')} />
        <Figure label="ON DISK" value={bytes(topics.data.reduce((sum, topic) => sum + topic.bytes, 0))} note={traffic.data && room(traffic.data)} />
        <Figure label="NODES" value={count(brokers.data?.length)} note={(brokers.data ?? []).some((one) => one.fenced) ? 'some are away' : 'all are here'} />
      </SimpleGrid>
      {user.sees_cluster && (
        <SimpleGrid cols={{ base: 1, md: 2 }} spacing="md" mb="md">
          <Card title="Records written per second, last hour">
            <Suspense fallback={<Skeleton height={170} />}>
              <Chart times={history.map((point) => point[0])} show={count} series={[{ label: 'Records', colour: '#12a594', values: history.map((point) => point[1]) }]} />
            </Suspense>
          </Card>
          <Card title="Bytes per second, last hour">
            <Suspense fallback={<Skeleton height={170} />}>
              <Chart times={history.map((point) => point[0])} show={bytes} series={[
                { label: 'Written', colour: '#3b82f6', values: history.map((point) => point[2]) },
                { label: 'Read', colour: '#e8833a', values: history.map((point) => point[3]) },
              ]} />
            </Suspense>
          </Card>
        </SimpleGrid>
      )}
      <SimpleGrid cols={{ base: 1, md: 2 }} spacing="md">
        <Card title="Furthest behind" p={0} right={<Anchor size="xs" href="#/groups">All groups</Anchor>}>
          {behind.length === 0 ? <Empty title="Every group has read everything" /> : (
            <table className="table">
              <tbody>{behind.map((group) => (
                <tr key={group.group}>
                  <td><a className="name-link" href={link(['groups', group.group])}>{group.group}</a></td>
                  <td className="right">{many(group.lag, 'record')}</td>
                  <td className="right"><NextRecord group={group.group} /></td>
                </tr>
              ))}</tbody>
            </table>
          )}
        </Card>
        <Card title="Work on this cluster" p={0} right={<Anchor size="xs" href="#/flow">See how it flows</Anchor>}>
          {deployments.length === 0 ? <Empty title="No functions, streams, connectors or rules">Create one on its page, or with the <Code>millstream</Code> command.</Empty> : (
            <div className="scroll" style={{ maxHeight: 260 }}>
              <table className="table">
                <tbody>{deployments.map((one) => (
                  <tr key={one.kind + one.name}>
                    <td><a className="name-link" href={link([one.kind, one.name])}>{one.name}</a></td>
                    <td><State state={one.state} /></td>
                    <td className="right optional">{count(one.records_in)} in</td>
                    <td className="right optional">{one.lag ? `${count(one.lag)} behind` : ''}</td>
                  </tr>
                ))}</tbody>
              </table>
            </div>
          )}
        </Card>
      </SimpleGrid>
      <Group h={24} />
    </>
  )
}
