/** Adds the customer to each order. The requests of a batch are sent together. */
import type { Output, Record } from "millstream";

let api: string;

export function configure(settings: { api: string }) {
  api = settings.api;
}

export async function process(record: Record, out: Output) {
  const order = record.json<{ customer: string }>();
  const response = await fetch(`${api}/customers/${encodeURIComponent(order.customer)}.json`);
  if (!response.ok && response.status !== 404) throw new Error(`status ${response.status}`);
  out.json({ ...order, details: response.ok ? await response.json() : null });
}
