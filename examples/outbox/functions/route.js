export function process(record, out) {
  // The deletion of a row is no event.
  if (record.value === null) return;
  const row = record.json();
  out.row({
    topic: `events.${row.aggregate_type}`,
    key: row.aggregate_id,
    headers: [["id", row.id]],
    // A captured jsonb is text.
    json: { type: row.type, ...JSON.parse(row.payload) },
  });
}
