// Sequelize, over node-postgres, reads a table and a view, and changes rows. PGHOST and PGPORT name the node.
const { deepStrictEqual: same } = require("node:assert");
const { Sequelize, DataTypes: { BIGINT, DATE, INTEGER, JSONB, TEXT } } = require("sequelize");

const db = new Sequelize(`postgres://ada@${process.env.PGHOST}:${process.env.PGPORT}/millstream`, {
  logging: false,
  define: { schema: "shop", timestamps: false },
});
const Order = db.define("order", { id: { type: INTEGER, primaryKey: true }, qty: INTEGER, at: DATE, details: JSONB });
const Total = db.define("total", { city: { type: TEXT, primaryKey: true }, qty: BIGINT });

async function main() {
  await db.authenticate();
  const at = new Date("2026-01-01T10:00:00Z");
  same((await Order.findByPk(1)).get(), { id: 1, qty: 1, at, details: { gift: true } });
  same(await Order.count({ where: { at, details: { gift: true } } }), 1);
  same(await Total.findAll({ order: ["city"], raw: true }), [{ city: "Oslo", qty: "5" }, { city: "Rome", qty: "2" }]);

  const order = await db.transaction((transaction) => Order.create({ id: 4, qty: 1, at, details: { a: 1 } }, { transaction }));
  await order.increment("qty");
  same(order.get(), { id: 4, city: null, qty: 2, price: null, at, details: { a: 1 } });
  same(await Order.destroy({ where: { id: 4 } }), 1);
  await db.close();
}

main();
