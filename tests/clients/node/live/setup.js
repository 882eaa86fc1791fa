// Nodes, a login and the two published clients, for the tests of live rows in this folder.
// Their arguments: the binary, an empty folder, the first of 50 free ports, and one of the test's own.

const assert = require('node:assert/strict')
const { execFile, spawn } = require('node:child_process')
const { once } = require('node:events')
const { openSync } = require('node:fs')
const { createServer } = require('node:http')
const { createInterface } = require('node:readline')
const { setTimeout: pause } = require('node:timers/promises')
const { promisify } = require('node:util')
const { Shape, ShapeStream } = require('@electric-sql/client')
const { createCollection } = require('@tanstack/db')
const { electricCollectionOptions } = require('@tanstack/electric-db-collection')

const [, , binary, folder, firstPort, argument] = process.argv
const scale = Number(process.env.MILLSTREAM_SCALE ?? 1)
const ORIGIN = 'https://shop.example'
const ISSUER = 'https://login.example'
const PASSWORD = 'a-long-password'
const TIMEOUT_MS = 120_000
const nodes = []
let nextPort = Number(firstPort)

process.on('exit', () => nodes.forEach((node) => node.process?.kill('SIGKILL')))

/** Repeats `check` until it does not throw, and returns its result. */
async function eventually(check) {
  const deadline = Date.now() + TIMEOUT_MS
  for (;;) {
    try {
      return await check()
    } catch (error) {
      if (Date.now() > deadline) throw error
      await pause(50)
    }
  }
}

/** Serves a key set. Returns the settings of a node that trusts it, and `sign`, whose claims replace those of a valid token. */
async function startLogin() {
  const jose = await import(require.resolve('jose'))
  const { publicKey, privateKey } = await jose.generateKeyPair('ES256')
  const keys = JSON.stringify({ keys: [{ ...(await jose.exportJWK(publicKey)), kid: 'one' }] })
  const server = createServer((_, response) => response.end(keys)).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const url = `http://127.0.0.1:${server.address().port}/keys`
  const sign = (claims, key = privateKey, alg = 'ES256') =>
    new jose.SignJWT({ iss: ISSUER, aud: 'shop', exp: Math.floor(Date.now() / 1000) + 3600, ...claims }).setProtectedHeader({ alg, kid: 'one' }).sign(key)
  return { jose, keys, url, sign, settings: { 'live.jwks.url': url, 'live.issuer': ISSUER, 'live.audience': 'shop' } }
}

class Node {
  constructor(settings) {
    for (const listener of ['kafka', 'http', 'postgres', 'cluster', 'live']) this[listener] = `127.0.0.1:${nextPort++}`
    this.data = `${folder}/node-${nodes.push(this)}`
    this.url = `http://${this.live}/v1/shape`
    this.settings = {
      listeners: `PLAINTEXT://${this.kafka}`, 'http.listener': this.http, 'postgres.listener': this.postgres, 'cluster.listener': this.cluster,
      'live.listener': this.live, 'live.origins': ORIGIN, ...settings,
    }
  }

  get serve() {
    return ['serve', '--data-dir', this.data, ...Object.entries(this.settings).map((pair) => `--set=${pair.join('=')}`)]
  }

  async start() {
    this.process = spawn(binary, this.serve, { stdio: ['ignore', 'pipe', openSync(`${this.data}.log`, 'a')] })
    for await (const line of createInterface(this.process.stdout)) {
      if (line.startsWith('http ')) return eventually(async () => (assert((await fetch(`http://${this.http}/readyz`)).ok), this))
    }
    assert.fail(`the node did not start: see ${this.data}.log`)
  }

  async kill() {
    this.process.kill('SIGKILL')
    await once(this.process, 'exit')
  }

  /** Runs a command of the binary, and returns its output. */
  async run(...args) {
    const login = this.settings['sasl.users'] && { MILLSTREAM_USER: 'admin', MILLSTREAM_PASSWORD: PASSWORD }
    const options = { env: { ...process.env, MILLSTREAM_HTTP: this.http, ...login }, timeout: TIMEOUT_MS, maxBuffer: Infinity }
    return (await promisify(execFile)(binary, args, options)).stdout
  }

  /** Calls the HTTP API, with POST if there is a body. */
  api(path, body, user = 'admin') {
    const login = this.settings['sasl.users'] && { authorization: `Basic ${btoa(`${user}:${PASSWORD}`)}` }
    return fetch(`http://${this.http}${path}`, { method: body ? 'POST' : 'GET', headers: { 'content-type': 'application/json', ...login }, body: JSON.stringify(body) })
  }

  async sql(query, user) {
    const response = await this.api('/v1/sql', { query }, user)
    const text = await response.text()
    assert(response.ok, `${query}: ${response.status} ${text}`)
    return text.split('\n').filter(Boolean).map((line) => JSON.parse(line))
  }

  /** Runs a statement, and waits until the views have its changes. */
  async write(statement) {
    await this.sql(statement)
    await this.run('wait')
  }

  async metric(name) {
    const lines = (await (await this.api('/metrics')).text()).split('\n').filter((line) => line.split(/[ {]/)[0] === name)
    return lines.reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0)
  }

  untilPolls(count) {
    return eventually(async () => assert.equal(await this.metric('millstream_live_polls'), count, 'waiting polls'))
  }

  /** Sends one request, by default for a snapshot. `next` has the parameters of the poll that follows the answer. */
  async shape(params, token, { headers, ...options } = {}) {
    const query = new URLSearchParams(Object.entries({ offset: '-1', ...params }).filter(([, value]) => value !== undefined))
    const response = await fetch(`${this.url}?${query}`, { headers: { origin: ORIGIN, ...(token && { authorization: `Bearer ${token}` }), ...headers }, ...options })
    const text = await response.text()
    const answer = { status: response.status, headers: Object.fromEntries(response.headers), text }
    const changes = response.status === 200 && text ? JSON.parse(text).filter((message) => message.key) : []
    const next = { ...params, offset: answer.headers['electric-offset'], handle: answer.headers['electric-handle'], live: 'true' }
    return { ...answer, changes, next }
  }
}

/** Each client takes the options of a `ShapeStream`, and returns a function that returns its current rows. */
const CLIENTS = {
  electric(options, _key, onRows) {
    const shape = new Shape(new ShapeStream(options))
    shape.subscribe(({ rows }) => onRows?.(rows))
    return () => shape.currentRows
  },
  tanstack(shapeOptions, key) {
    const collection = createCollection(electricCollectionOptions({ shapeOptions, getKey: (row) => String(row[key]), startSync: true }))
    // A collection without a subscriber stops after a while.
    collection.subscribeChanges(() => {})
    // TanStack DB adds properties such as `$synced`.
    return () => collection.toArray.map((row) => Object.fromEntries(Object.entries(row).filter(([name]) => !name.startsWith('$'))))
  },
}

/** Runs `prepare` and then all cases, and prints a JSON line for each that has passed. Exits with 1 if one has failed. */
async function runCases(prepare, cases) {
  await prepare()
  for (const [name, run] of Object.entries(cases)) {
    const began = Date.now()
    try {
      await run()
      console.log(JSON.stringify(`${name}: ${Date.now() - began} ms`))
    } catch (error) {
      console.error(`FAILED: ${name}:`, error)
      process.exitCode = 1
    }
  }
  process.exit()
}

module.exports = { CLIENTS, ISSUER, Node, ORIGIN, PASSWORD, argument, eventually, runCases, scale, startLogin }
