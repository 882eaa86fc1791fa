// Opens the running example `examples/live-rows` in Chromium, as two users. The argument is the path of Chromium.

const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const { runJobs } = require('../console-jobs')

const SHOP = 'http://localhost:8080'
const answers = []
let page

const sql = (statement) => execFileSync('millstream', ['sql', '-c', statement])

/** Waits until the table with this id has these rows, in this order. */
async function shows(id, rows) {
  const hasRows = ([id, text]) => [...document.getElementById(id).rows].map((row) => [...row.cells].map((cell) => cell.textContent).join(' ')).join() === text
  await page.waitForFunction(hasRows, [id, rows.join()])
}

function opened(newPage) {
  page = newPage
  page.on('response', (response) => response.url().includes('table=my_orders') && answers.push(response.text().catch(() => '')))
}

runJobs({
  async 'the example installs the client that the tests use'() {
    const version = (file) => require(file).dependencies['@electric-sql/client']
    assert.equal(version('../../../../examples/live-rows/package.json'), version('../package.json'))
  },
  async 'the page shows the leaderboard and the orders of its user'() {
    await page.goto(`${SHOP}/?user=ada`)
    await shows('leaderboard', ['bob 200', 'ada 150'])
    await shows('my_orders', ['1 tea 120', '3 cups 30'])
  },
  async 'both follow the changes'() {
    sql("INSERT INTO orders VALUES (4, 'ada', '<b>pot', 90), (5, 'bob', 'secret', 1)")
    sql("UPDATE orders SET customer = 'bob' WHERE id = 3")
    await shows('leaderboard', ['bob 231', 'ada 210'])
    await shows('my_orders', ['1 tea 120', '4 <b>pot 90'])
    const received = (await Promise.all(answers)).join()
    assert.match(received, /pot/)
    assert.doesNotMatch(received, /bob|secret/)
  },
  async 'another user has other orders'() {
    await page.getByRole('link', { name: 'bob' }).click()
    await shows('my_orders', ['2 coffee 200', '3 cups 30', '5 secret 1'])
  },
  async 'a page of another origin reads nothing'() {
    const read = () => page.evaluate(() => fetch('http://127.0.0.1:9081/v1/shape?table=leaderboard&offset=-1').then(({ status }) => status, () => 'blocked'))
    assert.equal(await read(), 200)
    await page.goto('http://127.0.0.1:8080/keys')
    assert.equal(await read(), 'blocked')
  },
}, { executablePath: process.argv[2], opened })
