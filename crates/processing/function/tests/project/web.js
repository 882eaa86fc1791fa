// Each record names a check of the web globals. A check returns its result and the expected one.
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const caught = async (run) => {
  try {
    await run();
  } catch (error) {
    return error.name;
  }
};
let ticks = 0;
const ticker = setInterval(() => ticks++, 1);

const CHECKS = {
  url() {
    const url = new URL("../a b?q=1#top", "https://B\u00fccher.example:443/x/y/");
    url.searchParams.append("name", "\u00e9 &");
    return [[url.href, URL.canParse("nowhere")], ["https://xn--bcher-kva.example/x/a%20b?q=1&name=%C3%A9+%26#top", false]];
  },
  pattern: () => [new URLPattern({ pathname: "/users/:id" }).exec("https://example.com/users/7").pathname.groups, { id: "7" }],
  decoder() {
    const decoder = new self.TextDecoder();
    const parts = decoder.decode(Uint8Array.of(0x61, 0xc3), { stream: true }) + decoder.decode(Uint8Array.of(0xa9));
    const others = [["shift_jis", 0x82, 0xa0], ["latin1", 0x80], ["utf-8", 0xef, 0xbb, 0xbf, 0xff], ["utf-16be", 0, 0x41]];
    return [[parts, ...others.map(([name, ...bytes]) => new TextDecoder(name).decode(Uint8Array.from(bytes)))], ["a\u00e9", "\u3042", "\u20ac", "\ufffd", "A"]];
  },
  events() {
    const seen = [];
    const target = new (class extends EventTarget {})();
    target.addEventListener("order", (event) => seen.push(event.detail), { once: true });
    [1, 2].forEach((detail) => target.dispatchEvent(new CustomEvent("order", { detail })));
    return [seen, [1]];
  },
  async abort() {
    const signal = AbortSignal.any([new AbortController().signal, AbortSignal.timeout(1)]);
    await sleep(5);
    return [[signal instanceof EventTarget, await caught(() => fetch("http://localhost/", { signal }))], [true, "TimeoutError"]];
  },
  async channel() {
    const { port1, port2 } = new MessageChannel();
    port1.postMessage(new Set([4]));
    const { data } = await new Promise((resolve) => (port2.onmessage = resolve));
    port1.close();
    return [[...data], [4]];
  },
  async blob() {
    const file = new File([new Blob(["h\u00e9", Uint8Array.of(108)]), "lo"], "a.txt");
    return [[file.name, file.size, await file.slice(1).text()], ["a.txt", 6, "\u00e9llo"]];
  },
  async form() {
    const form = await new Response(new URLSearchParams({ user: "ada" })).formData();
    form.append("file", new Blob(["content"]), "a.txt");
    const request = new Request("http://localhost/", { method: "post", body: form });
    const boundary = request.headers.get("content-type").split("boundary=")[1];
    const parts = (await request.clone().text()).split(`--${boundary}`).slice(1, -1);
    return [[request.method, ...parts.map((part) => part.split("\r\n").at(-2))], ["POST", "ada", "content"]];
  },
  async response() {
    const response = Response.json({ a: 1 }, { status: 404, headers: [["Set-Cookie", "a=1"], ["set-cookie", "b=2"]] });
    return [
      [response.ok, await response.clone().json(), (await response.blob()).size, [...response.headers.keys()]],
      [false, { a: 1 }, 7, ["content-type", "set-cookie", "set-cookie"]],
    ];
  },
  async timeouts() {
    const [seen, began, before] = [[], performance.now(), ticks];
    setTimeout((value) => seen.push(value), 10, "second");
    clearTimeout(setTimeout(() => seen.push("never"), 1));
    setTimeout(() => seen.push("first"));
    await sleep(30);
    clearInterval(ticker);
    return [[seen, performance.now() - began >= 29, ticks > before], [["first", "second"], true, true]];
  },
  async small() {
    const isNow = Math.abs(performance.timeOrigin + performance.now() - Date.now()) < 1000;
    return [[await caught(() => structuredClone(sleep)), await caught(() => atob("*")), crypto instanceof Crypto, performance instanceof Performance, isNow], ["DataCloneError", "InvalidCharacterError", true, true, true]];
  },
};

export async function check(name) {
  const [found, expected] = (await CHECKS[name]()).map((value) => JSON.stringify(value));
  return found === expected ? "as expected" : `${found} instead of ${expected}`;
}
