// The code of a function, which is a script or a Wasm component: its field in the form, and its card.

import { Button, FileButton, Group, SegmentedControl, Skeleton, Text } from '@mantine/core'
import { IconDownload, IconUpload } from '@tabler/icons-react'
import { Suspense, lazy, useRef } from 'react'
import useSWRImmutable from 'swr/immutable'
import { request } from '../api'
import { Card, Empty, Problem } from '../components'
import { bytes } from '../format'
import { download } from './record-table'

const Editor = lazy(() => import('../editor'))

/** A script without a `stem` gets the name of its function. A component without a `file` is the deployed one. */
export interface Code {
  language: 'js' | 'ts' | 'wasm'
  text: string
  stem?: string
  file?: File
}

/** Start of a stored script's last line, which names it. */
const NAME_LINE = '\n//# sourceURL='
/** The node's limit. A larger file would only freeze the editor. */
const SCRIPT_BYTES_MAX = 16 << 20
const LANGUAGES = [
  { value: 'js', label: 'JavaScript' },
  { value: 'ts', label: 'TypeScript' },
]

export const TEMPLATE: Code = {
  language: 'js',
  text: `// Runs for each record. out.keep() forwards it, and out.json(data)
// writes a new value. A record without an output is dropped.
export function process(record, out) {
  const value = record.json();
  out.json({ ...value, checked: true });
}
`,
}

const stemOf = (name: string) => name.replace(/\.\w+$/, '')
const script = (name: string, text: string): Code => ({
  language: name.endsWith('.ts') ? 'ts' : 'js',
  stem: stemOf(name),
  text,
})
const fileName = (code: Code, name: string) => `${code.stem ?? name}.${code.language}`
const utf8 = (content: ArrayBuffer) => new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(content)

/** Returns the bytes to upload for the function `name`. */
export const content = (code: Code, name: string) =>
  code.language === 'wasm' ? code.file : new Blob([code.text, NAME_LINE, fileName(code, name)])

/** A file that is not a script goes to the node as it is, which says what is wrong with it. */
async function open(file: File): Promise<Code> {
  const text =
    file.size > SCRIPT_BYTES_MAX
      ? null
      : await file
          .arrayBuffer()
          .then(utf8)
          .catch(() => null)
  return text === null || text.startsWith('\0')
    ? { ...TEMPLATE, language: 'wasm', stem: stemOf(file.name), file }
    : script(file.name, text)
}

async function load(path: string): Promise<Code> {
  const head = await request('HEAD', path)
  if (head.headers.get('content-type') === 'application/wasm') return { ...TEMPLATE, language: 'wasm' }
  const stored = utf8(await (await request('GET', path)).arrayBuffer())
  const at = stored.lastIndexOf(NAME_LINE)
  const name = stored.slice(at + NAME_LINE.length).trimEnd()
  return at < 0 || name.includes('\n') ? script('script.js', stored) : script(name, stored.slice(0, at))
}

export const useDeployedCode = (spec: Record<string, unknown>) =>
  useSWRImmutable(spec.component ? `/v1/components/${spec.component}` : null, load)

export function CodeField({ code, change, run }: { code: Code; change: (code: Code) => void; run: () => void }) {
  const forget = useRef<() => void>(null)
  const choose = (file: File | null) =>
    file &&
    void open(file)
      .then(change)
      .finally(() => forget.current?.())
  return (
    <div>
      <Group justify="space-between" gap="xs" mb={6}>
        <SegmentedControl
          size="xs"
          data={code.language === 'wasm' ? [...LANGUAGES, { value: 'wasm', label: 'Wasm' }] : LANGUAGES}
          value={code.language}
          onChange={(language) => change({ ...code, language: language as Code['language'] })}
        />
        <FileButton accept=".js,.mjs,.ts,.wasm" resetRef={forget} onChange={choose}>
          {(props) => (
            <Button {...props} size="xs" variant="subtle" leftSection={<IconUpload size={14} />}>
              Open a script or a .wasm file
            </Button>
          )}
        </FileButton>
      </Group>
      <div className="card script script-field">
        {code.language === 'wasm' ? (
          <Empty title={code.file?.name ?? 'The deployed component'}>
            {code.file ? bytes(code.file.size) : 'It stays unless you open another file.'}
          </Empty>
        ) : (
          <Suspense fallback={<Skeleton height={240} />}>
            <Editor
              label="Script"
              language={code.language}
              value={code.text}
              change={(text) => change({ ...code, text })}
              run={run}
            />
          </Suspense>
        )}
      </div>
      {code.text.includes('\n//# sourceMappingURL=') && (
        <Text size="xs" c="dimmed" mt={4}>
          This script is a bundle. The next build replaces your changes, and errors name the lines of its sources.
        </Text>
      )}
    </div>
  )
}

/** Shows nothing for a component. */
export function Source({ name, spec }: { name: string; spec: Record<string, unknown> }) {
  const { data: code, error } = useDeployedCode(spec)
  if (error) return <Problem title="The code cannot be read" error={error} />
  if (!code || code.language === 'wasm') return null
  const file = fileName(code, name)
  return (
    <Card
      title={file}
      p={0}
      right={
        <Button
          size="compact-xs"
          variant="subtle"
          leftSection={<IconDownload size={14} />}
          onClick={() => download(file, code.text, 'application/octet-stream')}
        >
          Download
        </Button>
      }
    >
      <div className="script">
        <Suspense>
          <Editor label="Source" language={code.language} value={code.text} />
        </Suspense>
      </div>
    </Card>
  )
}
