// Input for a point in time, with the zone in which it is read.

import { Group, NativeSelect, TextInput } from '@mantine/core'
import { useEffect, useRef } from 'react'
import { ZONES, moment, parseTime, setZone, useZone } from './time'

export function ZoneSelect() {
  return (
    <NativeSelect
      label="Time zone"
      data={ZONES}
      value={useZone()}
      onChange={(event) => setZone(event.currentTarget.value)}
    />
  )
}

/** The text of a `TimeInput` as RFC 3339, or an empty text if it is no time. */
export function rfc3339(typed: string): string {
  const time = parseTime(typed)
  return time === undefined ? '' : new Date(time).toISOString()
}

/** Holds text, and shows below it which time the text means. Its form cannot be submitted with text that is no time. */
export function TimeInput({
  label,
  value,
  change,
  required,
}: {
  label: string
  value: string
  change: (value: string) => void
  required?: boolean
}) {
  const zone = useZone()
  const input = useRef<HTMLInputElement>(null)
  const time = parseTime(value)
  const forms = `Such as ${moment(Date.now()).slice(0, 16)}, 14:30 or 2 hours ago.`
  const isWrong = value.trim() !== '' && time === undefined
  useEffect(() => input.current?.setCustomValidity(isWrong ? `This is not a time. ${forms}` : ''), [isWrong, forms])
  const utc = zone === 'UTC' ? '' : `, which is ${rfc3339(value).slice(0, 19).replace('T', ' ')} UTC`
  return (
    <TextInput
      ref={input}
      label={label}
      required={required}
      value={value}
      onChange={(event) => change(event.currentTarget.value)}
      inputWrapperOrder={['label', 'input', 'description']}
      description={time === undefined ? forms : `${moment(time).slice(0, 19)} in ${zone}${utc}`}
    />
  )
}

export type Position = { kind: string; typed: string }

/** The position as the API takes it. */
export const positionText = ({ kind, typed }: Position) =>
  kind === 'time' ? rfc3339(typed) : kind === 'offset' ? typed.trim() : kind

/** Input for the place in a topic at which a group or a deployment goes on. */
export function PositionInput({
  value,
  change,
  offsets,
  canSkip,
}: {
  value: Position
  change: (value: Position) => void
  offsets: string
  canSkip: boolean
}) {
  const kinds = [
    ...(canSkip ? [{ value: 'skip', label: 'Skip one record' }] : []),
    { value: 'earliest', label: 'The first record' },
    { value: 'latest', label: 'The end, skipping what is unread' },
    { value: 'time', label: 'A time' },
    { value: 'offset', label: 'An offset' },
  ]
  return (
    <>
      <NativeSelect
        label="Go on at"
        data={kinds}
        value={value.kind}
        onChange={(event) => change({ kind: event.currentTarget.value, typed: '' })}
      />
      {value.kind === 'time' && (
        <Group grow align="flex-start">
          <TimeInput required label="Time" value={value.typed} change={(typed) => change({ ...value, typed })} />
          <ZoneSelect />
        </Group>
      )}
      {value.kind === 'offset' && (
        <TextInput
          required
          label="Offset"
          description={offsets}
          value={value.typed}
          onChange={(event) => change({ ...value, typed: event.currentTarget.value })}
        />
      )}
    </>
  )
}
