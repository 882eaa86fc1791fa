// Many, slow and silent clients. During each flood, an open page, a new page and a Kafka client must get a new row.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const { Agent, get } = require('node:http')
const { connect } = require('node:net')
const { Kafka, Partitioners, logLevel } = require('kafkajs')
const { CLIENTS, Node, eventually, runCases, scale, startLogin } = require('./setup')

const CONNECTIONS_MAX = 200
const POLLS_OF_SUBJECT_MAX = 100
/** More than the snapshots that run at once. */
const SLOW_READERS = 10
/** A page that needs longer has waited for a timeout of the flood. */
const PROMPT_MS = 15_000

let node, login, producer, ann, pageRows
let lastId = 0

const times = (count, make) => Array.from({ length: count }, (_, at) => make(at))
const request = (params) => `GET /v1/shape?${new URLSearchParams({ offset: '-1', ...params })} HTTP/1.1\r\nhost: ${node.live}\r\n\r\n`

/** Writes a row with Kafka's protocol, and returns its id. */
async function produce(owner) {
  const id = ++lastId
  await producer.send({ topic: 'orders', messages: [{ key: JSON.stringify({ id }), value: JSON.stringify({ id, owner }) }] })
  return id
}

async function othersGoOn() {
  const began = Date.now()
  // The second row needs a poll that has started during the flood.
  for (const _ of ['first', 'second']) {
    const id = await produce('ann')
    await eventually(() => assert(pageRows().some((row) => row.id === id), 'the open page gets a row'))
  }
  await eventually(async () => {
    const [response] = await once(get(`${node.url}?table=mine&offset=-1`, { agent: false, headers: { authorization: `Bearer ${ann}` } }), 'response')
    assert.equal(response.resume().statusCode, 200, 'a new connection gets a snapshot')
  })
  assert(Date.now() - began < PROMPT_MS, `the others needed ${Date.now() - began} ms`)
}

/** Opens a connection that sends `text`, and reads no more than fits its buffer. */
async function open(text) {
  const [host, port] = node.live.split(':')
  const socket = connect(port, host).on('error', () => {})
  await once(socket, 'connect')
  socket.write(text)
  return socket
}

/** Waits until an answer has begun, or the node has closed the connection. */
const answered = (socket) => eventually(() => assert(socket.readableLength > 0 || socket.destroyed || socket.readableEnded))

const othersGoOnBeside = (sockets) => othersGoOn().finally(() => sockets.forEach((socket) => socket.destroy()))

/** Keeps `count` polls open, and repeats each at once. Returns the refusals so far, and a function that ends the polls. */
function flood(count, params, token) {
  const agent = new Agent({ keepAlive: true })
  const refusals = []
  let isOver = false
  const poll = () => {
    if (isOver) return
    get(`${node.url}?${new URLSearchParams(params)}`, { agent, headers: token ? { authorization: `Bearer ${token}` } : {} }, (response) => {
      if (response.statusCode !== 200) refusals.push(`${response.statusCode}, Retry-After: ${'retry-after' in response.headers}`)
      response.resume()
    }).on('error', () => {}).on('close', poll)
  }
  times(count, poll)
  return { refusals, end: () => ((isOver = true), agent.destroy()) }
}

async function prepare() {
  login = await startLogin()
  node = await new Node({ ...login.settings, 'live.max.connections': CONNECTIONS_MAX, 'node.memory.bytes': 2 ** 31 }).start()
  await node.sql('CREATE TABLE orders (id integer PRIMARY KEY, owner text)')
  await node.sql("CREATE MATERIALIZED VIEW mine WITH (key = 'owner, id', live = 'owner = sub') AS SELECT owner, id FROM orders")
  await node.sql('CREATE TABLE parts (part integer, id integer)')
  await node.sql('INSERT INTO parts SELECT id % 3, id FROM generate_series(1, 180) AS id')
  await node.sql("CREATE MATERIALIZED VIEW large WITH (key = 'part, id', live = 'public') AS SELECT part, id, repeat('x', 100000) AS filler FROM parts")
  producer = new Kafka({ brokers: [node.kafka], connectionTimeout: 60_000, logLevel: logLevel.NOTHING }).producer({ createPartitioner: Partitioners.DefaultPartitioner })
  await producer.connect()
  ann = await login.sign({ sub: 'ann' })
  pageRows = CLIENTS.electric({ url: node.url, params: { table: 'mine' }, headers: { Authorization: `Bearer ${ann}` } })
  await node.untilPolls(1)
}

const CASES = {
  async 'a change wakes only the polls that may see it'() {
    const stop = new AbortController()
    const users = await Promise.all(times(50, (at) => login.sign({ sub: `user ${at % 25}` })))
    const snapshots = []
    for (const token of users) snapshots.push(await node.shape({ table: 'mine' }, token))
    const polls = users.map((token, at) => node.shape(snapshots[at].next, token, { signal: stop.signal }).catch(() => {}))
    await node.untilPolls(51)
    const before = await node.metric('millstream_live_wakeups_total')
    await produce('nobody')
    const id = await produce('user 1')
    for (const at of [1, 26]) assert.deepEqual((await polls[at]).changes.map(({ value }) => value), [{ owner: 'user 1', id: `${id}` }])
    await node.untilPolls(49)
    assert.equal((await node.metric('millstream_live_wakeups_total')) - before, 2)
    stop.abort()
    await node.untilPolls(1)
  },

  async 'a snapshot above 16 MiB is refused'() {
    const { status, text } = await node.shape({ table: 'large' })
    assert.equal(status, 400)
    assert.match(text, /key/)
    assert.equal((await node.shape({ table: 'large', where: 'part = 0' })).changes.length, 60)
  },

  async 'silent connections and half requests'() {
    await othersGoOnBeside(await Promise.all(times(2 * CONNECTIONS_MAX, (at) => open(['', 'GET /v1/shape?table=mine HTTP/1.1\r\nhost: '][at % 2]))))
  },

  async 'connections that idle after one request'() {
    const sockets = []
    while (sockets.length < CONNECTIONS_MAX + 20) {
      const some = await Promise.all(times(20, () => open(request({ table: 'nothing' }))))
      await Promise.all(some.map(answered))
      sockets.push(...some)
    }
    await othersGoOnBeside(sockets)
  },

  async 'clients that do not read their snapshots'() {
    const sockets = []
    while (sockets.length < SLOW_READERS) {
      sockets.push(await open(request({ table: 'large', where: 'part = 0' })))
      await answered(sockets.at(-1))
    }
    await othersGoOnBeside(sockets)
  },

  async 'more polls than one user may have'() {
    const token = await login.sign({ sub: 'greedy' })
    const polls = flood(POLLS_OF_SUBJECT_MAX + 2, (await node.shape({ table: 'mine' }, token)).next, token)
    await node.untilPolls(POLLS_OF_SUBJECT_MAX + 1).then(othersGoOn).finally(polls.end)
    assert.deepEqual([...new Set(polls.refusals)], ['429, Retry-After: true'])
    await node.untilPolls(1)
  },

  async 'more polls without a token than the node has connections'() {
    const polls = flood(CONNECTIONS_MAX + 20, (await node.shape({ table: 'large', where: 'part = 3' })).next)
    await eventually(() => assert(polls.refusals.length > 0)).then(othersGoOn).finally(polls.end)
    assert.deepEqual([...new Set(polls.refusals)], ['429, Retry-After: true'])
    await node.untilPolls(1)
  },
}

/** These wait for the node's timeouts. */
const LONG_CASES = {
  async 'a quiet poll ends before the client gives up, with the newest offset'() {
    const token = await login.sign({ sub: 'quiet' })
    const { next } = await node.shape({ table: 'mine' }, token)
    const poll = node.shape(next, token, { signal: AbortSignal.timeout(45_000) })
    await produce('ann')
    const answer = await poll
    assert.deepEqual([answer.status, answer.changes], [200, []])
    assert(parseInt(answer.next.offset) > parseInt(next.offset))
  },

  async 'a client that reads nothing loses its answer'() {
    const memory = () => node.metric('millstream_live_memory_bytes')
    const socket = await open(request({ table: 'large', where: 'part IN (0, 1)' }))
    await answered(socket)
    const held = await memory()
    await eventually(async () => assert((await memory()) < held - 4e6))
    await once(socket.resume(), 'close')
    assert(socket.bytesRead < 12e6)
  },
}

runCases(prepare, { ...CASES, ...(scale > 1 && LONG_CASES) })
