// Tokens, claims and rights, on a node whose own users log in with the same provider as the pages, but with another audience.

const assert = require('node:assert/strict')
const { readFileSync } = require('node:fs')
const { Kafka, logLevel } = require('kafkajs')
const { Client } = require('pg')
const { CLIENTS, ISSUER, Node, PASSWORD, eventually, runCases, startLogin } = require('./setup')

const view = (name, options, query = 'SELECT owner, id FROM orders') => `CREATE OR REPLACE MATERIALIZED VIEW ${name} WITH (${options}) AS ${query}`
const MINE = "key = 'owner, id', live = 'owner = sub'"
/** Names that no page may read: a view without the option, a table, an internal topic, and none at all. */
const UNSERVED = ['private', 'orders', '__millstream_audit', 'nothing', 'other.mine']

let node, login, ann

const ids = (answer) => answer.changes.map(({ value }) => Number(value.id)).sort((a, b) => a - b)
const inSeconds = (seconds) => Math.floor(Date.now() / 1000) + seconds
const provider = (audience, issuer = ISSUER) => ({
  'sasl.oauthbearer.jwks.endpoint.url': login.url, 'sasl.oauthbearer.expected.issuer': issuer, 'sasl.oauthbearer.expected.audience': audience,
})

/** Asserts that the answers have this status, and that nothing but the requested name tells them apart. */
async function assertAlike(tables, token, status) {
  const answers = []
  for (const table of tables) {
    for (const more of [{}, { where: 'id = 1', columns: 'nothing' }, { offset: '0_0', handle: 'made-up', live: 'true' }]) {
      const answer = await node.shape({ table, ...more }, token)
      answers.push({ status: answer.status, text: answer.text.replaceAll(table, 'NAME'), headers: { ...answer.headers, date: '', 'content-length': '' } })
      assert.deepEqual(answers.at(-1), { ...answers[0], status })
    }
  }
}

async function kafkaAdmin(value) {
  const sasl = { mechanism: 'oauthbearer', oauthBearerProvider: async () => ({ value }) }
  const admin = new Kafka({ brokers: [node.kafka], sasl, retry: { retries: 0 }, connectionTimeout: 60_000, logLevel: logLevel.NOTHING }).admin()
  await admin.connect()
  return admin
}

async function prepare() {
  login = await startLogin()
  ann = await login.sign({ sub: 'ann' })
  node = new Node({ ...login.settings, ...provider('kafka'), 'sasl.users': `admin:${PASSWORD},writer:${PASSWORD}`, 'super.users': 'User:admin', 'sasl.enabled.mechanisms': 'OAUTHBEARER' })
  node.settings.listeners = `SASL_PLAINTEXT://${node.kafka}`
  await node.start()
  await node.sql('CREATE TABLE orders (id integer PRIMARY KEY, owner text, team bigint)')
  await node.sql(`INSERT INTO orders VALUES (1, 'ann', 7), (2, 'bob', 8), (3, '007', -9), (4, '7', 0), (5, NULL, NULL), (6, 'null', 9007199254740992), (7, '', 9007199254740993)`)
  await node.sql(view('mine', MINE))
  await node.sql(view('open', "key = 'id', live = 'public'"))
  await node.sql(view('members', "key = 'id', live = 'signed-in'"))
  await node.sql(view('private', "key = 'owner, id'"))
  await node.sql(view('by_text', "key = 'owner, id', live = 'owner = app.scope'"))
  await node.sql(view('by_number', "key = 'team, id', live = 'team = app.scope'", 'SELECT team, id FROM orders'))
}

runCases(prepare, {
  async 'without a valid token, all names but the public ones get the same 401'() {
    const [header, , signature] = ann.split('.')
    const claims = (await login.sign({ sub: 'bob' })).split('.')[1]
    const tokens = await Promise.all([
      undefined,
      'nonsense',
      `${header}.${claims}.${signature}`,
      `${Buffer.from('{"alg":"none"}').toString('base64url')}.${claims}.`,
      login.sign({ sub: 'ann' }, (await login.jose.generateKeyPair('ES256')).privateKey),
      login.sign({ sub: 'ann' }, Buffer.from(login.keys), 'HS256'),
      ...[{ exp: inSeconds(-5) }, { exp: undefined }, { nbf: inSeconds(600) }, { iss: 'https://evil.example' }, { aud: undefined }, { sub: undefined }].map((wrong) => login.sign({ sub: 'ann', ...wrong })),
    ])
    for (const token of tokens) {
      await assertAlike(['mine', 'members', ...UNSERVED], token, 401)
      assert.equal((await node.shape({ table: 'open' }, token)).changes.length, 7)
    }
    assert.equal((await node.shape({ table: 'members' }, ann)).changes.length, 7)
  },

  async 'with a token, a missing claim and all names that are not served get the same 404'() {
    await assertAlike(['by_text', ...UNSERVED], ann, 404)
  },

  async 'a claim matches only the text of a value'() {
    const hundred = [...Array(100).keys()]
    // The claim, and the ids that it gets from a column of texts and from one of numbers. A refusal counts as no rows.
    const cases = [
      ['ann', [1], []], ['Ann', [], []], ['ann ', [], []], ['an', [], []], ['%', [], []], ['', [7], []], ['null', [6], []],
      [7, [4], [1]], ['7', [4], [1]], ['007', [3], []], ['+7', [], []], [' 7', [], []], ['7.0', [], []], [7.4, [], []], [-9, [], [3]], ['-0', [], []],
      ['9007199254740993', [], [7]], [null, [], []], [[null], [], []], [[], [], []], [true, [], []], [{ ann: 'ann' }, [], []], [[['ann']], [], []],
      [['ann', 'bob', 'ann'], [1, 2], []], [['007', 8], [3], [2]], [hundred, [4], [1, 2, 4]], [[...hundred, 100], [], []],
    ]
    for (const [scope, ...expected] of cases) {
      const token = await login.sign({ sub: 'ann', app: { scope }, scope: 'bob' })
      const answers = await Promise.all(['by_text', 'by_number'].map((table) => node.shape({ table }, token)))
      assert.deepEqual({ scope, ids: answers.map(ids) }, { scope, ids: expected })
      for (const { status, text } of answers) assert(status === 200 || (status < 500 && expected.flat().length === 0), `${JSON.stringify(scope)}: ${status} ${text}`)
    }
  },

  async 'the token of a page is no login'() {
    const kafka = async (value) => {
      const admin = await kafkaAdmin(value)
      return admin.listTopics().finally(() => admin.disconnect())
    }
    const http = async (token, path) => (await fetch(`http://${node.http}${path}`, { headers: { authorization: `Bearer ${token}` } })).status
    const postgres = (password) => new Client(`postgres://admin:${password}@${node.postgres}/millstream`).connect()
    const [page, cluster] = await Promise.all(['shop', 'kafka'].map((aud) => login.sign({ sub: 'admin', aud })))
    for (const path of ['/v1/topics', '/subjects', '/metrics']) assert.deepEqual([await http(cluster, path), await http(page, path)], [200, 401])
    assert((await kafka(cluster)).includes('mine'))
    // kafkajs overlooks the refusal of OAUTHBEARER, and notices only its consequence.
    await assert.rejects(kafka(page), /Closed connection/)
    await postgres(PASSWORD)
    await assert.rejects(postgres(page), { code: '28P01' })
  },

  async 'no login of the cluster is the token of a page'() {
    const apiToken = (await node.run('token', 'create', 'own')).match(/mst_[\w-]+/)[0]
    const all = [`Bearer ${await login.sign({ sub: 'admin', aud: 'kafka' })}`, `Bearer ${apiToken}`, `Basic ${btoa(`admin:${PASSWORD}`)}`]
    for (const authorization of all) {
      assert.equal((await fetch(`http://${node.http}/v1/topics`, { headers: { authorization } })).status, 200)
      assert.equal((await node.shape({ table: 'members' }, undefined, { headers: { authorization } })).status, 401)
    }
    assert.equal((await node.shape({ table: 'members', token: ann }, undefined, { headers: { cookie: `token=${ann}` } })).changes.length, 0)
  },

  async 'a node refuses settings that would confuse the two kinds of token'() {
    const cases = [
      [provider('shop'), /live\.audience/],
      [provider('kafka,shop'), /live\.audience/],
      [provider('shop', ''), /live\.audience/],
      [{ 'live.audience': '' }, /live\.audience/],
      [{ 'live.issuer': '' }, /live\.issuer/],
      [{ 'live.jwks.url': 'http://login.example/keys' }, /live\.jwks\.url/],
    ]
    for (const [settings, stderr] of cases) {
      const other = new Node({ ...login.settings, ...settings })
      await assert.rejects(other.run(...other.serve), { stderr })
    }
  },

  async 'only an administrator serves a view'() {
    await node.run('acl', 'create', 'writer', '--operation', 'all', '--topic', '*')
    await node.sql(view('own', "key = 'owner, id'"), 'writer')
    for (const statement of [view('leak', "key = 'id', live = 'public'"), view('own', MINE), view('mine', MINE, "SELECT 'ann' AS owner, id FROM orders")]) {
      await assert.rejects(node.sql(statement, 'writer'), /: 403 .*administrator.*web pages/)
    }
    await assert.rejects(node.run('topic', 'alter', 'mine', '--partitions', '2'), /is a materialized view/)
    const admin = await kafkaAdmin(await login.sign({ sub: 'writer', aud: 'kafka' }))
    await assert.rejects(admin.createPartitions({ topicPartitions: [{ topic: 'mine', count: 2 }] }), { type: 'INVALID_TOPIC_EXCEPTION' })
    await assertAlike(['leak', 'own'], ann, 404)
    assert.deepEqual(ids(await node.shape({ table: 'mine' }, ann)), [1])
  },

  async 'a view that cannot be served is refused'() {
    await node.sql('CREATE TABLE clicks (owner text, id integer)')
    await node.sql(`CREATE TABLE captured (owner text, id integer) WITH ("cleanup.policy" = 'compact')`)
    await node.sql(view('rows_now', MINE, 'SELECT owner, id FROM latest(captured)'))
    await node.sql(view('changes', "live = 'public'", 'SELECT owner, count(_offset) AS changes FROM captured GROUP BY owner'))
    const cases = [
      view('bad', MINE, 'SELECT * FROM captured'),
      view('bad', "live = 'public'", 'SELECT owner, count(*) AS orders FROM captured GROUP BY owner'),
      view('bad', "live = 'public'", 'SELECT owner, id FROM clicks'),
      view('bad', "key = 'id', partitions = 2, live = 'public'"),
      ...['id = sub', 'nothing = sub', 'owner =', 'owner', 'private', 'owner = sub OR true', "owner = ''ann''"].map((live) => view('bad', `key = 'owner, id', live = '${live}'`)),
    ]
    for (const statement of cases) await assert.rejects(node.sql(statement), /: 4\d\d .*live/, statement)
  },

  async 'an old offset shows no key from before the view was public'() {
    await node.write(view('narrowed', MINE))
    await node.write(view('narrowed', "key = 'owner, id', live = 'public'", "SELECT owner, id FROM orders WHERE owner = 'ann'"))
    const { next } = await eventually(async () => {
      const answer = await node.shape({ table: 'narrowed' })
      assert.deepEqual(ids(answer), [1])
      return answer
    })
    assert.equal((await node.shape({ ...next, offset: next.offset.replace(/^\d+/, '0') })).status, 409)
  },

  async 'a waiting poll gets no rows after its view was closed'() {
    for (const [options, token, status] of [["key = 'id', live = 'signed-in'", undefined, 401], ["key = 'id'", ann, 404]]) {
      const { next } = await eventually(async () => {
        const answer = await node.shape({ table: 'open' }, token)
        assert.equal(answer.status, 200)
        return answer
      })
      const poll = node.shape(next, token)
      await node.untilPolls(1)
      await node.sql(view('open', options))
      await node.write(`INSERT INTO orders VALUES (${status}, 'cat', 1)`)
      assert.equal((await poll).status, status)
    }
  },

  async 'a poll ends with its token, and the clients go on with a new one'() {
    const { next } = await node.shape({ table: 'mine' }, ann)
    const exp = inSeconds(2)
    const short = await login.sign({ sub: 'ann', exp })
    const clients = Object.values(CLIENTS).map((follow) => {
      const headers = { Authorization: () => `Bearer ${inSeconds(0) < exp ? short : ann}` }
      return follow({ url: node.url, params: { table: 'mine' }, headers, onError: () => ({}) }, 'id')
    })
    assert.equal((await node.shape(next, short, { signal: AbortSignal.timeout(15_000) })).status, 401)
    await node.sql("INSERT INTO orders VALUES (8, 'ann', 1)")
    for (const rows of clients) await eventually(() => assert.deepEqual(rows().map(({ id }) => id).sort(), [1, 8]))
  },

  'the log has no token'() {
    assert.doesNotMatch(readFileSync(`${node.data}.log`, 'utf8'), /eyJ[\w-]+\.eyJ/)
  },
})
