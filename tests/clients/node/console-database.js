// Follows a PostgreSQL database from the console. Arguments: the HTTP address of an empty node, the URL of a user who owns the
// tables but may not replicate, a folder for the pictures, the path of Chromium, and the command of psql as a superuser.
// Prints a JSON line for each finished job.

const assert = require('node:assert/strict')
const { execFileSync } = require('node:child_process')
const { picture, runJobs, textField } = require('./console-jobs')

const [, , address, url, pictures, executablePath, psql, ...psqlArguments] = process.argv
const base = `http://${address}`
let page

const execute = (input) => execFileSync(psql, psqlArguments, { input }).toString().trim()
const see = (text) => page.getByText(text).first().waitFor()
const click = (name) => page.getByRole('button', { name, exact: true }).click()

async function startConnector(type, name) {
  await page.goto(`${base}/#/connectors`)
  await click('New connector')
  await textField(page, 'Type').click()
  await page.getByRole('option', { name: `${type} (` }).click()
  await textField(page, 'Name').fill(name)
  await page.getByLabel(/^url/).fill(url)
}

const JOBS = {
  async 'choose tables and see what is missing'() {
    await startConnector('postgres-cdc', 'shop')
    await click('Connect and list the tables')
    await page.getByLabel('public.orders').check()
    await page.getByLabel('public.customers').check()
    await page.locator('pre', { hasText: 'REPLICATION' }).scrollIntoViewIfNeeded()
  },
  async 'fix it with the SQL of the page'() {
    execute(await page.locator('pre', { hasText: 'REPLICATION' }).innerText())
    await click('Check again')
    await see('These settings work')
    await click('Create connector')
    for (const text of ['2 of 2 tables', 'Behind the source', 'Retained WAL']) await see(text)
  },
  async 'snapshot a table again'() {
    await click('Snapshot public.customers again')
    await click('Snapshot again')
    await see('The snapshot of public.customers starts')
    await page.goto(`${base}/#/topics/shop.public.customers?live=yes`)
    await page.getByRole('cell', { name: 'ada', exact: true }).nth(1).waitFor()
  },
  async 'see the databases in the flow'() {
    await startConnector('postgres', 'report')
    await textField(page, 'Topics').pressSequentially('shop.public.orders,')
    await page.getByLabel(/^url/).fill(url.replace(/shop$/, 'reports'))
    await click('Create connector')
    await see('Specification')
    await page.goto(`${base}/#/flow`)
    for (const hasText of [/database\s*shop/i, /database\s*reports/i, 'shop.public.orders']) await page.locator('.flow-node', { hasText }).waitFor()
  },
  async 'compare the tables with their topics'() {
    await page.goto(`${base}/#/connectors/shop`)
    await see('No check has run yet')
    await click('Verify')
    await see('The last check ended at')
  },
  async 'delete a connector whose database refuses it'() {
    execute('ALTER ROLE app NOLOGIN')
    await page.goto(`${base}/#/connectors/shop`)
    await click('More')
    await page.getByRole('menuitem', { name: 'Delete' }).click()
    await click('Delete the connector')
    await see('pg_drop_replication_slot')
    await picture(page, pictures, 'refused delete')
    await click('Delete anyway')
    await see('Deleted shop')
    assert.equal(execute('SELECT count(*) FROM pg_replication_slots'), '1')
  },
}

runJobs(JOBS, { executablePath, pictures, opened: (one) => (page = one) })
