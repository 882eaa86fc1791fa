import react from '@vitejs/plugin-react'
import { createHash } from 'node:crypto'
import { readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { defineConfig, type Plugin } from 'vite'

const output = '../crates/api/http/console'

/** Writes the hash of the sources next to the built files. A test of the crate `http` compares it. */
function sources(): Plugin {
  return {
    name: 'sources',
    closeBundle() {
      const folders = ['src', 'public'].flatMap((folder) =>
        readdirSync(folder, { recursive: true, withFileTypes: true }),
      )
      const files = folders.filter((entry) => entry.isFile()).map((entry) => `${entry.parentPath}/${entry.name}`)
      const hash = createHash('sha256')
      for (const name of [...files, 'index.html', 'package-lock.json', 'vite.config.ts'].sort())
        hash.update(`${name}\0`).update(readFileSync(name)).update('\0')
      writeFileSync(`${output}/sources.txt`, `${hash.digest('hex')}\n`)
    },
  }
}

const node = `http://${process.env.MILLSTREAM_HTTP ?? '127.0.0.1:9080'}`
// The node refuses requests from pages of other origins, such as this development server.
const to = {
  target: node,
  configure: (proxy: {
    on: (event: string, act: (request: { removeHeader: (name: string) => void }) => void) => void
  }) => proxy.on('proxyReq', (request) => request.removeHeader('origin')),
}
const proxy = { '/v1': to, '/subjects': to, '/compatibility': to, '/config': to, '/readyz': to }

// The built files are checked in, because `cargo build` must not need Node.js. Names without hashes keep the changes
// readable; the node sends them with an ETag instead.
export default defineConfig({
  base: './',
  plugins: [react(), sources()],
  build: {
    outDir: output,
    emptyOutDir: true,
    // For older browsers, `light-dark()` is replaced with variables that Mantine's color scheme does not set.
    cssTarget: ['chrome123', 'firefox120', 'safari17.5'],
    chunkSizeWarningLimit: 1000,
    // The node lists every file in `crates/api/http/src/console.rs`. Code that two lazy pages share becomes a new one.
    rolldownOptions: {
      output: {
        entryFileNames: 'app.js',
        chunkFileNames: '[name].js',
        assetFileNames: '[name][extname]',
      },
    },
  },
  server: { proxy },
  preview: { proxy },
})
