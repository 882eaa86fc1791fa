// A reverse proxy that serves a node below a path and nothing else, as nginx does with `location /kafka/ { proxy_pass http://NODE/; }`.
// `MILLSTREAM_CONSOLE` names a folder with a built console, which then replaces the one in the node's binary.

const { once } = require('node:events')
const { existsSync, readFileSync } = require('node:fs')
const { createServer, request } = require('node:http')
const { extname } = require('node:path')

const TYPES = { '.html': 'text/html', '.js': 'text/javascript', '.css': 'text/css', '.svg': 'image/svg+xml' }

/** Returns the console's address without its last slash. `outside` gets each request for a path that is not below `prefix`. */
exports.startProxy = async (node, prefix, outside, port = 0) => {
  const server = createServer((incoming, outgoing) => {
    if (!incoming.url.startsWith(`${prefix}/`)) {
      outside(incoming)
      return outgoing.writeHead(404).end()
    }
    const path = incoming.url.slice(prefix.length)
    const file = process.env.MILLSTREAM_CONSOLE && `${process.env.MILLSTREAM_CONSOLE}${path === '/' ? '/index.html' : path}`
    if (file && existsSync(file)) return outgoing.writeHead(200, { 'content-type': TYPES[extname(file)] }).end(readFileSync(file))
    const forwarded = request(`http://${node}${path}`, { method: incoming.method, headers: incoming.headers, agent: false }, (response) => {
      outgoing.writeHead(response.statusCode, response.headers).flushHeaders()
      response.on('error', () => outgoing.destroy()).pipe(outgoing)
    })
    forwarded.on('error', () => (outgoing.headersSent ? outgoing.destroy() : outgoing.writeHead(502, { 'content-type': 'text/html' }).end('<h1>Bad Gateway</h1>')))
    outgoing.on('close', () => forwarded.destroy())
    incoming.pipe(forwarded)
  })
  await once(server.listen(port, '127.0.0.1'), 'listening')
  return `http://127.0.0.1:${server.address().port}${prefix}`
}
