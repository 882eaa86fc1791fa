// Cards of a function's page: the places that use it, and the state of one key.

import { Badge, Button, Group, Stack, Text, TextInput } from '@mantine/core'
import { useState } from 'react'
import useSWR from 'swr'
import { ApiError, send, type FunctionUse } from '../api'
import { Block } from '../code'
import { Card, Problem } from '../components'
import { bytes } from '../format'
import { link } from '../route'
import { moment } from '../time'

export function Uses({ uses }: { uses: FunctionUse[] }) {
  return (
    <Card title="Used by">
      <Stack gap={6}>
        {uses.length === 0 && (
          <Text size="sm" c="dimmed">
            No topic, SQL function, stream, connector or rule calls it.
          </Text>
        )}
        {uses.map(({ kind, name, outdated }) => (
          <Group key={`${kind}/${name}`} gap="xs">
            <Text size="sm">
              {kind === 'sql-function' ? (
                <>
                  SQL function <code>{name}</code>
                </>
              ) : (
                <>
                  {kind}{' '}
                  <a className="name-link" href={link([`${kind}s`, name])}>
                    {name}
                  </a>
                </>
              )}
            </Text>
            {outdated && (
              <Badge variant="light" size="sm" color="orange" tt="none">
                keeps an older version until it is created again
              </Badge>
            )}
          </Group>
        ))}
      </Stack>
    </Card>
  )
}

const load = (path: string) =>
  send<{ value: unknown; encoding: string; timer: string | null; expiry: string | null }>('GET', path)

/** `first` is the key that is shown at once. */
export function KeyedState({ path, size, first = '' }: { path: string; size?: number; first?: string }) {
  const [typed, setTyped] = useState(first)
  const [key, setKey] = useState(first)
  const { data, error, mutate } = useSWR(key ? `${path}/state?key=${encodeURIComponent(key)}` : null, load, {
    shouldRetryOnError: false,
  })
  const lookUp = () => (typed === key ? void mutate() : setKey(typed))
  return (
    <Card
      title="State"
      right={
        size !== undefined && (
          <Text size="xs" c="dimmed">
            {bytes(size)} in memory
          </Text>
        )
      }
    >
      <Stack gap="xs">
        <Group
          component="form"
          gap="xs"
          onSubmit={(event) => {
            event.preventDefault()
            lookUp()
          }}
        >
          <TextInput
            flex={1}
            size="xs"
            aria-label="Key"
            placeholder="Key"
            value={typed}
            onChange={(event) => setTyped(event.currentTarget.value)}
          />
          <Button size="xs" variant="default" type="submit">
            Look up
          </Button>
        </Group>
        {error &&
          (error instanceof ApiError && error.status === 404 ? (
            <Text size="sm" c="dimmed">
              This key has no state.
            </Text>
          ) : (
            <Problem title="The state cannot be read" error={error} />
          ))}
        {data && !error && (
          <>
            <Block height={240} text={JSON.stringify(data.value, null, 2)} />
            <Text size="xs" c="dimmed">
              {data.encoding === 'base64' && 'In Base64. '}
              {data.timer ? `Timer at ${moment(Date.parse(data.timer))}` : 'No timer'},{' '}
              {data.expiry ? `expires at ${moment(Date.parse(data.expiry))}` : 'no expiry'}.
            </Text>
          </>
        )}
      </Stack>
    </Card>
  )
}
