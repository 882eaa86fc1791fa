// The parts of the Flow page: which of them a filter or a focus shows, and where they are placed.

import dagre from '@dagrejs/dagre'

export type Link = { id: string; source: string; target: string }
export type Place = { x: number; y: number }
type Size = { width: number; height: number }

export const SIZE = { width: 196, height: 58 }
/** Space between pipelines that have no connection. */
const GAP = 26

/** The ids `from`, and those that are at most `steps` links upstream or downstream of them. */
export function neighbours(from: string[], links: Link[], steps: number): Set<string> {
  const found = new Set(from)
  for (const [near, far] of [
    ['source', 'target'],
    ['target', 'source'],
  ] as const) {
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
  if (ids.length === 1) return { ...SIZE, places: [{ id: ids[0]!, x: 0, y: 0 }], routes: [] }
  const graph = new dagre.graphlib.Graph().setDefaultEdgeLabel(() => ({}))
  graph.setGraph({ rankdir: isDown ? 'TB' : 'LR', nodesep: 14, edgesep: 12, ranksep: isDown ? 30 : 60 })
  ids.forEach((id) => graph.setNode(id, { ...SIZE }))
  const own = links.filter((link) => graph.hasNode(link.source))
  own.forEach((link) => graph.setEdge(link.source, link.target))
  dagre.layout(graph)
  const { width = 0, height = 0 } = graph.graph()
  // Every second point of an edge is its own place in a layer that it passes.
  const passed = (points: Place[]) => points.slice(1, -1).filter((_, at) => at % 2 === 1)
  const routes = own.map(({ id, source, target }) => ({
    id,
    centres: [graph.node(source), ...passed(graph.edge(source, target).points), graph.node(target)] as Place[],
  }))
  return {
    width,
    height,
    routes,
    places: ids.map((id) => ({ id, x: graph.node(id).x - SIZE.width / 2, y: graph.node(id).y - SIZE.height / 2 })),
  }
}

/** Returns the SVG path through these centres of places, and the place of its label. It bends only between two layers, where no part is. */
function route(centres: Place[], isDown: boolean) {
  const along = isDown ? 'y' : 'x'
  const half = (Math.sign(centres[1]![along] - centres[0]![along]) * (isDown ? SIZE.height : SIZE.width)) / 2
  const at = (centre: Place, position: number) => (isDown ? `${centre.x},${position}` : `${position},${centre.y}`)
  const bends = centres.slice(1).map((to, step) => {
    const from = centres[step]!
    const middle = (from[along] + to[along]) / 2
    return `${at(from, from[along] + half)} C${at(from, middle)} ${at(to, middle)} ${at(to, to[along] - half)}`
  })
  // A label on a short, straight edge would hide it.
  const aside = isDown && Math.abs(centres[0]!.x - centres[1]!.x) < SIZE.width / 2 ? 44 : 0
  return {
    path: `M${bends.join(' L')}`,
    labelX: aside + (centres[0]!.x + centres[1]!.x) / 2,
    labelY: (centres[0]!.y + centres[1]!.y) / 2,
  }
}

export type Route = ReturnType<typeof route>

/** Puts the pipelines side by side, and starts a new row at `widthMax`. */
function pack(boxes: ReturnType<typeof layers>[], widthMax: number, isDown: boolean) {
  const places = new Map<string, Place>()
  const routes = new Map<string, Route>()
  let [left, top, width, height] = [0, 0, 0, 0]
  for (const box of boxes) {
    if (left > 0 && left + box.width > widthMax) [left, top] = [0, height + GAP]
    box.places.forEach(({ id, x, y }) => places.set(id, { x: left + x, y: top + y }))
    box.routes.forEach(({ id, centres }) =>
      routes.set(
        id,
        route(
          centres.map(({ x, y }) => ({ x: left + x, y: top + y })),
          isDown,
        ),
      ),
    )
    width = Math.max(width, left + box.width)
    height = Math.max(height, top + box.height)
    left += box.width + GAP
  }
  return { places, routes, width, height }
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
    return [1, 0.9, 0.8, zoomMin].map((zoom) => pack(boxes, frame.width / zoom, isDown))
  })
  const zoomOf = ({ width, height }: Size) => Math.min(1, frame.width / width, frame.height / height)
  const best = tried.reduce((best, next) => (zoomOf(next) > zoomOf(best) ? next : best))
  return {
    places: best.places,
    routes: best.routes,
    view: firstView(
      best,
      first.map((id) => best.places.get(id)!),
      frame,
      Math.max(zoomOf(best), zoomMin),
    ),
  }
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
