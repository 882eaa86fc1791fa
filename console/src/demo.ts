// Loads a sample of the demo into the node, with the steps of `millstream demo` and the rights of the user. A generator adds live traffic.

import { ApiError, send, type Topic } from './api'

interface Sample {
  tables: Record<string, string>
  schemas: Record<string, string>
  component: string
}

/** Topic and key column of each table. The airlines come first, because the view joins them. */
const TABLES = [
  ['airlines', 'airlines', 'carrier'],
  ['airports', 'airports', 'faa'],
  ['weather', 'weather', 'origin'],
  ['flights', 'departures', 'tailnum'],
] as const
const PARTITIONS = {
  airlines: 1,
  airports: 1,
  weather: 1,
  departures: 4,
  flights: 4,
  cancelled: 4,
  alerts: 4,
  long_delays: 4,
}
const STATEMENTS = [
  'CREATE STREAM long_delays AS SELECT carrier, flight, route, dep_delay, time_hour FROM flights WHERE dep_delay > 120',
  `CREATE MATERIALIZED VIEW late_airlines AS SELECT a.name, count(*) AS long_delays, max(d.dep_delay) AS longest
  FROM long_delays d JOIN latest(airlines) a ON a._key = d.carrier GROUP BY a.name`,
]
const SHOP = {
  rate: 20,
  key: 'customer',
  fields: {
    id: { type: 'sequence', start: 1 },
    customer: { type: 'integer', min: 1, max: 500 },
    country: { type: 'choice', values: ['US', 'DE', 'JP', 'BR', 'NO'], weights: [8, 5, 4, 2, 1] },
    amount: { type: 'number', min: 5, max: 500 },
  },
}
const ORDER = {
  type: 'object',
  properties: {
    id: { type: 'integer' },
    customer: { type: 'integer' },
    country: { type: 'string' },
    amount: { type: 'number' },
  },
}
/** The generator never ends, so its topics keep only the last hour. */
const LIVE_CONFIGS = { 'retention.ms': '3600000', 'segment.ms': '600000' }
const LIVE_STATEMENTS = [
  'CREATE STREAM large_orders AS SELECT id, customer, country, amount FROM orders WHERE amount > 400',
  'CREATE MATERIALIZED VIEW revenue AS SELECT country, count(*) AS orders, round(sum(amount)) AS amount FROM orders GROUP BY country',
]
/** Airport codes such as 369 look like numbers. */
const TEXTS = ['faa', 'carrier', 'tailnum']

function records(csv: string, key: string) {
  const [heading = [], ...rows] = csv.split('\n').map((line) => line.split(','))
  const typed = (name: string, cell = '') =>
    cell === '' || cell === 'NA' ? null : TEXTS.includes(name) || Number.isNaN(Number(cell)) ? cell : Number(cell)
  return rows.map((cells) => {
    const value = Object.fromEntries(heading.map((name, at) => [name, typed(name, cells[at])]))
    return { key: value[key], value }
  })
}

/** Creates something that an interrupted earlier attempt may have created. */
function create(path: string, body: unknown) {
  return send('POST', path, body).catch((error) => {
    if (!(error instanceof ApiError && error.kind === 'conflict')) throw error
  })
}

/** `step` gets a description of each step when it starts. */
export async function loadDemo(step: (what: string) => void) {
  step('Creating topics and schemas')
  const { tables, schemas, component } = await send<Sample>('GET', '/v1/demo')
  for (const [name, partitions] of Object.entries(PARTITIONS))
    await create('/v1/topics', { name, partitions, configs: { 'retention.ms': '-1' } })
  for (const [topic, schema] of Object.entries(schemas))
    await send('POST', `/subjects/${topic}-value/versions`, { schemaType: 'JSON', schema })
  step('Deploying a function, a stream, a view and a rule')
  const { hash } = await send<{ hash: string }>(
    'PUT',
    '/v1/components',
    new Blob([Uint8Array.from(atob(component), (byte) => byte.charCodeAt(0))]),
  )
  const spec = {
    component: hash,
    inputs: ['departures'],
    outputs: ['flights', 'cancelled'],
    on_error: 'dead-letter',
    dead_letter_topic: 'departures-rejected',
  }
  await create('/v1/functions', { name: 'enrich', spec, replace: false })
  for (const sql of STATEMENTS) await create('/v1/streams', { sql })
  await create('/v1/rules', {
    name: 'very-late',
    replace: false,
    spec: {
      input: { topic: 'flights' },
      pattern: { dep_delay: [{ numeric: ['>', 600] }] },
      target: { topic: 'alerts' },
    },
  })
  for (const [table, topic, key] of TABLES) {
    step(`Writing the ${table}`)
    await send('POST', `/v1/topics/${topic}/records`, { records: records(tables[table]!, key) })
  }
  step('Starting a shop that keeps writing orders')
  for (const name of ['orders', 'large_orders'])
    await create('/v1/topics', { name, partitions: 2, configs: LIVE_CONFIGS })
  await send('POST', '/subjects/orders-value/versions', { schemaType: 'JSON', schema: JSON.stringify(ORDER) })
  for (const sql of LIVE_STATEMENTS) await create('/v1/streams', { sql })
  await create('/v1/connectors', {
    name: 'shop',
    type: 'generator',
    topics: ['orders'],
    settings: SHOP,
    replace: false,
  })
}

/** Returns whether the demo's topics exist, but its last table was not written. */
export const isDemoIncomplete = (topics: Topic[]) =>
  Object.keys(PARTITIONS).every((name) =>
    topics.some((one) => one.name === name && (name !== 'departures' || one.records === 0)),
  )
