// Nodes and disks.

import { Badge, Group, Stack, Text } from '@mantine/core'
import { useApi, type Broker, type Traffic } from '../api'
import { Card, DataTable, Heading, Problem } from '../components'
import { bytes, count } from '../format'
import { useSession } from '../session'

export default function Cluster() {
  const brokers = useApi<Broker[]>('/v1/cluster')
  const traffic = useApi<Traffic>('/v1/traffic', 5000)
  const { user } = useSession()
  if (brokers.error && !brokers.data) return <Problem title="The cluster cannot be shown" error={brokers.error} />
  return (
    <>
      <Heading title="Cluster" />
      <Stack>
        <Card title="Nodes" p={0}>
          <DataTable rows={brokers.data} id={(one) => String(one.node)} empty={null} columns={[
            { title: 'Node', cell: (one) => one.node, by: (one) => one.node },
            { title: 'Address', cell: (one) => <span className="mono">{one.address}</span>, by: (one) => one.address },
            { title: 'State', cell: (one) => <Group gap={5}><Badge variant="light" size="sm" color={one.fenced ? 'red' : 'teal'}>{one.fenced ? 'away' : 'ready'}</Badge>{one.controller && <Badge variant="light" size="sm" color="gray">controller</Badge>}{one.home && <Badge variant="light" size="sm" color="blue">home</Badge>}</Group> },
            { title: 'Leads', cell: (one) => `${count(one.partitions)} partitions`, by: (one) => one.partitions, right: true },
          ]} />
        </Card>
        {user.sees_cluster && (
          <Card title="Disks">
            {(traffic.data?.disk ?? []).map((disk) => {
              const whole = disk.free_bytes + disk.used_bytes
              return (
                <div key={disk.folder}>
                  <Group justify="space-between" mb={5}><Text size="sm" className="mono" style={{ overflowWrap: 'anywhere' }}>{disk.folder}</Text><Text size="sm" c="dimmed">{bytes(disk.free_bytes)} free of {bytes(whole)}</Text></Group>
                  <div className="bar"><div style={{ width: `${(100 * disk.used_bytes) / Math.max(whole, 1)}%` }} /></div>
                </div>
              )
            })}
          </Card>
        )}
      </Stack>
    </>
  )
}
