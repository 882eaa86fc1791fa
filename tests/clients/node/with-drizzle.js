// Drizzle reads two views and changes rows. PGHOST and PGPORT name the node.
const { deepStrictEqual: same } = require("node:assert");
const { eq, lt, sql } = require("drizzle-orm");
const { drizzle } = require("drizzle-orm/node-postgres");
const { bigint, integer, jsonb, pgSchema, text, timestamp } = require("drizzle-orm/pg-core");

const shop = pgSchema("shop");
const orders = shop.table("orders", { id: integer().primaryKey(), city: text(), qty: integer(), at: timestamp({ withTimezone: true }), details: jsonb() });
const large = shop.view("large", { id: integer(), city: text() }).existing();
const totals = shop.materializedView("totals", { city: text(), qty: bigint({ mode: "number" }) }).existing();

async function main() {
  const db = drizzle({ connection: {} });
  same(await db.select().from(totals).orderBy(totals.city), [{ city: "Oslo", qty: 5 }, { city: "Rome", qty: 2 }]);

  const at = new Date("9999-12-31T00:00:00Z");
  const rows = [{ id: 4, city: "Bern", qty: 3 }, { id: 5, at, details: { a: 1 } }];
  const written = await db.transaction((transaction) => transaction.insert(orders).values(rows).returning());
  same(written, rows.map((row) => ({ city: null, qty: null, at: null, details: null, ...row })));
  same(await db.$count(orders, lt(orders.at, at)), 3);
  await db.update(orders).set({ city: sql`default` }).where(eq(orders.id, 4));
  same(await db.select().from(large).where(eq(large.id, 4)), [{ id: 4, city: null }]);
  await db.$client.end();
}

main();
