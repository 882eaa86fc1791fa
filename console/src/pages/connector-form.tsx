// Form for a connector, made from the JSON Schema of its type.

import { Anchor, Autocomplete, Button, Group, JsonInput, PasswordInput, Select, Stack, Switch, TagsInput, Text, TextInput } from '@mantine/core'
import { useMemo, useState } from 'react'
import { send, useApi, type Topic } from '../api'
import { Problem, attempt, succeeded } from '../components'
import { text } from '../format'
import { parse } from '../json'
import { go, link } from '../route'
import { useSession } from '../session'

interface Schema {
  type?: string | string[]
  description?: string
  default?: unknown
  writeOnly?: boolean
  enum?: string[]
  const?: string
  oneOf?: Schema[]
  anyOf?: Schema[]
  $ref?: string
  items?: Schema
  properties?: Record<string, Schema>
  required?: string[]
  $defs?: Record<string, Schema>
}

interface ConnectorType {
  name: string
  direction: string
  needs_admin: boolean
  description: string
}

function resolve(schema: Schema, root: Schema): Schema {
  const named = schema.$ref?.replace('#/$defs/', '')
  const target = named ? { ...root.$defs?.[named], ...schema, $ref: undefined } : schema
  const some = target.anyOf?.find((one) => one.type !== 'null')
  return some ? { ...resolve(some, root), description: target.description ?? some.description, default: target.default } : target
}

const choices = (schema: Schema): string[] | undefined => schema.enum ?? (schema.oneOf?.every((one) => one.const !== undefined) ? schema.oneOf.map((one) => one.const!) : undefined)
const typeOf = (schema: Schema) => (Array.isArray(schema.type) ? schema.type.find((one) => one !== 'null') : schema.type)
const NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?$/

function Field({ name, schema, required, value, change }: { name: string; schema: Schema; required: boolean; value: unknown; change: (value: unknown) => void }) {
  const shared = { label: name, required, description: schema.description?.replaceAll('\n', ' ') }
  const placeholder = schema.default == null ? undefined : typeof schema.default === 'object' ? JSON.stringify(schema.default) : String(schema.default)
  const options = choices(schema)
  const given = value === undefined || value === null ? '' : value
  if (options) return <Select {...shared} placeholder={placeholder ?? options[0]} data={options} clearable={!required} value={given === '' ? null : String(given)} onChange={(next) => change(next ?? undefined)} />
  switch (typeOf(schema)) {
    case 'boolean':
      return <Switch {...shared} checked={Boolean(value ?? schema.default)} onChange={(event) => change(event.currentTarget.checked)} />
    case 'integer':
    case 'number':
      // A number input would round the value to a double.
      return <TextInput {...shared} placeholder={placeholder} inputMode="decimal" defaultValue={text(given)} onChange={({ currentTarget: { value } }) => change(NUMBER.test(value) ? parse(value) : value || undefined)} />
    case 'array':
      if (typeOf(schema.items ?? {}) === 'string') return <TagsInput {...shared} placeholder="Enter adds a value" value={(value as string[]) ?? []} onChange={(next) => change(next.length > 0 ? next : undefined)} />
      return <Json {...shared} value={value} change={change} />
    case 'object':
      return <Json {...shared} value={value} change={change} />
    default:
      return schema.writeOnly ? (
        <PasswordInput {...shared} placeholder="${env:MILLSTREAM_SECRET_…}" value={String(given)} onChange={(event) => change(event.currentTarget.value || undefined)} />
      ) : (
        <TextInput {...shared} placeholder={placeholder} value={String(given)} onChange={(event) => change(event.currentTarget.value || undefined)} />
      )
  }
}

/** Input for a value without a field of its own. Text that is not JSON yet stays in the input. */
function Json({ value, change, ...shared }: { label: string; description?: string; required: boolean; value: unknown; change: (value: unknown) => void }) {
  const [typed, setTyped] = useState(value === undefined ? '' : JSON.stringify(value, null, 2))
  const edit = (next: string) => {
    setTyped(next)
    try {
      change(next.trim() === '' ? undefined : parse(next))
    } catch {
      // The input marks it as invalid when it loses the focus.
    }
  }
  return <JsonInput {...shared} autosize minRows={2} placeholder="{ }" validationError="This is not JSON." value={typed} onChange={edit} />
}

export default function ConnectorForm({ name: edited, spec, close }: { name?: string; spec?: Record<string, unknown>; close: () => void }) {
  const types = useApi<ConnectorType[]>('/v1/connector-types', 0)
  const topics = useApi<Topic[]>('/v1/topics', 0)
  const [type, setType] = useState<string | null>((spec?.type as string) ?? null)
  const schema = useApi<Schema>(type ? `/v1/connector-types/${type}` : null, 0)
  const [name, setName] = useState(edited ?? '')
  const [own, setOwn] = useState<string[]>((spec?.topics as string[]) ?? [])
  const [settings, setSettings] = useState<Record<string, unknown>>((spec?.settings as Record<string, unknown>) ?? {})
  const { user } = useSession()
  const [all, setAll] = useState(false)
  const [valid, setValid] = useState<boolean>()
  const chosen = types.data?.find((one) => one.name === type)
  const fields = useMemo(() => {
    const required = schema.data?.required ?? []
    const pairs = Object.entries(schema.data?.properties ?? {}).map(([field, one]) => ({ field, required: required.includes(field), schema: resolve(one, schema.data!) }))
    return pairs.sort((a, b) => Number(b.required) - Number(a.required))
  }, [schema.data])
  // Fields that this form does not show, such as the error policy, stay as they are.
  const body = { ...spec, name, type, topics: own, settings, replace: Boolean(edited) }
  const submit = async (validate: boolean) => {
    setValid(undefined)
    const done = await attempt(validate ? 'use these settings' : 'save the connector', () => send('POST', validate ? '/v1/connectors/validate' : '/v1/connectors', body))
    if (!done) return
    if (validate) return setValid(true)
    succeeded(`${name} runs with these settings.`)
    close()
    go(link(['connectors', name]))
  }
  const basic = fields.filter((one) => one.required || settings[one.field] !== undefined)
  return (
    <form onSubmit={(event) => { event.preventDefault(); void submit(false) }}>
      <Stack>
        {!edited && <Select required data-autofocus label="Type" value={type} onChange={(next) => { setType(next); setSettings({}) }} data={(types.data ?? []).filter((one) => user.is_admin || !one.needs_admin).map((one) => ({ value: one.name, label: `${one.name} (${one.direction})` }))} description={chosen?.description} />}
        {types.error && <Problem title="The types cannot be loaded" error={types.error} />}
        {type && (
          <>
            {!edited && <TextInput required label="Name" value={name} onChange={(event) => setName(event.currentTarget.value)} />}
            {chosen?.direction === 'source' && own.length < 2 ? (
              <Autocomplete limit={50} label="Topic" description="Records are written here. The topic is created if it does not exist." value={own[0] ?? ''} onChange={(next) => setOwn(next ? [next] : [])} data={(topics.data ?? []).filter((one) => !one.internal).map((one) => one.name)} />
            ) : (
              <TagsInput limit={50} label="Topics" description="Records are read from these." value={own} onChange={setOwn} data={(topics.data ?? []).filter((one) => !one.internal).map((one) => one.name)} />
            )}
            {(all ? fields : basic).map((one) => (
              <Field key={`${type}.${one.field}`} name={one.field} schema={one.schema} required={one.required} value={settings[one.field]} change={(value) => setSettings((now) => {
                const next = { ...now, [one.field]: value }
                if (value === undefined) delete next[one.field]
                return next
              })} />
            ))}
            {fields.length > basic.length && <Anchor component="button" type="button" size="sm" onClick={() => setAll(!all)}>{all ? 'Only the settings in use' : `All ${fields.length} settings`}</Anchor>}
            {valid && <Text size="sm" c="teal">These settings work.</Text>}
            <Group justify="flex-end">
              <Button variant="default" onClick={() => void submit(true)}>Check</Button>
              <Button type="submit">{edited ? 'Save' : 'Create connector'}</Button>
            </Group>
          </>
        )}
      </Stack>
    </form>
  )
}
