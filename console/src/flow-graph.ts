// The parts of the Flow page: which of them a filter or a focus shows, and where they are placed.

import dagre from '@dagrejs/dagre'

export type Link = { source: string; target: string }
export type Place = { x: number; y: number; isDown: boolean }
type Size = { width: number; height: number }

export const SIZE = { width: 190, height: 66 }
/** Space between pipelines that have no connection. */
const GAP = 26

/** The ids `from`, and those that are at most `steps` links upstream or downstream of them. */
export function neighbours(from: string[], links: Link[], steps: number): Set<string> {
  const found = new Set(from)
  for (const [near, far] of [['source', 'target'], ['target', 'source']] as const) {
    let front = new Set(from)
    for (let step = 0; step < steps; step += 1) {
      const last = front
      front = new Set(links.filter((link) => last.has(link[near])).map((link) => link[far]))
      front.forEach((id) => found.add(id))
    }
  }
  return found
}

/** Splits the parts into sets that have no link between them. */
function pipelines(ids: string[], links: Link[]): string[][] {
  const graph = new dagre.graphlib.Graph()
  ids.forEach((id) => graph.setNode(id))
  links.forEach((link) => graph.setEdge(link.source, link.target))
  return dagre.graphlib.alg.components(graph)
}

function layers(ids: string[], links: Link[], isDown: boolean) {
  if (ids.length === 1) return { ...SIZE, places: [{ id: ids[0]!, x: 0, y: 0 }] }
  const graph = new dagre.graphlib.Graph().setDefaultEdgeLabel(() => ({}))
  graph.setGraph({ rankdir: isDown ? 'TB' : 'LR', nodesep: 22, ranksep: isDown ? 50 : 76 })
  ids.forEach((id) => graph.setNode(id, { ...SIZE }))
  links.filter((link) => graph.hasNode(link.source)).forEach((link) => graph.setEdge(link.source, link.target))
  dagre.layout(graph)
  const { width = 0, height = 0 } = graph.graph()
  return { width, height, places: ids.map((id) => ({ id, x: graph.node(id).x - SIZE.width / 2, y: graph.node(id).y - SIZE.height / 2 })) }
}

/** Puts the pipelines side by side, and starts a new row at `widthMax`. */
function pack(boxes: ReturnType<typeof layers>[], widthMax: number, isDown: boolean) {
  const places = new Map<string, Place>()
  let [left, top, width, height] = [0, 0, 0, 0]
  for (const box of boxes) {
    if (left > 0 && left + box.width > widthMax) [left, top] = [0, height + GAP]
    box.places.forEach(({ id, x, y }) => places.set(id, { x: left + x, y: top + y, isDown }))
    width = Math.max(width, left + box.width)
    height = Math.max(height, top + box.height)
    left += box.width + GAP
  }
  return { places, width, height }
}

/**
 * Places the parts in the direction that shows them largest in `frame`. Pipelines with a part of `first` come first, then the larger ones.
 * A graph that does not fit at `zoomMin` grows downwards.
 */
export function place(ids: string[], links: Link[], first: string[], frame: Size, zoomMin: number) {
  const isFirst = (pipeline: string[]) => Number(pipeline.some((id) => first.includes(id)))
  const sorted = pipelines(ids, links).sort((a, b) => isFirst(b) - isFirst(a) || b.length - a.length)
  const tried = [false, true].flatMap((isDown) => {
    const boxes = sorted.map((pipeline) => layers(pipeline, links, isDown))
    return [1, 0.85, 0.7, zoomMin].map((zoom) => pack(boxes, frame.width / zoom, isDown))
  })
  const zoomOf = ({ width, height }: Size) => Math.min(1, frame.width / width, frame.height / height)
  const best = tried.reduce((best, next) => (zoomOf(next) > zoomOf(best) ? next : best))
  return { places: best.places, view: firstView(best, first.map((id) => best.places.get(id)!), frame, Math.max(zoomOf(best), zoomMin)) }
}

/** Shows all of `wanted`, or else the start of the graph, with as little empty space as possible. */
function firstView(graph: Size, wanted: Place[], frame: Size, zoomMax: number) {
  const [across, down] = (['x', 'y'] as const).map((axis) => {
    const side = axis === 'x' ? 'width' : 'height'
    const starts = wanted.length > 0 ? wanted.map((one) => one[axis]) : [0]
    return { low: Math.min(...starts), high: Math.max(...starts) + SIZE[side], whole: graph[side], room: frame[side] }
  })
  const zoom = Math.min(zoomMax, ...[across!, down!].map(({ low, high, room }) => room / (high - low)))
  const [x, y] = [across!, down!].map(({ low, high, whole, room }) => {
    const spare = room - whole * zoom
    return spare >= 0 ? spare / 2 : Math.min(0, Math.max(spare, (room - (low + high) * zoom) / 2))
  })
  return { x: x!, y: y!, zoom }
}
