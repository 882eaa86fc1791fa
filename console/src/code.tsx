// Values as text, with colours if they are JSON.

import { ActionIcon, CopyButton, Tooltip } from '@mantine/core'
import { IconCheck, IconCopy } from '@tabler/icons-react'
import { memo } from 'react'

/** Characters that get colours. Each token is an element, so longer text stays plain. */
const COLOURED_MAX = 30_000
/** A string, possibly cut off or followed by a colon, or another scalar. */
const TOKEN = /("(?:[^"\\]|\\.)*(?:"\s*:?|$)|-?\d[\d.eE+-]*|\b(?:true|false|null)\b)/

export const Coloured = memo(function Coloured({ text }: { text: string }) {
  if (text.length > COLOURED_MAX || !/^\s*[{[]/.test(text)) return text
  const kind = (token: string) => (token[0] !== '"' ? 'json-scalar' : token.endsWith(':') ? 'json-name' : 'json-string')
  return text.split(TOKEN).map((part, at) =>
    at % 2 === 0 ? (
      part
    ) : (
      <span key={at} className={kind(part)}>
        {part}
      </span>
    ),
  )
})

export function Copy({ value, label }: { value: string; label: string }) {
  // Browsers offer the clipboard only over HTTPS and on localhost.
  if (!navigator.clipboard) return null
  return (
    <CopyButton value={value}>
      {({ copied, copy }) => (
        <Tooltip label={copied ? 'Copied' : label}>
          <ActionIcon variant="subtle" color={copied ? 'teal' : 'gray'} aria-label={label} onClick={copy}>
            {copied ? <IconCheck size={16} /> : <IconCopy size={16} />}
          </ActionIcon>
        </Tooltip>
      )}
    </CopyButton>
  )
}

/** A block of text with a button that copies it. */
export function Block({
  text,
  label = 'Copy',
  framed,
  height,
}: {
  text: string
  label?: string
  framed?: boolean
  height?: number | string
}) {
  return (
    <div className={framed ? 'block card' : 'block'}>
      <pre className="pre" style={{ maxHeight: height }}>
        <Coloured text={text} />
      </pre>
      <div className="block-action">
        <Copy value={text} label={label} />
      </div>
    </div>
  )
}
