export function process(record, out) {
  // Both inputs use the same ids, so the primary key of `sales` also has the channel.
  const channel = record.topic.split(".")[0];
  const { id } = JSON.parse(record.keyText());
  const key = JSON.stringify({ channel, id });
  // A deleted order has no value, and deletes its sale.
  if (record.value === null) return out.row({ key, value: null });
  const order = record.json();
  const total = channel === "shop" ? order.amount : order.cents / 10;
  out.row({ key, json: { channel, id, customer_id: order.customer_id, total } });
}
