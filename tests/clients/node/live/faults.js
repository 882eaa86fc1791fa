// Both clients follow views on three nodes through random writes and faults. Each request goes to a random node.
// After each fault, every client must equal its SELECT. No answer may have a key of another user. The argument is the seed.

const assert = require('node:assert/strict')
const { createHash } = require('node:crypto')
const { setTimeout: pause } = require('node:timers/promises')
const { CLIENTS, Node, argument: seed, eventually, scale, startLogin } = require('./setup')

/** Some names are prefixes of others, or need escapes in a key. */
const USERS = [
  { sub: 'ann', home: 1, org: { teams: [1, 2] } },
  { sub: 'anna', home: 11, org: { teams: [2, 11] } },
  { sub: 'ann"/"é', home: 3, org: { teams: ['3'] } },
]
const TEAMS = [1, 2, 3, 11, 12]
const ORDERS = 40
const ACCOUNTS = 6
const WRITERS = 2
const MINE = 'SELECT owner, id, amount, note FROM orders'
const COMPACTION = { 'min.compaction.lag.ms': 0, 'max.compaction.lag.ms': 100, 'segment.ms': 100, 'delete.retention.ms': 0, 'min.cleanable.dirty.ratio': 0 }

const quote = (text) => `'${text}'`
const teamsOf = (user) => (teamClaim === 'home' ? [user.home] : user.org.teams)
/** For each shape: its parameters, the column that TanStack DB takes as the key, a user's SELECT, and whether a user may get a row. */
const SHAPES = [
  { params: { table: 'mine' }, key: 'id', select: (user) => `SELECT * FROM mine WHERE owner = ${quote(user.sub)}`, allows: (user, row) => row.owner === user.sub },
  { params: { table: 'teams' }, key: 'id', select: (user) => `SELECT * FROM teams WHERE team IN (${teamsOf(user)})`, allows: isInTeam },
  {
    params: { table: 'teams', where: 'team IN ($1, $2, 12)', params: ['2', '3'], columns: ['team', 'id', 'name'] }, key: 'id', allows: isInTeam,
    select: (user) => `SELECT team, id, name FROM teams WHERE team IN (${teamsOf(user)}) AND team IN (2, 3, 12)`,
  },
  { params: { table: 'board' }, key: 'player', select: () => 'SELECT * FROM board', allows: () => true },
  { params: { table: 'balances' }, key: 'id', select: () => 'SELECT * FROM balances', allows: () => true, onRows: checkSum },
]

const clients = []
const statuses = {}
/** Aborted while the clients have no network. */
let network = new AbortController()
let teamClaim = 'org.teams'
let writes = 0
let factor = 1
let mineInterval = 100
let mineQuery
let nodes

/** Returns a function that picks an element. Each user of randomness has its own, so that a seed repeats the faults and the writes. */
function picker(name) {
  let count = 0
  return (list) => list[createHash('sha256').update(`${seed} ${name} ${count++}`).digest().readUInt32BE() % list.length]
}

const range = (count) => [...Array(count).keys()]
const pick = picker('faults')
const pickValue = picker('writes')
const pickNode = picker('nodes')

function fail(...reason) {
  console.error(...reason)
  process.exit(1)
}

function isInTeam(user, row) {
  return user.org.teams.map(String).includes(row.team)
}

/** Each write moves an amount between two accounts, so another sum shows a part of a commit. */
function checkSum(rows) {
  if (rows.length !== ACCOUNTS || rows.reduce((sum, row) => sum + Number(row.balance), 0) !== 0) fail('an answer ended within a commit:', rows)
}

/** Sends a client's request to a random node, with the token of its current user, and checks the answer. */
async function send({ shape, user }, url, { signal }) {
  const options = { headers: { authorization: `Bearer ${user.token}` }, signal: AbortSignal.any([signal, network.signal]) }
  const response = await fetch(`${pickNode(nodes).url}${new URL(url).search}`, options)
  const text = await response.text()
  statuses[response.status] = (statuses[response.status] ?? 0) + 1
  for (const { key, value } of response.ok ? JSON.parse(text) : []) {
    if (key && !shape.allows(user, value)) fail(`${user.sub} got a row of another user:`, url, key, value)
  }
  return new Response(text, response)
}

function follow(kind, shape, user) {
  const client = { name: `${kind} of ${JSON.stringify(shape.params)}`, shape, user }
  const options = {
    // The clients of one process share their expired handles by URL, as the tabs of one browser do.
    url: `http://client-${clients.push(client)}.invalid/v1/shape`,
    params: shape.params,
    fetchClient: (url, options) => send(client, url, options),
    backoffOptions: { initialDelay: 50, maxDelay: 500, multiplier: 2 },
    onError: (error) => fail(`${client.name} has ended:`, error),
  }
  client.rows = CLIENTS[kind](options, shape.key, shape.onRows)
}

function randomStatement() {
  const id = pickValue(range(ORDERS))
  const owner = quote(pickValue(USERS).sub)
  const team = pickValue(TEAMS)
  const amount = pickValue(range(100))
  const account = pickValue(range(ACCOUNTS - 1))
  const insert = `INSERT INTO orders VALUES (${id}, ${owner}, ${team}, ${amount}, ${pickValue(['NULL', "''", `'note ${amount}'`])})
    ON CONFLICT (id) DO UPDATE SET owner = excluded.owner, team = excluded.team, amount = excluded.amount, note = excluded.note`
  return pickValue([
    insert,
    insert,
    `UPDATE orders SET owner = ${owner}, team = ${team} WHERE id IN (${id}, ${id + 1})`,
    `UPDATE orders SET amount = ${amount}, note = NULL WHERE id = ${id}`,
    `DELETE FROM orders WHERE id = ${id}`,
    `INSERT INTO names VALUES (${team}, 'team ${amount}') ON CONFLICT (team) DO UPDATE SET name = excluded.name`,
    `INSERT INTO games VALUES ('player ${account}', ${amount})`,
    `UPDATE accounts SET balance = balance + CASE id WHEN ${account} THEN ${amount} ELSE -${amount} END WHERE id IN (${account}, ${account + 1})`,
  ])
}

async function afterWrites(count) {
  const goal = writes + count
  await eventually(() => assert(writes >= goal, 'the writes go on'))
}

/** Runs a fault between writes. A write that fails may have happened or not. */
async function whileWriting(fault) {
  let isDone = false
  const writers = range(WRITERS).map(async () => {
    while (!isDone) await pickNode(nodes).sql(randomStatement()).then(() => writes++, () => pause(50))
  })
  await afterWrites(3)
  await fault()
  await afterWrites(5)
  isDone = true
  await Promise.all(writers)
}

/** Returns rows in a form that is equal for a client and for SQL, whose JSON has no nulls. */
function comparable(rows) {
  const text = (row) => Object.entries(row).filter(([, value]) => value !== null).map(([name, value]) => `${name}=${value}`).sort().join(' ')
  return rows.map(text).sort()
}

async function compare() {
  await eventually(() => nodes[0].run('wait'))
  const expected = {}
  for (const { name, shape, user, rows } of clients) {
    const query = shape.select(user)
    expected[query] ??= comparable(await eventually(() => nodes[0].sql(query)))
    await eventually(() => assert.deepEqual({ name, query, rows: comparable(rows()) }, { name, query, rows: expected[query] }))
  }
}

/** Without an argument, it starts a new generation of the same query. */
function createMine(query = mineQuery) {
  mineQuery = query
  return `CREATE OR REPLACE MATERIALIZED VIEW mine WITH (key = 'owner, id', live = 'owner = sub', commit_interval_ms = ${++mineInterval}) AS ${query}`
}

const createTeams = () => `CREATE OR REPLACE MATERIALIZED VIEW teams WITH (key = 'team, id', live = 'team = ${teamClaim}') AS
  SELECT o.team, o.id, o.amount, n.name FROM orders o LEFT JOIN names n ON n.team = o.team`
const createPoints = () => `CREATE OR REPLACE STREAM points AS SELECT player, score * ${factor} AS points FROM games`
const inSync = () => nodes[0].run('cluster', 'status', '--wait', '3')

async function offline(meanwhile) {
  network.abort()
  await meanwhile()
  network = new AbortController()
}

async function restartAll() {
  await Promise.all(nodes.map((node) => node.kill()))
  await Promise.all(nodes.map((node) => node.start()))
  await inSync()
}

const FAULTS = {
  'a view with another filter': () => pick(nodes).sql(createMine(`${MINE} WHERE amount % 3 <> 0`)),
  'a view with another type, and so a new topic': () => pick(nodes).sql(createMine('SELECT owner, id, amount::text AS amount, note FROM orders')),
  'other users in the same pages': () => offline(async () => {
    for (const client of clients) client.user = USERS[(USERS.indexOf(client.user) + 1) % USERS.length]
    await afterWrites(10)
  }),
  async 'a killed node'() {
    const node = pick(nodes)
    await node.kill()
    await afterWrites(10)
    await node.start()
    await inSync()
  },
  'all nodes killed': restartAll,
  // In the new generation, no node has the tombstones in its memory either.
  async 'tombstones that compaction removes while the clients are away'() {
    const id = 1000
    await nodes[0].sql(`INSERT INTO orders VALUES (${id}, 'ann', 1, 1, NULL)`)
    const readers = clients.filter(({ shape, user }) => shape.params.table === 'mine' && user.sub === 'ann')
    await eventually(() => assert(readers.every(({ rows }) => rows().some((row) => Number(row.id) === id))))
    await offline(async () => {
      await nodes[0].sql(`DELETE FROM orders WHERE id = ${id}`)
      await nodes[0].run('topic', 'alter', 'mine', ...Object.entries(COMPACTION).map((pair) => `--config=${pair.join('=')}`))
      await eventually(async () => assert.doesNotMatch(await nodes[0].run('topic', 'consume', 'mine', '--from', 'earliest', '-f', '%k\\n'), new RegExp(`"id":${id}`)))
      await nodes[0].run('topic', 'alter', 'mine', ...Object.keys(COMPACTION).map((name) => `--unset=${name}`))
      await nodes[0].sql(createMine())
    })
  },
}

/** These also run if `MILLSTREAM_SCALE` is above 1. */
const MORE_FAULTS = {
  'a view with one more column': () => pick(nodes).sql(createMine('SELECT owner, id, amount, note, team FROM orders')),
  'a view with another name of a column': () => pick(nodes).sql(createMine('SELECT owner, id, amount, note AS remark FROM orders')),
  'another claim'() {
    teamClaim = teamClaim === 'home' ? 'org.teams' : 'home'
    return pick(nodes).sql(createTeams())
  },
  async reprocess() {
    factor++
    await nodes[0].sql(createPoints())
    await nodes[0].run('reprocess', 'points', '--accept-loss', 'topic/points', '--yes')
  },
}

async function prepare() {
  const login = await startLogin()
  for (const user of USERS) user.token = await login.sign(user)
  nodes = range(3).map(() => new Node({ ...login.settings, 'log.cleaner.backoff.ms': 200, 'transaction.state.log.num.partitions': 3, 'offsets.topic.num.partitions': 3 }))
  const token = (await nodes[0].run('cluster', 'join-token', '--new')).trim()
  for (const node of nodes) Object.assign(node.settings, { 'cluster.join': nodes.map((one) => one.cluster).join(), 'cluster.join.token': token })
  await Promise.all(nodes.map((node) => node.start()))
  await inSync()
  const statements = [
    'CREATE TABLE orders (id bigint PRIMARY KEY, owner text, team integer, amount integer, note text)',
    'CREATE TABLE names (team integer PRIMARY KEY, name text)',
    'CREATE TABLE games (player text, score integer)',
    'CREATE TABLE accounts (id integer PRIMARY KEY, balance integer)',
    `INSERT INTO orders VALUES ${range(ORDERS).map((id) => `(${id}, ${quote(pickValue(USERS).sub)}, ${pickValue(TEAMS)}, ${id}, 'first')`)}`,
    `INSERT INTO accounts VALUES ${range(ACCOUNTS).map((id) => `(${id}, 0)`)}`,
    "INSERT INTO games VALUES ('player 0', 1)",
    createMine(MINE),
    createTeams(),
    createPoints(),
    "CREATE MATERIALIZED VIEW board WITH (live = 'public') AS SELECT player, sum(points) AS points FROM points GROUP BY player",
    "CREATE MATERIALIZED VIEW balances WITH (key = 'id', live = 'signed-in') AS SELECT id, balance FROM accounts",
  ]
  for (const statement of statements) await nodes[0].sql(statement)
  for (const node of nodes) await eventually(async () => assert.equal((await node.shape({ table: 'balances' }, USERS[0].token)).status, 200))
  for (const kind of Object.keys(CLIENTS)) for (const shape of SHAPES) for (const user of USERS) follow(kind, shape, user)
}

async function main() {
  await prepare()
  await compare()
  const remaining = range(scale).flatMap(() => Object.entries({ ...FAULTS, ...(scale > 1 && MORE_FAULTS) }))
  while (remaining.length > 0) {
    const [[name, fault]] = remaining.splice(pick(range(remaining.length)), 1)
    const began = Date.now()
    await whileWriting(fault).then(compare).catch((error) => fail(`after ${name}:`, error))
    console.log(JSON.stringify(`${name}: ${Date.now() - began} ms`))
  }
  assert(statuses[409] > 0)
  console.log(JSON.stringify({ writes, statuses }))
  process.exit()
}

main()
