// The graph of everything that moves records: sources, topics, functions, streams, rules and sinks.

import { Group, Text, useComputedColorScheme } from '@mantine/core'
import dagre from '@dagrejs/dagre'
import { Background, Controls, Handle, MarkerType, Position, ReactFlow, type Edge, type Node, type NodeProps } from '@xyflow/react'
import '@xyflow/react/dist/style.css'
import { useMemo } from 'react'
import { errorText, useApi, type Group as ConsumerGroup, type Topic, type Traffic } from '../api'
import { Card, Empty, Heading, Problem, State } from '../components'
import { count, many, rate } from '../format'
import { go, link } from '../route'
import { useDeployments } from './overview'

type Part = { kind: string; name: string; path: string[]; note: string; state?: string; failed: boolean }

const COLOURS: Record<string, string> = {
  topic: '#12a594', function: '#8e4ec6', stream: '#3b82f6', connector: '#e8833a', rule: '#d6409f', group: '#7c8794',
}
const SIZE = { width: 176, height: 66 }

function PartNode({ data, sourcePosition = Position.Right, targetPosition = Position.Left }: NodeProps<Node<Part>>) {
  const open = () => data.path.length > 0 && go(link(data.path))
  return (
    <div className="flow-node" data-failed={data.failed} style={{ '--kind': COLOURS[data.kind] } as React.CSSProperties} role="link" tabIndex={0} onClick={open} onKeyDown={(event) => event.key === 'Enter' && open()}>
      <Handle type="target" position={targetPosition} style={{ opacity: 0 }} />
      <Group justify="space-between" wrap="nowrap" gap={4}>
        <span className="kind">{data.kind}</span>
        {data.state && data.state !== 'running' && <State state={data.state} />}
      </Group>
      <div className="cut" title={data.name} style={{ fontWeight: 600 }}>{data.name}</div>
      <div className="cut note">{data.note}</div>
      <Handle type="source" position={sourcePosition} style={{ opacity: 0 }} />
    </div>
  )
}

/** Smallest zoom of the first view. A larger graph is panned, or fitted with the button. */
const READABLE_ZOOM = 0.55
const TYPES = { part: PartNode }
/** Consumer groups in the graph. */
const READERS_MAX = 40
/** Topics without a connection in the graph. */
const ALONE_MAX = 24

/** Arranges the connected parts in layers, and estimates the zoom at which they fit the window. */
function layers(connected: Set<string>, links: Edge[], rankdir: 'LR' | 'TB') {
  const graph = new dagre.graphlib.Graph().setDefaultEdgeLabel(() => ({}))
  graph.setGraph({ rankdir, nodesep: 24, ranksep: rankdir === 'LR' ? 72 : 54 })
  connected.forEach((id) => graph.setNode(id, { ...SIZE }))
  links.forEach((edge) => graph.setEdge(edge.source, edge.target))
  dagre.layout(graph)
  const { width = 0, height = 0 } = connected.size > 0 ? graph.graph() : {}
  return { graph, width, height, zoom: Math.min(1, (0.75 * innerWidth) / width, (0.7 * innerHeight) / height) }
}

/** Places connected parts in the direction that shows them larger, and topics without a connection in rows below them. */
function place(parts: Map<string, Part>, links: Edge[]): Node<Part>[] {
  const connected = new Set(links.flatMap((edge) => [edge.source, edge.target]))
  const [across, down] = [layers(connected, links, 'LR'), layers(connected, links, 'TB')]
  const isDown = down.zoom > across.zoom
  const { graph, width, height } = isDown ? down : across
  const handles = { sourcePosition: isDown ? Position.Bottom : Position.Right, targetPosition: isDown ? Position.Top : Position.Left }
  const columns = Math.max(4, Math.floor(width / (SIZE.width + 22)))
  let alone = 0
  return [...parts].map(([id, data]) => {
    if (connected.has(id)) {
      const { x, y } = graph.node(id)
      return { id, type: 'part', data, ...handles, position: { x: x - SIZE.width / 2, y: y - SIZE.height / 2 } }
    }
    const at = alone++
    return { id, type: 'part', data, position: { x: (at % columns) * (SIZE.width + 22), y: height + 30 + Math.floor(at / columns) * (SIZE.height + 22) } }
  })
}

/** Groups of clients, without those that belong to deployments. */
function useReaders(): ConsumerGroup[] {
  const groups = useApi<ConsumerGroup[]>('/v1/groups', 5000)
  return (groups.data ?? []).filter((one) => !/^millstream-(function|stream|connector|rule)-/.test(one.group)).slice(0, READERS_MAX)
}

export default function Flow() {
  const topics = useApi<Topic[]>('/v1/topics')
  const traffic = useApi<Traffic>('/v1/traffic', 5000)
  const { all: deployments, loaded } = useDeployments()
  const readers = useReaders()
  const dark = useComputedColorScheme('light') === 'dark'
  const graph = useMemo(() => {
    const parts = new Map<string, Part>()
    const links = new Map<string, Edge>()
    const rates = traffic.data?.topics ?? {}
    const known = new Map((topics.data ?? []).map((topic) => [topic.name, topic]))
    const topic = (name: string) => {
      const id = `topic:${name}`
      parts.set(id, { kind: 'topic', name, path: ['topics', name], failed: false, note: many(known.get(name)?.records ?? 0, 'record') })
      return id
    }
    const connect = (source: string, target: string, lag: number | null | undefined, active: boolean, dashed = false) => {
      const speed = active && rates[(source.startsWith('topic:') ? source : target).slice('topic:'.length)]?.records_in
      const label = [speed && rate(speed), lag && `${count(lag)} behind`].filter(Boolean).join(', ')
      links.set(`${source}>${target}`, {
        id: `${source}>${target}`, source, target, animated: Boolean(speed), label: label || undefined, labelBgBorderRadius: 4,
        markerEnd: { type: MarkerType.ArrowClosed }, style: { stroke: lag ? '#e8833a' : speed ? '#12a594' : '#98a2ab', strokeWidth: speed || lag ? 2 : 1.4, strokeDasharray: dashed ? '2 4' : undefined },
      })
    }
    for (const one of deployments) {
      const id = `${one.kind}:${one.name}`
      const kind = one.kind.slice(0, -1)
      const active = one.state === 'running'
      parts.set(id, { kind, name: one.name, path: [one.kind, one.name], state: one.state, failed: one.state === 'failed' || errorText(one.error) !== null, note: `${count(one.records_in)} in, ${count(one.records_out)} out` })
      const flows = (name: string) => active && (rates[name]?.records_in ?? 0) > 0
      one.inputs.forEach((name) => connect(topic(name), id, one.lag, flows(name)))
      one.outputs.forEach((name) => connect(id, topic(name), null, flows(name)))
      // Rules share one dead-letter topic, which would connect all of them.
      if (one.dead_letter_topic && (one.kind !== 'rules' || one.records_failed > 0)) connect(id, topic(one.dead_letter_topic), null, flows(one.dead_letter_topic), true)
    }
    for (const group of readers) {
      const id = `group:${group.group}`
      parts.set(id, { kind: 'group', name: group.group, path: ['groups', group.group], failed: false, note: many(group.members, 'member') })
      for (const [name, lag] of Object.entries(group.topics)) connect(topic(name), id, lag, group.members > 0)
    }
    const alone = [...known.values()].filter((one) => !one.internal && !parts.has(`topic:${one.name}`))
    alone.slice(0, ALONE_MAX).forEach((one) => topic(one.name))
    const edges = [...links.values()]
    return { nodes: place(parts, edges), edges, hidden: alone.length - ALONE_MAX }
  }, [topics.data, traffic.data, deployments, readers])
  if (topics.error && !topics.data) return <Problem title="The topics cannot be loaded" error={topics.error} />
  const ready = topics.data && loaded
  return (
    <>
      <Heading title="Flow" about="How records move through this cluster. Click a part to open it." />
      <Card p={0}>
        {ready && graph.nodes.length === 0 ? <Empty title="Nothing flows yet">Write to a topic, or create a connector.</Empty> : (
          <div style={{ height: 'calc(100vh - 170px)', minHeight: 360 }}>
            {ready && (
              <ReactFlow nodes={graph.nodes} edges={graph.edges} nodeTypes={TYPES} fitView fitViewOptions={{ minZoom: READABLE_ZOOM, maxZoom: 1, padding: '28px' }} minZoom={0.1} style={{ colorScheme: dark ? 'dark' : 'light' }} nodesConnectable={false} nodesDraggable={false} proOptions={{ hideAttribution: true }}>
                <Background gap={22} />
                <Controls showInteractive={false} position="bottom-right" />
              </ReactFlow>
            )}
          </div>
        )}
      </Card>
      <Group gap="md" mt="xs">
        {Object.entries(COLOURS).map(([kind, colour]) => (
          <Group key={kind} gap={5}><span style={{ width: 9, height: 9, borderRadius: 3, background: colour }} /><Text size="xs" c="dimmed">{kind}</Text></Group>
        ))}
        {graph.hidden > 0 && <Text size="xs" c="dimmed">{count(graph.hidden)} more topics without a connection are not drawn.</Text>}
      </Group>
    </>
  )
}
