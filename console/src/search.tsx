// Search over pages, topics, groups, deployments, schemas and users, opened by `/`.

import { Spotlight, spotlight, type SpotlightActionData } from '@mantine/spotlight'
import { IconSearch } from '@tabler/icons-react'
import { useState } from 'react'
import { KINDS, useApi, type Deployment, type Group, type Topic } from './api'
import { go, link } from './route'
import { useSession } from './session'

const NOUN = { functions: 'Function', streams: 'Stream', connectors: 'Connector', rules: 'Event rule' }

export const openSearch = () => spotlight.open()

export function Search({ pages }: { pages: { path: string; label: string }[] }) {
  const { user, needs_login } = useSession()
  const [open, setOpen] = useState(false)
  const topics = useApi<Topic[]>(open ? '/v1/topics' : null, 0)
  const groups = useApi<Group[]>(open ? '/v1/groups' : null, 0)
  const functions = useApi<Deployment[]>(open ? '/v1/functions' : null, 0)
  const streams = useApi<Deployment[]>(open ? '/v1/streams' : null, 0)
  const connectors = useApi<Deployment[]>(open ? '/v1/connectors' : null, 0)
  const rules = useApi<Deployment[]>(open ? '/v1/rules' : null, 0)
  const subjects = useApi<string[]>(open ? '/subjects' : null, 0)
  const users = useApi<{ name: string }[]>(open && needs_login && user.is_admin ? '/v1/users' : null, 0)
  const deployments = { functions, streams, connectors, rules }
  const action = (path: string[], label: string, description: string, filter?: string): SpotlightActionData => ({
    id: link(path, { filter }), label, description, onClick: () => go(link(path, { filter })),
  })
  const actions = [
    ...(topics.data ?? []).map((one) => action(['topics', one.name], one.name, 'Topic')),
    ...(groups.data ?? []).map((one) => action(['groups', one.group], one.group, 'Consumer group')),
    ...KINDS.flatMap((kind) => (deployments[kind].data ?? []).map((one) => action([kind, one.name], one.name, NOUN[kind]))),
    ...(subjects.data ?? []).map((one) => action(['schemas', one], one, 'Schema')),
    ...(users.data ?? []).map((one) => action(['access'], one.name, 'User', one.name)),
    ...pages.map(({ path, label }) => action([path], label, 'Page')),
  ]
  return (
    <Spotlight
      actions={actions}
      limit={12}
      shortcut={null}
      highlightQuery
      scrollable
      maxHeight={420}
      nothingFound="Nothing has this name."
      onSpotlightOpen={() => setOpen(true)}
      onSpotlightClose={() => setOpen(false)}
      searchProps={{ leftSection: <IconSearch size={18} />, placeholder: 'Topics, groups, functions, connectors, schemas, pages' }}
    />
  )
}
