/** `URL` and `URLSearchParams`. */

// While it loads, the package reads the prototype of async generators, which the build has turned into plain functions.
Function.prototype.prototype = {};
const { URL, URLSearchParams } = require("whatwg-url");
delete Function.prototype.prototype;

Object.assign(globalThis, { URL, URLSearchParams });
