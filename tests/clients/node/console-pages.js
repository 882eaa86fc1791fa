// Gives every page of the console a failing request, a user without the right, and a deleted object.
// Arguments: the HTTP address of an empty node with the user root, a folder for the pictures, the path of Chromium, and that of a function.

const assert = require('node:assert/strict')
const { readFileSync } = require('node:fs')
const { runJobs } = require('./console-jobs')
const { stepsOf } = require('./console-steps')

const [, , address, pictures, executablePath, component] = process.argv
const post = (path, body) => () => user.api('POST', path, body)
const sql = (query) => post('sql/table', { query, limit: 1 })
const upload = async () => (await user.api('PUT', 'components', readFileSync(component))).hash

/** The page of each kind of object, with its creation and, if it differs from the page's, its path in the API. */
const OBJECTS = [
  ['topics/secret-topic', post('topics', { name: 'secret-topic', partitions: 1 })],
  ['groups/secret-group', post('groups/secret-group/reset', { topics: ['secret-input'], to: 'earliest', create: true })],
  ['schemas/secret-value', post('/subjects/secret-value/versions', { schema: '"string"' }), '/subjects/secret-value'],
  ['streams/secret_stream', sql('CREATE STREAM secret_stream AS SELECT _value AS v FROM "secret-input"')],
  ['streams/secret_view', sql('CREATE MATERIALIZED VIEW secret_view AS SELECT count(*) AS n FROM "secret-input"')],
  ['rules/secret-rule', post('rules', { name: 'secret-rule', spec: { input: { topic: 'secret-input' }, pattern: { a: [1] }, target: { topic: 'secret-matches' } } })],
  ['connectors/secret-sink', post('connectors', { name: 'secret-sink', type: 'http-sink', topics: ['secret-input'], settings: { url: `http://${address}/readyz` } })],
  ['functions/secret-function', async () => user.api('POST', 'functions', { name: 'secret-function', spec: { component: await upload(), inputs: ['secret-input'], outputs: ['secret-outputs'] } })],
]
const tabs = (path, names) => names.split(' ').map((tab) => `${path}?tab=${tab}`)
const LISTS = [
  ...['', 'flow', 'alerts', 'topics', 'groups', 'queues', 'schemas', 'functions', 'streams', 'connectors', 'rules', 'cluster'],
  ...tabs('buses', 'buses schedules delays webhooks connections destinations'),
  ...tabs('access', 'users acls tokens quotas'),
]
const PAGES = [...LISTS, ...OBJECTS.map(([path]) => path), ...tabs('topics/secret-input', 'readers traffic partitions lake options'), 'access/nobody']
/** Statements that only an answer of the node can justify. */
const CLAIMS = /No .* yet|All is well|has read everything|all are here|Nothing was logged|is empty|No functions|No consumer|No ACL|Nothing flows/

let page, user
/** The requests that fail. */
let failing

async function each(paths, check) {
  for (const path of paths) {
    await user.open(path)
    await check(path).catch((error) => Promise.reject(new Error(`#/${path}: ${error.message}`)))
  }
}

async function isLost(title) {
  await user.see(title)
  assert.deepEqual(await user.main.getByRole('button').allInnerTexts(), [])
}

const JOBS = {
  async 'the table has every page'() {
    await page.route(/\/(v1|subjects)\b/, (route) => {
      const { pathname } = new URL(route.request().url())
      const isFailing = failing?.test(pathname) && pathname !== '/v1/session'
      return isFailing ? route.fulfill({ status: 500, json: { error: { kind: 'io', message: 'the disk is on fire' } } }) : route.continue()
    })
    // Rights count only after the first role.
    await user.api('POST', 'users/reader', { role: 'read-only' })
    await user.api('POST', 'users/nobody', { password: 'nobody-password', role: 'none' })
    await user.api('POST', 'topics', { name: 'secret-input', partitions: 1 })
    for (const [, create] of OBJECTS) await create()
    await user.open('')
    await user.logIn('root')
    const links = await page.locator('nav a').evaluateAll((all) => all.map((link) => link.hash.slice(2)))
    // The page of SQL loads nothing until a query runs.
    assert.deepEqual(links.filter((path) => !LISTS.some((known) => known.split('?')[0] === path)), ['sql'])
  },
  async 'a request fails from the start'() {
    failing = /./
    await page.reload()
    await each(PAGES, async () => {
      await user.state('failed')
      await user.see('the disk is on fire')
      assert.doesNotMatch(await user.main.innerText(), CLAIMS)
    })
  },
  async 'each request of the overview fails'() {
    for (const [path, claim] of [['groups', /has read everything/], ['cluster', /all are here/], ['objects', /No functions/], ['traffic'], ['cluster/problems']]) {
      failing = new RegExp(`^/v1/${path}$`)
      await user.open('')
      await page.reload()
      await user.see('A part of this page cannot be loaded')
      await user.see('Furthest behind')
      for (const text of [claim ?? [], /All is well/].flat()) assert.doesNotMatch(await user.main.innerText(), text)
      if (path === 'groups') await user.pictures('failed part')
    }
  },
  async 'a request fails later'() {
    failing = undefined
    await each(PAGES, async (path) => {
      await user.state('current')
      await user.main.locator('[aria-busy]').first().waitFor({ state: 'detached' })
      failing = /./
      await user.state('out-of-date')
      await user.see(/It shows data of \d{4}-/)
      if (path === 'topics') await user.pictures('out of date')
      // The next page must not begin with a failure.
      failing = undefined
    })
    await user.state('current')
  },
  async 'a user lacks the right'() {
    await user.logOut()
    await user.logIn('nobody')
    await each(OBJECTS.map(([path]) => path), async () => {
      await user.state('forbidden')
      await isLost('You may not see the')
    })
    await each(LISTS, async () => {
      await user.state('current', 'forbidden')
      await user.main.locator('[aria-busy]').first().waitFor({ state: 'detached' })
      assert.doesNotMatch(await user.main.innerText(), /secret[-_]/)
    })
  },
  async 'a user loses the right'() {
    await user.api('PATCH', 'users/nobody', { role: 'read-only' })
    await user.open('topics/secret-topic')
    await user.state('current')
    await user.api('PATCH', 'users/nobody', { role: 'none' })
    await user.state('forbidden')
    await isLost('You may not see the topic secret-topic')
  },
  async 'an object is deleted'() {
    await user.logOut()
    await user.logIn('root')
    for (const [path, , own = path] of OBJECTS) {
      await each([path], async () => {
        await user.state('current')
        await user.api('DELETE', own)
        await user.state('deleted')
        await isLost(`${path.split('/')[1]} was deleted`)
      })
    }
    await user.pictures('deleted')
    await user.open('topics/never')
    await isLost('The topic never does not exist')
    await user.api('POST', 'topics', { name: 'never' })
    await user.see('This topic is empty')
  },
}

runJobs(JOBS, { executablePath, pictures, opened: (opened) => (user = stepsOf((page = opened), `http://${address}`, pictures)) })
