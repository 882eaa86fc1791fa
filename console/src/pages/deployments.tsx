// Functions, streams, connectors and rules: state, progress, errors and actions. They share one runtime and one page.

import { Anchor, Button, Menu, Modal, SimpleGrid, Stack, Text, TextInput } from '@mantine/core'
import { useDisclosure } from '@mantine/hooks'
import { IconChevronDown, IconPlus } from '@tabler/icons-react'
import { useState } from 'react'
import { errorText, send, useApi, type Deployment, type DeploymentDetail, type Kind, type TaskStatus } from '../api'
import { Block } from '../code'
import { Card, DataTable, Empty, Figure, Heading, Problem, State, attempt, confirm, succeeded } from '../components'
import { bytes, count, many, moment } from '../format'
import { go, link } from '../route'
import { useSession } from '../session'
import ConnectorForm from './connector-form'
import { Failure } from './failure'
import FunctionForm from './function-form'
import RuleForm from './rule-form'

const WORDS: Record<Kind, { title: string; one: string; about: string; empty: React.ReactNode }> = {
  functions: { title: 'Functions', one: 'function', about: 'WebAssembly that transforms records inside the broker.', empty: <>Make one with <code>millstream function new</code>, build it, and try it here on real records before you deploy it.</> },
  streams: { title: 'Streams', one: 'stream', about: 'Streams and materialized views: SQL queries that stay up to date.', empty: <>Write a query on the <Anchor href="#/sql" size="sm">SQL page</Anchor> and choose “Keep this up to date”.</> },
  connectors: { title: 'Connectors', one: 'connector', about: 'Data from and to other systems.', empty: 'Create one to read files, receive HTTP requests or write to an object store.' },
  rules: { title: 'Event rules', one: 'rule', about: 'Patterns that send matching events on.', empty: 'Create one to send matching records to a topic or a URL.' },
}

const FORMS = { functions: FunctionForm, streams: undefined, connectors: ConnectorForm, rules: RuleForm }
/** Failed tasks whose errors are shown above the table of all tasks. */
const ERRORS_MAX = 3

const lagOf = (lag: { amount: number; unit: string } | null | undefined) => (lag == null || lag.amount === 0 ? 'caught up' : lag.unit === 'bytes' ? `${bytes(lag.amount)} behind` : `${many(lag.amount, lag.unit.replace(/s$/, ''))} behind`)

function Topics({ names }: { names: string[] }) {
  return <>{names.map((name, at) => <span key={name}>{at > 0 && ', '}<a className="name-link" href={link(['topics', name])}>{name}</a></span>)}</>
}

function Reset({ kind, name, close }: { kind: Kind; name: string; close: () => void }) {
  const [to, setTo] = useState('earliest')
  const reset = async () => {
    if (await attempt('move it', () => send('POST', `/v1/${kind}/${encodeURIComponent(name)}/reset`, { to }))) {
      succeeded(`${name} goes on at ${to}.`)
      close()
    }
  }
  return (
    <form onSubmit={(event) => { event.preventDefault(); void reset() }}>
      <Stack>
        <TextInput data-autofocus required label="Go on at" description="earliest, latest, an offset, or a time such as 2026-01-31T12:00:00Z. Records after it are processed again." value={to} onChange={(event) => setTo(event.currentTarget.value)} />
        <Button type="submit">Move</Button>
      </Stack>
    </form>
  )
}

function Errors({ data }: { data: DeploymentDetail }) {
  const failed = data.status.tasks.filter((task) => task.state === 'failed')
  if (failed.length > 0) return failed.slice(0, ERRORS_MAX).map((task) => <Failure key={task.task} title={`The task ${task.task} has failed`} message={errorText(task.error) ?? ''} />)
  const [error, earlier] = [errorText(data.error), errorText(data.last_error)]
  if (error) return <Failure title={data.state === 'failed' ? 'It has failed' : 'It is retrying'} message={error} />
  return earlier && <Failure past title="Earlier error" message={earlier} />
}

function Tasks({ tasks }: { tasks: TaskStatus[] }) {
  return (
    <Card title="Tasks" p={0}>
      <DataTable height={340} rows={tasks} id={(task) => task.task} empty={<Empty title="No tasks run" />} columns={[
        { title: 'Task', cell: (task) => task.task, by: (task) => task.task },
        { title: 'State', cell: (task) => <span title={errorText(task.error) ?? undefined}><State state={task.state} /></span>, by: (task) => task.state },
        { title: 'In', cell: (task) => count(task.records_in), by: (task) => task.records_in, right: true },
        { title: 'Out', cell: (task) => count(task.records_out), by: (task) => task.records_out, right: true, optional: true },
        { title: 'Behind', cell: (task) => (task.lag?.amount ? count(task.lag.amount) : '–'), by: (task) => task.lag?.amount ?? 0, right: true },
      ]} />
    </Card>
  )
}

function Log({ path }: { path: string }) {
  const lines = useApi<{ time: string; level: string; message: string }[]>(path).data ?? []
  return (
    <Card title="Log" p={0}>
      <div className="scroll" style={{ maxHeight: 340, paddingBottom: 10 }}>
        {lines.length === 0 && <Text size="sm" c="dimmed" px="md">Nothing was logged.</Text>}
        {lines.toReversed().map((line, at) => (
          <Text key={at} size="xs" className="mono" px="md" py={3} c={line.level === 'error' ? 'red' : undefined} style={{ overflowWrap: 'anywhere' }}>{moment(Date.parse(line.time)).slice(11, 19)} {line.message}</Text>
        ))}
      </div>
    </Card>
  )
}

function Detail({ kind, name }: { kind: Kind; name: string }) {
  const one = useApi<DeploymentDetail>(`/v1/${kind}/${encodeURIComponent(name)}`, 1500)
  const [resetting, setResetting] = useState(false)
  const [editing, setEditing] = useState(false)
  const [words, Form] = [WORDS[kind], FORMS[kind]]
  if (one.error && !one.data) return <Problem title={`The ${words.one} ${name} cannot be shown`} error={one.error} />
  const data = one.data
  if (!data) return null
  const act = (verb: string, said: string, body: unknown = {}) => async () => {
    if (await attempt(`${verb} ${name}`, () => send('POST', `/v1/${kind}/${encodeURIComponent(name)}/${verb}`, body).then(() => true))) succeeded(said)
    void one.mutate()
  }
  const remove = () => confirm({
    title: `Delete ${name}?`, label: `Delete the ${words.one}`, children: 'It stops now. Its topics keep their records.',
    action: async () => {
      if (await attempt(`delete ${name}`, () => send('DELETE', `/v1/${kind}/${encodeURIComponent(name)}`).then(() => true))) {
        succeeded(`Deleted ${name}.`)
        go(link([kind]))
      }
    },
  })
  const failed = data.status.tasks.filter((task) => task.state === 'failed')
  const isPartly = failed.length > 0 && failed.length < data.tasks
  const statement = typeof data.spec.sql === 'string' ? data.spec.sql : null
  const shown = { ...data.spec }
  for (const key of ['sql', 'query', 'schema']) if (statement) delete shown[key]
  return (
    <>
      <Heading title={name} parent={[words.title, link([kind])]} state={data.state} about={<>Generation {data.generation}, {lagOf(data.status.lag)}</>}>
        {data.may_change && (data.state === 'paused' ? <Button size="xs" onClick={act('resume', `${name} runs again.`)}>Resume</Button> : <Button size="xs" variant="default" onClick={act('pause', `${name} is paused.`)}>Pause</Button>)}
        {data.may_change && Form && <Button size="xs" variant="default" onClick={() => setEditing(true)}>Edit</Button>}
        {data.may_change && data.state === 'failed' && <Button size="xs" onClick={act('restart-failed', `The failed tasks of ${name} start again.`)}>{isPartly ? `Restart ${many(failed.length, 'failed task')}` : 'Restart'}</Button>}
        {data.may_change && data.state === 'retrying' && <Button size="xs" onClick={act('restart', `${name} starts again.`)}>Restart</Button>}
        {data.may_change && (
          <Menu position="bottom-end">
            <Menu.Target><Button size="xs" variant="default" rightSection={<IconChevronDown size={14} />}>More</Button></Menu.Target>
            <Menu.Dropdown>
              <Menu.Item onClick={act('restart', `${name} starts again.`)}>Restart all tasks</Menu.Item>
              <Menu.Item onClick={() => setResetting(true)}>Process records again…</Menu.Item>
              {data.history.length > 0 && <Menu.Item onClick={act('rollback', `${name} is back at its previous generation.`)}>Roll back to the previous generation</Menu.Item>}
              <Menu.Item color="red" onClick={remove}>Delete</Menu.Item>
            </Menu.Dropdown>
          </Menu>
        )}
      </Heading>
      <Errors data={data} />
      <SimpleGrid cols={{ base: 2, md: 4 }} mb="md">
        <Figure label="Records in" value={count(data.records_in)} note={data.inputs.length > 0 ? <>from <Topics names={data.inputs} /></> : 'since the last start'} />
        <Figure label="Records out" value={count(data.records_out)} note={data.outputs.length > 0 ? <>to <Topics names={data.outputs} /></> : 'since the last start'} />
        <Figure label="Failed records" value={count(data.records_failed)} colour={data.records_failed > 0 ? 'red' : undefined} note={data.dead_letter_topic ? <>dead letters in <Topics names={[data.dead_letter_topic]} /></> : 'since the last start'} />
        <Figure label="Tasks" value={count(data.tasks)} note={failed.length > 0 ? `${failed.length} failed` : 'none has failed'} />
      </SimpleGrid>
      <SimpleGrid cols={{ base: 1, lg: 2 }} style={{ alignItems: 'start' }}>
        <Stack miw={0}>
          <Tasks tasks={data.status.tasks} />
          <Log path={`/v1/${kind}/${encodeURIComponent(name)}/logs`} />
        </Stack>
        <Card title="Specification" p={0}>
          {statement && <Block text={statement} />}
          {(!statement || Object.keys(shown).length > 0) && <Block text={JSON.stringify(shown, null, 2)} />}
        </Card>
      </SimpleGrid>
      <Modal opened={resetting} onClose={() => setResetting(false)} title="Process records again"><Reset kind={kind} name={name} close={() => setResetting(false)} /></Modal>
      <Modal opened={editing} onClose={() => setEditing(false)} closeOnClickOutside={false} size={kind === 'functions' ? 860 : 'lg'} title={`Edit ${name}`}>
        {editing && Form && <Form name={name} spec={data.spec} close={() => setEditing(false)} />}
      </Modal>
    </>
  )
}

export default function Deployments({ kind, name }: { kind: Kind; name?: string }) {
  const all = useApi<Deployment[]>(name ? null : `/v1/${kind}`)
  const [open, { open: add, close }] = useDisclosure()
  const { user } = useSession()
  if (name) return <Detail key={name} kind={kind} name={name} />
  const [words, Form] = [WORDS[kind], FORMS[kind]]
  if (all.error && !all.data) return <Problem title={`The ${kind} cannot be loaded`} error={all.error} />
  return (
    <>
      <Heading title={words.title} about={words.about}>
        {user.writes_topics && kind === 'streams' && <Button size="xs" leftSection={<IconPlus size={15} />} onClick={() => go('#/sql')}>New stream</Button>}
        {user.writes_topics && Form && <Button size="xs" leftSection={<IconPlus size={15} />} onClick={add}>New {words.one}</Button>}
      </Heading>
      <Card p={0}>
        <DataTable rows={all.data} id={(one) => one.name} filter={(one) => one.name} empty={<Empty title={`No ${words.title.toLowerCase()} yet`}>{user.writes_topics && words.empty}</Empty>} columns={[
          { title: 'Name', cell: (one) => <a className="name-link" href={link([kind, one.name])}>{one.name}</a>, by: (one) => one.name },
          { title: 'State', cell: (one) => <State state={one.state} />, by: (one) => one.state },
          { title: 'Reads', cell: (one) => <Topics names={one.inputs} />, optional: true },
          { title: 'Writes', cell: (one) => <Topics names={one.outputs} />, optional: true },
          { title: 'In', cell: (one) => count(one.records_in), by: (one) => one.records_in, right: true },
          { title: 'Failed', cell: (one) => <Text span size="sm" c={one.records_failed ? 'red' : undefined}>{count(one.records_failed)}</Text>, by: (one) => one.records_failed, right: true, optional: true },
          { title: 'Behind', cell: (one) => (one.lag ? count(one.lag) : '–'), by: (one) => one.lag ?? 0, right: true },
          { title: 'Error', cell: (one) => <Text size="xs" c="red" lineClamp={2} maw={320}>{errorText(one.error)}</Text>, optional: true },
        ]} />
      </Card>
      <Modal opened={open} onClose={close} closeOnClickOutside={false} size={kind === 'functions' ? 860 : 'lg'} title={`New ${words.one}`}>
        {open && Form && <Form close={close} />}
      </Modal>
    </>
  )
}
