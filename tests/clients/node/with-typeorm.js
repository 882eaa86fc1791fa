// TypeORM reads two views and changes rows. PGHOST and PGPORT name the node.
const { deepStrictEqual: same } = require("node:assert");
const { DataSource, EntitySchema, LessThan } = require("typeorm");

const entity = (name, columns) => new EntitySchema({ name, schema: "shop", columns });
const id = { type: "int", primary: true };
const optional = (type) => ({ type, nullable: true });
const Order = entity("orders", { id, city: optional("text"), qty: optional("int"), at: optional("timestamptz"), details: optional("jsonb") });
const Large = entity("large", { id, city: optional("text") });
const Total = entity("totals", { city: { type: "text", primary: true }, qty: optional("bigint") });

async function main() {
  const db = await new DataSource({ type: "postgres", entities: [Order, Large, Total] }).initialize();
  same(await db.manager.find(Total, { order: { city: "ASC" } }), [{ city: "Oslo", qty: "5" }, { city: "Rome", qty: "2" }]);

  const orders = db.getRepository(Order);
  const at = new Date("9999-12-31T00:00:00Z");
  await orders.save({ id: 4, qty: 3, at, details: { a: 1 } });
  same(await orders.findOneBy({ id: 4 }), { id: 4, city: null, qty: 3, at, details: { a: 1 } });
  same(await orders.countBy({ at: LessThan(at) }), 3);
  await orders.upsert({ id: 4, city: "Bern" }, ["id"]);
  same(await db.manager.findBy(Large, { city: "Bern" }), [{ id: 4, city: "Bern" }]);
  same((await orders.delete(4)).affected, 1);
  await db.destroy();
}

main();
