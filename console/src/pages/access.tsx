// Users, ACLs, API tokens and quotas. Users who are not administrators see only their own tokens.

import { Alert, Badge, Button, Code, NativeSelect, PasswordInput, Stack, Tabs, Text, TextInput } from '@mantine/core'
import { modals } from '@mantine/modals'
import { IconPlus } from '@tabler/icons-react'
import type { FormEvent, ReactNode } from 'react'
import { mutate } from 'swr'
import { send, useApi } from '../api'
import { Card, DataTable, Empty, Heading, Problem, attempt, confirm, type Column } from '../components'
import { text } from '../format'
import { link, useQuery } from '../route'
import { useSession } from '../session'

type Values = Record<string, string>

const refresh = () => mutate(() => true)

/** Opens a dialog with named inputs. It stays open if the action fails. */
function ask(title: string, inputs: ReactNode, action: (values: Values) => Promise<unknown>) {
  const submit = (event: FormEvent<HTMLFormElement>) => {
    event.preventDefault()
    const values = Object.fromEntries(new FormData(event.currentTarget)) as Values
    void attempt('save it', () => action(values).then(() => modals.close(id)).then(refresh))
  }
  const id = modals.open({ title, children: <form onSubmit={submit}><Stack>{inputs}<Button type="submit">Save</Button></Stack></form> })
}

function Remove({ what, effect, action }: { what: string; effect: string; action: () => Promise<unknown> }) {
  const open = () => confirm({ title: `Delete ${what}?`, label: 'Delete', children: effect, action: () => attempt(`delete ${what}`, () => action().then(refresh)) })
  return <Button size="compact-xs" variant="subtle" color="red" aria-label={`Delete ${what}`} onClick={open}>Delete</Button>
}

function List<T>({ path, noun, about, add, columns }: { path: string; noun: string; about: string; add?: () => void; columns: Column<T>[] }) {
  const { data, error } = useApi<T[]>(path)
  if (error && !data) return <Problem title={`The ${noun}s cannot be loaded`} error={error} />
  return (
    <Card p={0} title={<Text span size="sm" c="dimmed">{about}</Text>} right={add && <Button size="xs" leftSection={<IconPlus size={15} />} onClick={add}>New {noun}</Button>}>
      <DataTable rows={data} id={text} filter={(row) => text(Object.values(row as object))} columns={columns} empty={<Empty title={`No ${noun}s yet`} />} />
    </Card>
  )
}

type User = { name: string; role: string | null; has_password: boolean; in_options: boolean }

const ROLES = [
  { value: 'read-only', label: 'read-only: reads all topics' },
  { value: 'write', label: 'write: changes all topics and groups' },
  { value: 'admin', label: 'admin: everything' },
  { value: 'none', label: 'none: only what ACLs allow' },
]

function editUser(user?: User) {
  const before = user && (user.role ?? 'none')
  ask(user ? `Edit ${user.name}` : 'New user', (
    <>
      {!user && <TextInput name="name" label="Name" required data-autofocus />}
      <PasswordInput name="password" label="Password" autoComplete="new-password" minLength={8} description={user ? 'Empty keeps the password.' : 'Empty for single sign-on or a client certificate.'} />
      <NativeSelect name="role" label="Role" data={ROLES} defaultValue={before} />
    </>
  ), ({ name, password, role }) => send(user ? 'PATCH' : 'POST', `/v1/users/${encodeURIComponent(user?.name ?? name!)}`, { password: password || null, role: role === before ? null : role }))
}

function Users() {
  const { user } = useSession()
  return <List<User> path="/v1/users" noun="user" about="The same users log in to Kafka, HTTP and PostgreSQL." add={() => editUser()} columns={[
    { title: 'Name', cell: (one) => <b>{one.name}</b>, by: (one) => one.name },
    { title: 'Role', cell: (one) => <Badge variant="light" size="sm" color={one.role === 'admin' ? 'orange' : one.role ? 'teal' : 'gray'}>{one.role ?? 'ACLs only'}</Badge>, by: (one) => one.role ?? '' },
    { title: 'Login', cell: (one) => (one.in_options ? "Password, in the node's options" : one.has_password ? 'Password' : 'Single sign-on or certificate'), optional: true },
    { title: '', right: true, cell: (one) => (
      <>
        {!one.in_options && one.name !== user.name && <Remove what={one.name} effect="The user's sessions and tokens end. The ACLs remain." action={() => send('DELETE', `/v1/users/${encodeURIComponent(one.name)}`)} />}
        <Button size="compact-xs" variant="subtle" aria-label={`Edit ${one.name}`} onClick={() => editUser(one)}>Edit</Button>
      </>
    ) },
  ]} />
}

type Acl = Record<'principal' | 'permission' | 'operation' | 'resource_type' | 'pattern_type' | 'name' | 'host', string>

const addAcl = () => ask('New ACL', (
  <>
    <TextInput name="user" label="User" description="* stands for all clients." required data-autofocus />
    <NativeSelect name="permission" label="Permission" data={['allow', 'deny']} />
    <NativeSelect name="operation" label="Operation" data={['read', 'write', 'create', 'delete', 'alter', 'describe', 'describe-configs', 'alter-configs', 'all']} />
    <NativeSelect name="resource_type" label="Resource" data={['topic', 'group', 'transactional-id', 'cluster']} />
    <TextInput name="name" label="Name" description="orders, a prefix such as orders-*, or * for all. The cluster needs none." />
  </>
), ({ user, name = '', ...rest }) => {
  const pattern = rest.resource_type === 'cluster' ? 'kafka-cluster' : name
  const prefix = /^(.+)\*$/.exec(pattern)?.[1]
  return send('POST', '/v1/acls', [{ ...rest, principal: `User:${user}`, host: '*', name: prefix ?? pattern, pattern_type: prefix ? 'prefixed' : 'literal' }])
})

function Acls() {
  return <List<Acl> path="/v1/acls" noun="ACL" about="ACLs add rights to a role. A denial overrides both." add={addAcl} columns={[
    { title: 'User', cell: (one) => <b>{one.principal.replace(/^User:/, '')}</b>, by: (one) => one.principal },
    { title: 'Operation', cell: (one) => <Badge variant="light" size="sm" color={one.permission === 'deny' ? 'red' : 'teal'}>{one.permission} {one.operation}</Badge>, by: (one) => one.operation },
    { title: 'Resource', cell: (one) => <>{one.resource_type} <Code>{one.name}{one.pattern_type === 'prefixed' && '*'}</Code></>, by: (one) => one.name },
    { title: 'From', cell: (one) => (one.host === '*' ? 'everywhere' : one.host), optional: true },
    { title: '', right: true, cell: (one) => <Remove what="this ACL" effect={`${one.permission} ${one.operation} on ${one.name} for ${one.principal} ends at once.`} action={() => send('POST', '/v1/acls/delete', [one])} /> },
  ]} />
}

type Token = { name: string; user: string; created: string; expires: string | null }

function Tokens() {
  const { user } = useSession()
  const add = () => ask('New token', (
    <>
      <TextInput name="name" label="Name" required data-autofocus />
      {user.is_admin && <TextInput name="user" label="User" required defaultValue={user.name} />}
      <TextInput name="days" type="number" min={1} label="Days" description="Empty for a token that does not expire." defaultValue={90} />
    </>
  ), async ({ days, ...rest }) => {
    const { token } = await send<{ token: string }>('POST', '/v1/tokens', { ...rest, days: days ? Number(days) : null })
    modals.open({ title: 'Copy the token now', children: <><Code block style={{ userSelect: 'all' }}>{token}</Code><Text size="sm" c="dimmed" mt="sm">It is not shown again. Use it in MILLSTREAM_TOKEN, or as a bearer token.</Text></> })
  })
  return <List<Token> path="/v1/tokens" noun="token" about="A token gives a program the rights of its user over HTTP." add={user.has_password || user.is_admin ? add : undefined} columns={[
    { title: 'Name', cell: (one) => <b>{one.name}</b>, by: (one) => one.name },
    { title: 'User', cell: (one) => one.user, by: (one) => one.user },
    { title: 'Created', cell: (one) => one.created.slice(0, 10), by: (one) => one.created, optional: true },
    { title: 'Expires', cell: (one) => one.expires?.slice(0, 10) ?? 'never' },
    { title: '', right: true, cell: (one) => <Remove what={one.name} effect="Programs that use this token are refused at once." action={() => send('DELETE', `/v1/tokens/${encodeURIComponent(one.name)}`)} /> },
  ]} />
}

type Quota = { entity: Record<string, string | null>; limits: Record<string, unknown> }

const addQuota = () => ask('New quota', (
  <>
    <NativeSelect name="kind" label="Applies to" data={['user', 'client-id', 'ip']} />
    <TextInput name="name" label="Name" description="Empty sets the default." data-autofocus />
    <NativeSelect name="quota" label="Quota" data={['producer_byte_rate', 'consumer_byte_rate', 'request_percentage', 'controller_mutation_rate', 'connection_creation_rate']} />
    <TextInput name="limit" type="number" step="any" label="Limit" required />
  </>
), ({ kind, name, quota, limit }) => send('PATCH', '/v1/quotas', { entity: { [kind!]: name || null }, limits: { [quota!]: Number(limit) } }))

function Quotas() {
  const remove = ({ entity, limits }: Quota) => send('PATCH', '/v1/quotas', { entity, limits: Object.fromEntries(Object.keys(limits).map((name) => [name, null])) })
  return <List<Quota> path="/v1/quotas" noun="quota" about="Kafka clients beyond their quota are slowed down." add={addQuota} columns={[
    { title: 'Applies to', cell: (one) => Object.entries(one.entity).map(([kind, name]) => (name === null ? `every ${kind}` : `${kind} ${name}`)).join(', ') },
    { title: 'Limits', cell: (one) => Object.entries(one.limits).map(([name, limit]) => <div key={name} className="mono">{name} = {text(limit)}</div>) },
    { title: '', right: true, cell: (one) => <Remove what="these quotas" effect="The defaults apply to these clients again." action={() => remove(one)} /> },
  ]} />
}

const TABS = [['users', 'Users', Users], ['acls', 'ACLs', Acls], ['tokens', 'Tokens', Tokens], ['quotas', 'Quotas', Quotas]] as const

export default function Access() {
  const { user, needs_login, is_enforced } = useSession()
  const [tab, setTab] = useQuery('tab', 'users')
  if (!needs_login) {
    return (
      <>
        <Heading title="Access" />
        <Alert mb="md" title="This node has no users">Nobody has to log in. Start it with <Code>MILLSTREAM_SASL_USERS=admin:PASSWORD</Code> to manage users, ACLs and tokens here.</Alert>
        {user.is_admin && <Quotas />}
      </>
    )
  }
  return (
    <>
      <Heading title="Access" about={`You are ${user.name}, with ${user.role ? `the role ${user.role}` : 'the rights of your ACLs'}.`}>
        {user.is_admin && <Button size="xs" variant="default" component="a" href={link(['topics', '__millstream_audit'])}>Audit log</Button>}
      </Heading>
      {!is_enforced && <Alert color="orange" mb="md" title="Every client has all rights">The first role or ACL changes that for good: clients without one are then refused, also on Kafka listeners without a login.</Alert>}
      {!user.is_admin ? <Tokens /> : (
        <Tabs value={tab} onChange={(value) => setTab(value ?? 'users')} keepMounted={false}>
          <Tabs.List mb="sm">{TABS.map(([value, label]) => <Tabs.Tab key={value} value={value}>{label}</Tabs.Tab>)}</Tabs.List>
          {TABS.map(([value, , Panel]) => <Tabs.Panel key={value} value={value}><Panel /></Tabs.Panel>)}
        </Tabs>
      )}
    </>
  )
}
