// Tables of requests with their answers. The argument is the URL of a PostgreSQL database, whose texts of values are the expected ones.

const assert = require('node:assert/strict')
const { execSync } = require('node:child_process')
const { once } = require('node:events')
const { cpSync, writeFileSync } = require('node:fs')
const https = require('node:https')
const { Client } = require('pg')
const { CLIENTS, Node, ORIGIN, argument: postgresUrl, eventually, runCases, startLogin } = require('./setup')

const UP_TO_DATE = { headers: { control: 'up-to-date' } }
/** Values of each type, as SQL. Each column also gets a null. */
const VALUES = {
  boolean: ['true', 'false'],
  smallint: ['-32768', '7'],
  integer: ['-2147483648', '2147483647'],
  bigint: ['-9223372036854775807', '9007199254740993'],
  real: ['1.1', '1e20', "'NaN'", "'-Infinity'"],
  'double precision': ['0.1', '1e-7', '1e100', "'Infinity'"],
  'numeric(20, 4)': ['1.5', '-1234567890123456.7891', '0'],
  text: ["''", "'NULL'", `'"é" \\ 😀 \n\t\u0001 </script>'`],
  bytea: ["'\\x00ff'", "''"],
  uuid: ["'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'"],
  date: ["'2026-02-28'", "'0099-01-01'"],
  time: ["'23:59:59.999999'", "'00:00'"],
  timestamp: ["'2026-01-02 03:04:05.678'", "'1969-12-31 23:59:59'"],
  timestamptz: ["'2026-01-02 03:04:05.000006+02'"],
  interval: ["'1 year 2 months 3 days 04:05:06.7'", "'-1 day'"],
  jsonb: [`'{"b": [1, null], "a": {"value": "é"}}'`, `'"text"'`, "'1.5'"],
  'integer[]': ['ARRAY[1, NULL, 3]', "'{}'"],
  'bigint[]': ['ARRAY[9007199254740993]'],
  'boolean[]': ['ARRAY[true, false]'],
  'text[]': [`ARRAY['a b', '', NULL, '{"x",\\}']`],
  'timestamptz[]': ["ARRAY['2026-01-02 03:04:05+00'::timestamptz]"],
}

let node, login, ann

const ids = (answer) => answer.changes.map(({ value }) => Number(value.id)).sort((a, b) => a - b)
const operations = (answer) => answer.changes.map(({ headers, value }) => [headers.operation, value])

function assertStatus(answer, status, request) {
  assert.equal(answer.status, status, `${JSON.stringify(request)}: ${answer.status} ${answer.text}`)
  assert.equal(answer.headers['cache-control'], 'no-store')
  assert.equal(answer.headers['access-control-allow-origin'], ORIGIN)
  const exposed = answer.headers['access-control-expose-headers'].toLowerCase().split(/, */)
  for (const name of Object.keys(answer.headers)) assert(!name.startsWith('electric-') || exposed.includes(name), `${name} is not exposed`)
}

async function get(params, token) {
  const answer = await node.shape(params, token)
  assertStatus(answer, 200, params)
  return answer
}

async function prepare() {
  login = await startLogin()
  ann = await login.sign({ sub: 'ann' })
  node = await new Node(login.settings).start()
  await node.sql('CREATE TABLE orders (id integer PRIMARY KEY, owner text, amount integer)')
  await node.sql("INSERT INTO orders VALUES (1, 'ann', 10), (2, 'ann', NULL), (3, 'bob', 30), (4, 'o''neil', 40)")
  await node.sql("CREATE MATERIALIZED VIEW mine WITH (key = 'owner, id', live = 'owner = sub') AS SELECT owner, id, amount FROM orders")
  await node.sql(`CREATE MATERIALIZED VIEW open WITH (key = 'owner, id', live = 'public') AS SELECT owner, id, amount, amount AS "Größe, ""€""" FROM orders`)
}

runCases(prepare, {
  async 'a snapshot has the rows, their schema and a position'() {
    for (const table of ['mine', 'public.mine', '"public"."mine"']) {
      const answer = await get({ table, log: 'full', replica: 'full', cursor: '', 'cache-buster': 'x', expired_handle: 'y' }, ann)
      assert.deepEqual(operations(answer), [['insert', { owner: 'ann', id: '1', amount: '10' }], ['insert', { owner: 'ann', id: '2', amount: null }]])
      assert.deepEqual(JSON.parse(answer.text).at(-1), UP_TO_DATE)
      assert.deepEqual(Object.entries(JSON.parse(answer.headers['electric-schema'])).map(([name, { type }]) => `${name} ${type}`).sort(), ['amount int4', 'id int4', 'owner text'])
      assert.match(answer.headers['electric-offset'], /^\d+_\d+$/)
      assert('electric-up-to-date' in answer.headers)
      // With the cursor of its last poll, a reloaded page would ignore `up-to-date`.
      assert(!('electric-cursor' in answer.headers))
    }
    assert('Größe, "€"' in JSON.parse((await get({ table: 'open' })).headers['electric-schema']))
  },

  async 'where narrows the claim'() {
    const cases = [
      ['open', "owner = 'ann'", [], [1, 2]],
      ['open', `"owner" = 'o''neil'`, [], [4]],
      ['open', 'OWNER in ($2, $1)', ['bob', "o'neil"], [3, 4]],
      ['open', 'owner = $1', ["ann' OR '1' = '1"], []],
      ['open', "owner IN ('ann', 'ann', 'bob') AND id IN (2, 3)", [], [2, 3]],
      ['open', 'id = $2 AND owner = $1', ['ann', '2'], [2]],
      ['open', "owner = 'ann' AND id = -1", [], []],
      ['mine', "owner IN ('ann', 'bob')", [], [1, 2]],
      ['mine', "owner = 'bob'", [], []],
      ['mine', "owner = 'bob' AND id = 3", [], []],
      ['mine', 'id IN (1, 3)', [], [1]],
    ]
    for (const [table, where, values, expected] of cases) {
      const params = Object.fromEntries(values.map((value, at) => [`params[${at + 1}]`, value]))
      assert.deepEqual(ids(await get({ table, where, ...params }, ann)), expected, `${table}: ${where}`)
    }
  },

  async 'columns selects'() {
    for (const [columns, expected] of [['id,owner', ['id', 'owner']], ['"owner","id","Größe, ""€"""', ['Größe, "€"', 'id', 'owner']]]) {
      const answer = await get({ table: 'open', columns })
      assert.deepEqual(Object.keys(answer.changes[0].value).sort(), expected)
      assert.deepEqual(Object.keys(JSON.parse(answer.headers['electric-schema'])).sort(), expected)
    }
  },

  async 'bad requests get 400 with their reason'() {
    const { handle } = (await get({ table: 'open' })).next
    const conditions = [
      'amount = 10', 'id = 1', 'nothing = 1', "owner > 'a'", "owner <> 'a'", "owner LIKE 'a%'", "owner = 'ann' OR true", "NOT owner = 'ann'", 'owner IS NULL', 'owner = owner',
      "owner = lower('A')", "owner = 'a' || 'b'", 'owner IN (SELECT owner FROM orders)', 'owner IN ()', "owner = 'ann'; DROP TABLE orders", "owner = 'ann", "owner = 'ann' AND",
      'owner = $1', 'owner = $0', "owner = 'ann' AND id = 'one'", '('.repeat(2000),
    ]
    const cases = [
      [{ table: undefined }, /table/],
      ...[undefined, 'now', '', 'x', '-2', '5', '-5_0', '99999999999999999999_0'].map((offset) => [{ offset, handle }, /offset/]),
      [{ offset: '0_0' }, /handle/],
      [{ live_sse: 'true' }, /live_sse/],
      [{ log: 'changes_only' }, /log/],
      [{ subset__where: 'true' }, /subset__/],
      [{ subset__limit: '1' }, /subset__/],
      [{ columns: 'owner,amount' }, /\bid\b/],
      [{ columns: 'owner,id,nothing' }, /nothing/],
      [{ columns: 'owner,id,"' }, /columns/],
      ...conditions.map((where) => [{ where }, /where/]),
    ]
    const wrong = []
    for (const [params, reason] of cases) {
      const answer = await node.shape({ table: 'open', ...params })
      if (answer.status === 400 && reason.test(JSON.parse(answer.text).message)) assertStatus(answer, 400, params)
      else wrong.push([params, answer.status, answer.text])
    }
    assert.deepEqual(wrong, [])
  },

  async 'the handle of another shape gets 409 with a new one'() {
    const { next } = await get({ table: 'mine' }, ann)
    const bob = await login.sign({ sub: 'bob' })
    for (const [change, token] of [[{ handle: 'made-up' }, ann], [{ table: 'open' }, ann], [{ columns: 'owner,id' }, ann], [{ where: 'id = 1' }, ann], [{}, bob]]) {
      const request = { ...next, ...change }
      const answer = await node.shape(request, token)
      assertStatus(answer, 409, request)
      assert.deepEqual(JSON.parse(answer.text), [{ headers: { control: 'must-refetch' } }])
      assert(answer.next.handle && answer.next.handle !== request.handle)
      const again = await get({ ...answer.next, offset: '-1', live: undefined, expired_handle: request.handle }, token)
      assert.notEqual(again.next.handle, request.handle)
    }
  },

  async 'a page that resumes gets an answer at once'() {
    const { next } = await get({ table: 'mine' }, ann)
    const answer = await node.shape({ ...next, live: undefined }, await login.sign({ sub: 'ann', jti: 'a newer token' }), { signal: AbortSignal.timeout(15_000) })
    assert.deepEqual([answer.status, answer.changes, answer.next], [200, [], next])
    assert(answer.headers['electric-schema'])
  },

  async 'a poll gets the last change of each key, and deletes first'() {
    const [mine, open, narrow] = await Promise.all([get({ table: 'mine' }, ann), get({ table: 'open', columns: 'owner,id,amount' }), get({ table: 'mine', where: 'id = 2', columns: 'owner,id' }, ann)])
    for (const change of ['amount = 11 WHERE id = 1', 'amount = 12 WHERE id = 1', "owner = 'bob' WHERE id = 2", 'amount = 31 WHERE id = 3']) await node.write(`UPDATE orders SET ${change}`)
    const deleted = ['delete', { owner: 'ann', id: '2' }]
    const changed = ['insert', { owner: 'ann', id: '1', amount: '12' }]
    await eventually(async () => assert.deepEqual(operations(await get(mine.next, ann)), [deleted, changed]))
    assert.deepEqual(operations(await get(narrow.next, ann)), [deleted])
    await eventually(async () => assert.deepEqual(operations(await get(open.next)).map(([operation]) => operation), ['delete', 'insert', 'insert', 'insert']))
    const answer = await get(mine.next, ann)
    assert.deepEqual(answer.changes.map(({ key }) => key), mine.changes.map(({ key }) => key).reverse())
    assert.notEqual((await get({ ...mine.next, cursor: answer.headers['electric-cursor'] }, ann)).headers['electric-cursor'], answer.headers['electric-cursor'])
  },

  async 'an offset ahead of the node waits'() {
    const { next } = await get({ table: 'mine' }, ann)
    const stop = new AbortController()
    const poll = node.shape({ ...next, offset: next.offset.replace(/\d+/, '1000000') }, ann, { signal: stop.signal })
    await node.untilPolls(1)
    stop.abort()
    await assert.rejects(poll)
    await node.untilPolls(0)
  },

  async 'only the listed origins may read'() {
    const preflight = (origin) => node.shape({ table: 'mine' }, undefined, { method: 'OPTIONS', headers: { origin, 'access-control-request-method': 'GET', 'access-control-request-headers': 'authorization' } })
    const { status, headers } = await preflight(ORIGIN)
    assert(status < 300)
    assert.equal(headers['access-control-allow-origin'], ORIGIN)
    assert.match(headers['access-control-allow-headers'], /authorization/i)
    assert(!headers['access-control-allow-credentials'])
    for (const origin of ['https://evil.example', `${ORIGIN}.evil.example`, 'http://shop.example', `${ORIGIN}:444`, 'null']) {
      for (const answer of [await preflight(origin), await node.shape({ table: 'open' }, undefined, { headers: { origin } })]) {
        assert(!answer.headers['access-control-allow-origin'], origin)
      }
    }
    assertStatus(await node.shape({ table: 'mine' }), 401)
    assertStatus(await node.shape({ table: 'nothing' }, ann), 404)
  },

  async 'the listener serves nothing else'() {
    for (const path of ['/', '/v1/topics', '/v1/sql', '/metrics', '/subjects', '/openapi.json']) assert.equal((await fetch(`http://${node.live}${path}`)).status, 404, path)
    for (const method of ['POST', 'DELETE']) assert.equal((await node.shape({ table: 'open' }, ann, { method })).status, 404)
    assert.equal((await node.api('/v1/shape?table=open&offset=-1')).status, 404)
  },

  async 'values and types are those of PostgreSQL'() {
    const types = Object.keys(VALUES)
    const row = (id) => `(${id}, ${types.map((type) => `(${VALUES[type][id % 5] ?? 'NULL'})::${type}`)})`
    const insert = (first) => `INSERT INTO typed VALUES ${[0, 1, 2, 3, 4].map((id) => row(first + id))}`
    const create = `CREATE TABLE typed (id integer PRIMARY KEY, ${types.map((type) => `"a ${type}" ${type}`)})`
    const postgres = new Client({ connectionString: postgresUrl, options: '-c TimeZone=UTC', types: { getTypeParser: () => (text) => text } })
    await postgres.connect()
    await postgres.query([create, insert(0), insert(5)].join(';'))
    const { rows } = await postgres.query('SELECT * FROM typed ORDER BY id')
    const columns = await postgres.query("SELECT column_name, udt_name FROM information_schema.columns WHERE table_name = 'typed'")
    await node.sql(create)
    await node.sql(insert(0))
    await node.sql("CREATE MATERIALIZED VIEW typed_view WITH (key = 'id', live = 'public') AS SELECT * FROM typed")
    const snapshot = await get({ table: 'typed_view' })
    await node.write(insert(5))
    const changes = [...snapshot.changes, ...(await get(snapshot.next)).changes]
    assert.deepEqual(changes.map(({ value }) => value).sort((a, b) => a.id - b.id), rows)
    const schema = Object.entries(JSON.parse(snapshot.headers['electric-schema'])).map(([name, { type, dims }]) => [name, dims ? `_${type}` : type])
    // A view widens a `smallint`.
    assert.deepEqual(Object.fromEntries(schema), { ...Object.fromEntries(columns.rows.map(Object.values)), 'a smallint': 'int4' })
    const parsed = { 'a boolean': true, 'a bigint': -9223372036854775807n, 'a real': 1.1, 'a numeric(20, 4)': '1.5000', 'a integer[]': [1, null, 3], 'a text[]': ['a b', '', null, '{"x",\\}'], 'a jsonb': { a: { value: 'é' }, b: [1, null] } }
    for (const follow of Object.values(CLIENTS)) {
      const current = follow({ url: node.url, params: { table: 'typed_view' } }, 'id')
      await eventually(() => assert.equal(current().length, rows.length))
      for (const [name, value] of Object.entries(parsed)) assert.deepEqual(current().find(({ id }) => id === 0)[name], value)
    }
  },

  async 'a delete has the key of its row, for each type and format'() {
    // Avro has no intervals.
    const columns = ['id', ...Object.keys(VALUES).filter((type) => type !== 'interval').map((type) => `"a ${type}" AS a_${type.replace(/\W/g, '_')}`)]
    const views = { json: 'keys_in_json', avro: 'keys_in_avro' }
    const snapshots = []
    for (const [format, table] of Object.entries(views)) {
      const key = columns.map((column) => column.split(' AS ').at(-1))
      await node.sql(`CREATE MATERIALIZED VIEW ${table} WITH (key = '${key}', format = '${format}', live = 'public') AS SELECT ${columns} FROM typed`)
      snapshots.push(await get({ table }))
    }
    await node.write('DELETE FROM typed')
    const rows = (answer) => Object.fromEntries(answer.changes.map(({ key, value }) => [key, value]))
    assert.deepEqual(ids(snapshots[0]), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9])
    assert.deepEqual(Object.values(rows(snapshots[1])), Object.values(rows(snapshots[0])))
    for (const snapshot of snapshots) assert.deepEqual(rows(await get(snapshot.next)), rows(snapshot))
  },

  async 'an aggregate without GROUP BY is one row'() {
    await node.sql("CREATE MATERIALIZED VIEW overall WITH (live = 'public') AS SELECT count(*) AS orders FROM orders")
    const rows = CLIENTS.electric({ url: node.url, params: { table: 'overall' } })
    await eventually(() => assert.deepEqual(rows(), [{ orders: 4n }]))
    await node.sql('DELETE FROM orders')
    await eventually(() => assert.deepEqual(rows(), [{ orders: 0n }]))
  },

  async 'the name of a key column can have quotes'() {
    await node.sql(`CREATE MATERIALIZED VIEW quoted WITH (key = 'a''''b', live = 'public') AS SELECT id AS "a''b" FROM orders`)
  },

  async 'a page loses the rows that a restored data folder lacks'() {
    const backup = `${node.data}.backup`
    const insert = (id) => node.write(`INSERT INTO orders VALUES (${id}, 'ann', 1)`)
    await node.kill()
    cpSync(node.data, backup, { recursive: true })
    await node.start()
    await insert(70)
    const { next } = await eventually(() => get({ table: 'open' }))
    await node.kill()
    node.data = backup
    await node.run('cluster', 'accept-copy', backup)
    await node.start()
    await insert(71)
    await eventually(() => get({ table: 'open' }))
    assertStatus(await node.shape({ ...next, live: undefined }), 409)
  },

  async 'the listener has TLS'() {
    const file = `${node.data}.pem`
    const pem = execSync('openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=node -addext subjectAltName=IP:127.0.0.1 -keyout -', { stdio: 'pipe' })
    writeFileSync(file, pem)
    const secured = await new Node({ 'listener.name.live.ssl.keystore.location': file }).start()
    const [response] = await once(https.get(`https://${secured.live}/v1/shape?table=open&offset=-1`, { ca: pem }), 'response')
    assert.equal(response.statusCode, 401)
    assert.match((await secured.shape({ table: 'open' })).text, /https:/)
  },
})
