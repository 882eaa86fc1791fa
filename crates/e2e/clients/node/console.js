// Uses the web console in a real browser, as a person would. Arguments: the HTTP addresses of two empty nodes, a folder for the
// pictures, the path of Chromium, and that of the demo's function. Prints a JSON line for each finished job, and fails with the page's own words.

const assert = require('node:assert/strict')
const { chromium } = require('playwright-core')

const [, , address, demoAddress, pictures, executablePath, component] = process.argv
let base = `http://${address}/`
const problems = []

async function api(method, path, body) {
  const response = await fetch(`${base}v1/${path}`, { method, headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) })
  assert(response.ok, `${method} ${path}: ${response.status}`)
  return response.json()
}

async function main() {
  const browser = await chromium.launch({ executablePath, args: ['--disable-background-networking', '--disable-sync', '--no-first-run'] })
  const page = await browser.newPage({ viewport: { width: 1280, height: 860 } })
  page.setDefaultTimeout(20_000)
  page.on('pageerror', (error) => problems.push(`${page.url()}: ${error.message}`))
  page.on('console', (message) => /Content Security Policy/.test(message.text()) && problems.push(message.text()))
  const see = (text) => page.getByText(text).first().waitFor()
  const open = async (path) => {
    await page.goto(`${base}#/${path}`)
    await page.getByRole('heading').first().waitFor()
  }
  const job = async (name, work) => {
    try {
      await work()
    } catch (error) {
      await page.screenshot({ path: `${pictures}/failed.png` })
      throw new Error(`${name}: ${error.message}\n--- the page ---\n${(await page.locator('body').innerText()).slice(0, 3000)}`)
    }
    await page.screenshot({ path: `${pictures}/${name.replaceAll(' ', '-')}.png` })
    console.log(JSON.stringify(name))
  }

  await job('first steps on an empty node', async () => {
    await open('')
    await see('All is well')
    await page.getByRole('button', { name: 'Write a record' }).click()
    await see('120.5')
  })
  await job('write and find a record', async () => {
    await page.getByRole('button', { name: 'Write', exact: true }).click()
    await page.getByLabel('Key').last().fill('<b>bob</b>')
    await page.getByLabel('Value').fill('{"user": "bob", "id": 12345678901234567890}')
    await page.getByRole('button', { name: 'Write to orders' }).click()
    await see('Wrote the record')
    await page.getByLabel('Filter with an SQL condition').fill("_value LIKE '%bob%'")
    await page.keyboard.press('Enter')
    await page.locator('tbody tr').filter({ hasText: 'ada' }).waitFor({ state: 'detached' })
    await page.locator('tbody tr').filter({ hasText: '<b>bob</b>' }).click()
    await see('12345678901234567890')
  })
  await job('see records as they arrive', async () => {
    await open('topics/orders?live=yes')
    await see('120.5')
    const body = JSON.stringify({ records: [{ key: 'eve', value: { arrived: 'live' } }] })
    await page.waitForTimeout(500)
    await fetch(`${base}v1/topics/orders/records`, { method: 'POST', headers: { 'content-type': 'application/json' }, body })
    await see('arrived')
  })
  await job('query with SQL', async () => {
    await open(`sql?q=${encodeURIComponent('SELECT name, partitions FROM system.topics ORDER BY name')}`)
    await page.locator('td', { hasText: 'orders' }).waitFor()
    await page.getByText('Chart', { exact: true }).click()
    await page.locator('.bar').first().waitFor()
  })
  await job('keep a query up to date', async () => {
    await open(`sql?q=${encodeURIComponent('SELECT _key AS who, _value AS text FROM orders')}`)
    await page.getByRole('button', { name: 'Keep this up to date' }).click()
    await page.getByLabel('Name of the stream').fill('who')
    await page.getByRole('button', { name: 'Create stream' }).click()
    await page.locator('pre', { hasText: 'CREATE STREAM' }).waitFor()
    await see('caught up')
  })
  await job('create a connector that fails and see why', async () => {
    await open('connectors')
    await page.getByRole('button', { name: 'New connector' }).click()
    await page.getByRole('textbox', { name: 'Type' }).click()
    await page.getByRole('option', { name: /^http-sink/ }).click()
    await page.getByRole('textbox', { name: 'Name' }).fill('hook')
    await page.getByRole('textbox', { name: 'Topics' }).fill('orders')
    await page.keyboard.press('Enter')
    await page.getByRole('textbox', { name: 'url' }).fill('http://127.0.0.1:9/')
    await page.getByRole('button', { name: 'Create connector' }).click()
    await see('It is retrying')
  })
  await job('the overview says what is wrong', async () => {
    await open('')
    await see('needs you')
    await page.getByRole('link', { name: /hook is retrying/ }).waitFor()
  })
  await job('see the flow', async () => {
    await open('flow')
    await page.locator('.flow-node', { hasText: 'hook' }).waitFor()
    await page.locator('.flow-node', { hasText: 'orders' }).first().click()
    await page.getByRole('tab', { name: 'Readers' }).waitFor()
  })
  await job('create a rule', async () => {
    await open('rules')
    await page.getByRole('button', { name: 'New rule' }).click()
    await page.getByRole('textbox', { name: 'Name' }).fill('large')
    await page.getByRole('textbox', { name: 'Events come from' }).fill('orders')
    await page.getByRole('textbox', { name: 'Matching events go to' }).fill('large-orders')
    await page.getByRole('button', { name: 'Create rule' }).click()
    await see('large-orders')
  })
  await job('move the offsets of a group', async () => {
    const post = (path, body) => fetch(base + path, { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) })
    await post('v1/groups/billing/reset', { to: 'latest', topics: ['orders'], create: true })
    await open('groups/billing')
    await page.getByRole('button', { name: 'Move offsets' }).click()
    await page.getByRole('button', { name: 'Show what would change' }).click()
    await see('will be read again')
    await page.getByRole('button', { name: 'Move the offsets' }).click()
    await see('3 records behind')
  })
  await job('search everything', async () => {
    await open('cluster')
    await page.keyboard.press('/')
    await page.getByPlaceholder('Topics, groups').fill('bil')
    // The names are loaded when the search opens.
    await page.getByRole('dialog').getByText('Consumer group', { exact: true }).waitFor()
    await page.keyboard.type('l')
    await page.getByRole('dialog').locator('[data-selected]').waitFor()
    await page.keyboard.press('Enter')
    await page.getByRole('heading', { name: 'billing' }).waitFor()
  })
  await job('delete a topic', async () => {
    await fetch(`${base}v1/topics`, { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"name":"old"}' })
    await open('topics/old')
    await page.getByLabel('More').click()
    await page.getByRole('menuitem', { name: 'Delete topic' }).click()
    await page.getByLabel('Type old to confirm').fill('old')
    await page.getByRole('button', { name: 'Delete the topic' }).click()
    await see('Deleted old')
  })
  await job('find one of 10,000 topics', async () => {
    const [real] = await api('GET', 'topics')
    const json = Array.from({ length: 10_000 }, (_, at) => ({ ...real, internal: false, id: String(at), name: `<i>topic-${at}` }))
    await page.route('**/v1/topics', (route) => route.fulfill({ json }))
    await open('topics')
    await page.getByPlaceholder('Filter 10,000 by name').waitFor()
    assert((await page.locator('tbody tr').count()) < 100)
    await page.getByLabel('Filter').fill('-9876')
    await page.reload()
    await see('<i>topic-9876')
    await page.unroute('**/v1/topics')
  })
  await job('read it on a phone', async () => {
    await page.setViewportSize({ width: 400, height: 800 })
    for (const path of ['', 'topics', 'topics/orders', 'groups/billing', 'functions', 'streams/who', 'schemas', 'cluster']) {
      await open(path)
      await page.waitForTimeout(200)
      const wide = await page.evaluate(() => document.documentElement.scrollWidth - window.innerWidth)
      if (wide > 0) throw new Error(`#/${path} is ${wide} pixels wider than the screen`)
    }
  })
  base = `http://${demoAddress}/`
  await page.setViewportSize({ width: 1280, height: 860 })
  await job('load the demo', async () => {
    await open('')
    await page.getByRole('button', { name: 'Load the demo' }).click()
    await page.locator('.flow-node', { hasText: 'late_airlines' }).first().waitFor({ timeout: 120_000 })
    await open('topics/flights?live=yes')
    await see('"carrier":')
    assert.equal((await api('GET', 'topics/departures')).records, 6000)
  })
  await job('try a function and deploy it', async () => {
    await api('POST', 'topics', { name: 'gate', partitions: 2 })
    const { value } = await api('GET', 'topics/departures/records?limit=1')
    await api('POST', 'topics/gate/records', { records: [{ partition: 0, value }, { partition: 1, value: '<b>no flight' }] })
    await open('functions')
    await page.getByRole('button', { name: 'New function' }).click()
    await page.locator('input[type=file]').setInputFiles(component)
    for (const [name, topics] of [['Reads', 'gate,'], ['Writes', 'left,stayed,']]) await page.getByRole('textbox', { name }).pressSequentially(topics)
    await page.getByLabel('Settings').fill('{"unknown": 1}')
    await page.getByRole('button', { name: 'Try on the newest records' }).click()
    await see('unknown field')
    await page.getByLabel('Settings').fill('{}')
    await page.getByRole('button', { name: 'Try on the newest records' }).click()
    for (const text of ['2 records tried: 1 output, 0 dropped, 1 failed', 'the value is not a flight', 'to left']) await see(text)
    assert(!(await api('GET', 'topics')).some(({ name }) => name === 'left'))
    await page.getByRole('button', { name: 'Deploy', exact: true }).click()
    await see('The task gate-1 has failed')
    await page.locator('pre', { hasText: '<b>no flight' }).waitFor()
  })
  await job('restart only the failed task', async () => {
    const answered = page.waitForResponse('**/restart-failed')
    await page.getByRole('button', { name: 'Restart 1 failed task' }).click()
    assert.deepEqual((await (await answered).json()).restarted, ['gate-1'])
    await page.getByRole('link', { name: 'Open in gate' }).click()
    await page.getByRole('button', { name: 'Edit and write again' }).waitFor()
  })
  await job('filter records that do not all fit their schema', async () => {
    await api('POST', 'topics/airports/records', { records: [{ value: 'not an airport' }] })
    await open(`topics/airports?where=${encodeURIComponent("faa = 'JFK'")}`)
    await see('1 record does not fit the schema')
    assert.equal(await page.locator('tbody tr').count(), 1)
  })
  await browser.close()
  if (problems.length > 0) throw new Error(`errors in the page:\n${problems.join('\n')}`)
}

main().then(
  () => process.exit(0),
  (error) => {
    console.error(error.message)
    process.exit(1)
  },
)
