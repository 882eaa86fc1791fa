/** The JavaScript guest of the conformance suite. It behaves like `tests/guests/conformance`, and adds `rows` and `filter-row`. */
import { table } from "millstream";

let settings, context, mode, rows;

export function configure(given, givenContext) {
  settings = given;
  context = givenContext;
  mode = MODES[settings.mode ?? "keep"];
  if (mode === undefined) throw new Error(`unknown mode "${settings.mode}"`);
  process = settings.faults ? withFaults : mode;
}

export let process = withFaults;

export function timer(timer, out) {
  if (settings.mode === "poll") return poll(timer, out);
  if (settings.mode === "quiet") return out.json({ key: timer.state.key, quiet: timer.state.get() });
  out.json({ key: timer.state.key, ...timer.state.get() });
  timer.state.delete();
}

const text = (bytes) => bytes && new TextDecoder().decode(bytes);

const MODES = {
  keep: (_, out) => out.keep(),
  route: (record, out) => out.keep(record.json().to),
  row: (_, out) => out.row({ key: "k", value: null, headers: [["h", "1"], ["h", null]], timestamp: 5 }),
  rows: (record, out) => record.json().forEach((row) => (typeof row === "string" ? out.value(row) : out.row(row))),
  json: (record, out) => out.json({ ...record.json(), ...settings.set }),
  split: (record, out) => record.json().forEach((element) => out.json(element)),
  upper: (record, out) => out.value(record.value && record.text().toUpperCase()),
  random: (_, out) => out.json(Math.floor(Math.random() * 2 ** 53)),
  count: (record, out) => storeCount(record.state, nextCount(record.state), out),
  poll,

  context(record, out) {
    console.log(`settings: ${JSON.stringify(settings)}`);
    const { use, inputs, outputs, tables } = context;
    const { topic, partition, offset, timestamp } = record;
    const headers = record.headers().map(([name, value]) => [name, text(value)]);
    const ofRecord = { topic, partition, offset, timestamp, key: record.keyText(), headers, idempotency_key: record.idempotencyKey };
    out.json({ function: context.function, use, inputs, outputs, tables, settings, ...ofRecord });
  },

  mask(record, out) {
    const field = settings.field ?? "email";
    const value = record.value && record.json();
    if (value?.[field] === undefined) out.keep();
    else out.json({ ...value, [field]: "***" });
  },

  filter(record, out) {
    const { id, user, kind, amount } = record.json();
    if (amount >= 500) out.json({ id, user, kind, amount, fee: amount * 0.029 + 0.3 });
  },

  "filter-row"(record, out) {
    const { id, user, kind, amount } = record.json();
    if (amount >= 500) out.row({ key: user, json: { id, user, kind, amount, fee: amount * 0.029 + 0.3 } });
  },

  lookup(record, out) {
    rows ??= table(settings.table ?? context.tables[0]);
    const value = record.json();
    out.json({ ...value, found: rows.get(value[settings.field ?? "user"]) ?? null });
  },

  dedup({ state }, out) {
    if (state.get() === undefined) {
      store(state, true);
      out.keep();
    }
  },

  window({ state, timestamp }, out) {
    const start = timestamp - (timestamp % (settings.size_ms ?? 60000));
    const open = state.get();
    const count = open?.start === start ? open.count + 1 : 1;
    state.set({ start, count });
    out.json({ key: state.key, start, count });
  },

  quiet(record, out) {
    if (record.value === null) return out.keep();
    record.state.setTimerIn(settings.gap_ms ?? 60000);
    MODES.count(record, out);
  },

  sessions({ state, timestamp }, out) {
    const gap = settings.gap_ms ?? 60000;
    const fresh = { start: timestamp, end: timestamp, count: 0 };
    let open = state.get() ?? fresh;
    if (timestamp >= open.end + gap) {
      out.json({ key: state.key, ...open });
      open = fresh;
    }
    const end = Math.max(open.end, timestamp);
    state.set({ start: Math.min(open.start, timestamp), end, count: open.count + 1 });
    state.setTimer(end + gap);
  },

  async http(record, out) {
    const response = await post(record);
    if (!settings.sink) out.value(await response.bytes());
  },

  move(record, out) {
    const { from, price } = record.json();
    const previous = record.state.get() ?? null;
    record.state.set({ last: from });
    out.json({ to: [from], twice: price * 2, count: 1, previous, found: table("rates").get("r").rate });
  },

  store(record, out) {
    const list = [0.1 + 0.2, 1e20, 1e300, 5e-324, -0, 1, 2n ** 64n, null, "\ud800"];
    const unstorable = [NaN, { a: [1 / 0] }, { a: undefined }, [new Date()], { a: { b: new Map() } }, { a: 1n }, new (class Cart {})(), new Array(2)];
    const command = record.text();
    if (command === "get") out.json(record.state.get().list.every((item, at) => Object.is(item, list[at])));
    else if (command === "out") out.json([null, [NaN]]);
    else record.state.set(command === "set" ? { list } : unstorable[command]);
  },

  async "http-json"(record, out) {
    out.json(await (await post(record)).json());
  },

  async "http-count"(record, out) {
    const count = nextCount(record.state);
    await post(record);
    storeCount(record.state, count, out);
  },
};

async function poll({ state }, out) {
  const response = await fetch(`${settings.url}?after=${state.get() ?? 0}`);
  const { items, next } = await response.json();
  items.forEach((item) => out.json(item));
  state.set(next);
  state.setTimerIn(items.length > 0 ? 0 : (settings.interval_ms ?? 100));
}

async function post(record) {
  const headers = new Headers();
  if (record.idempotencyKey) headers.set("Idempotency-Key", record.idempotencyKey);
  if (settings.token) headers.set("Authorization", `Bearer ${settings.token}`);
  const signal = settings.timeout_ms && AbortSignal.timeout(settings.timeout_ms);
  const fallback = (error) => (error.name === "TimeoutError" ? new Response("fallback") : Promise.reject(error));
  const response = await fetch(settings.url, { method: "POST", headers, body: record.value, signal }).catch(fallback);
  if (response.status >= 400) throw new Error(`status ${response.status}`);
  return response;
}

function nextCount(state) {
  const count = state.get() ?? 0;
  if (!Number.isInteger(count)) throw new Error("the state is not an integer");
  return count + 1;
}

function storeCount(state, count, out) {
  store(state, count);
  out.json({ key: state.key, count });
}

function store(state, value) {
  state.set(value);
  if (settings.expire_ms !== undefined) state.expireIn(settings.expire_ms);
}

async function withFaults(record, out) {
  const value = text(record.value) ?? "";
  if (value.includes("!drop")) return;
  try {
    await mode(record, out);
  } finally {
    if (value.includes("!reject")) throw new Error("rejected on request");
    // This recursion fills the stack of the host before QuickJS notices it.
    if (value.includes("!trap")) JSON.parse("[".repeat(1e5));
    while (value.includes("!loop"));
    for (const blocks = []; value.includes("!oom"); ) blocks.push(new Uint8Array(1 << 20));
    if (value.includes("!big")) record.state.set("x".repeat(2 << 20));
  }
}
