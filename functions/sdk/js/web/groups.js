/**
 * The web globals that come from npm packages. A group is part of a component only if the function or one of its packages names one
 * of `globals` or `usedBy`, or if another such group `needs` it. All packages have the MIT license, except for webidl-conversions
 * (BSD-2-Clause). `needs` and `packages` list indirect dependencies too, which for packages fixes their versions.
 */
export const GROUPS = [
  {
    file: "decoder.js",
    globals: ["TextDecoder"],
    usedBy: [],
    needs: [],
    packages: { "@exodus/bytes": "1.16.0" },
  },
  {
    file: "url.js",
    globals: ["URL", "URLSearchParams"],
    usedBy: ["formData"],
    needs: ["decoder.js"],
    packages: { "@exodus/bytes": "1.16.0", punycode: "2.3.1", tr46: "6.0.0", "webidl-conversions": "8.0.1", "whatwg-url": "16.0.1" },
  },
  {
    file: "pattern.js",
    globals: ["URLPattern"],
    usedBy: [],
    needs: ["decoder.js", "url.js"],
    packages: { "urlpattern-polyfill": "10.1.0" },
  },
  {
    file: "events.js",
    globals: ["AbortController", "AbortSignal", "CustomEvent", "ErrorEvent", "Event", "EventTarget", "MessageChannel", "MessageEvent", "MessagePort", "PromiseRejectionEvent"],
    usedBy: ["Request"],
    needs: [],
    packages: { "event-target-shim": "6.0.2" },
  },
  {
    file: "blob.js",
    globals: ["Blob", "File", "FormData"],
    usedBy: ["blob", "formData"],
    needs: ["decoder.js"],
    packages: { "form-data-encoder": "4.1.0", "formdata-node": "6.0.3" },
  },
];
