// Schemas by subject, with their versions.

import { Button, SegmentedControl } from '@mantine/core'
import { send, useApi } from '../api'
import { Block } from '../code'
import { Card, DataTable, Empty, Heading, Problem, attempt, confirm, succeeded } from '../components'
import { pretty } from '../format'
import { go, link, useQuery } from '../route'
import { useRights } from '../session'

interface Version {
  subject: string
  version: number
  id: number
  schema: string
  schemaType?: string
}

/** A property of the latest version. Only the visible rows of the list load it. */
function Latest({ subject, show }: { subject: string; show: (latest: Version) => string | number }) {
  const latest = useApi<Version>(`/subjects/${encodeURIComponent(subject)}/versions/latest`, 0).data
  return latest && show(latest)
}

function Subject({ name }: { name: string }) {
  const versions = useApi<number[]>(`/subjects/${encodeURIComponent(name)}/versions`, 10_000)
  const [chosen, setChosen] = useQuery('version')
  const version = chosen || (versions.data && String(versions.data.at(-1)))
  const schema = useApi<Version>(version ? `/subjects/${encodeURIComponent(name)}/versions/${version}` : null, 0)
  const may = useRights(name.replace(/-(key|value)$/, ''))
  if (versions.error && !versions.data) return <Problem title={`The subject ${name} cannot be shown`} error={versions.error} />
  const remove = () => confirm({
    title: `Delete ${name}?`, label: 'Delete the subject', children: 'Records that were written with its schemas can still be read.',
    action: async () => {
      if (await attempt('delete the subject', () => send('DELETE', `/subjects/${encodeURIComponent(name)}`))) {
        succeeded(`Deleted ${name}.`)
        go('#/schemas')
      }
    },
  })
  return (
    <>
      <Heading title={name} parent={['Schemas', '#/schemas']} about={schema.data && `${schema.data.schemaType ?? 'AVRO'}, version ${schema.data.version}, id ${schema.data.id}`}>
        {versions.data && versions.data.length > 1 && <SegmentedControl size="xs" value={version} onChange={setChosen} data={versions.data.slice(-8).map((one) => ({ value: String(one), label: `Version ${one}` }))} />}
        {may.delete && <Button size="xs" variant="default" color="red" onClick={remove}>Delete</Button>}
      </Heading>
      <Card p={0}><Block height="none" text={schema.data ? pretty(schema.data.schema) : ''} /></Card>
    </>
  )
}

export default function Schemas({ name }: { name?: string }) {
  const subjects = useApi<string[]>(name ? null : '/subjects', 5000)
  if (name) return <Subject key={name} name={name} />
  if (subjects.error && !subjects.data) return <Problem title="The schemas cannot be loaded" error={subjects.error} />
  return (
    <>
      <Heading title="Schemas" about="The schema registry. Confluent's clients use it at this address." />
      <Card p={0}>
        <DataTable rows={subjects.data} id={(one) => one} filter={(one) => one} empty={<Empty title="No schemas yet">Clients with Confluent's serializers register theirs, or use <code>millstream schema register</code>.</Empty>} columns={[
          { title: 'Subject', cell: (one) => <a className="name-link" href={link(['schemas', one])}>{one}</a>, by: (one) => one },
          { title: 'Format', cell: (one) => <Latest subject={one} show={(latest) => latest.schemaType ?? 'AVRO'} /> },
          { title: 'Version', cell: (one) => <Latest subject={one} show={(latest) => latest.version} />, right: true },
          { title: 'Id', cell: (one) => <Latest subject={one} show={(latest) => latest.id} />, right: true, optional: true },
        ]} />
      </Card>
    </>
  )
}
