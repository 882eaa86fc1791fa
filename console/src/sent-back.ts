// Remembers in the browser's storage which dead letters were sent back, so that a reload does not invite a duplicate.

import type { Record_ } from './api'

const key = (topic: string, record: Record_) => `millstream-sent-back:${topic}:${record.partition}:${record.offset}`

/** The timestamp tells the record from one at the same offset of a topic that was deleted and created again. */
export function wasSentBack(topic: string, record: Record_): boolean {
  try {
    return localStorage.getItem(key(topic, record)) === String(record.timestamp)
  } catch {
    return false
  }
}

export function markSentBack(topic: string, record: Record_) {
  try {
    localStorage.setItem(key(topic, record), String(record.timestamp))
  } catch {
    // The storage is full or disabled. The button still remembers until the next reload.
  }
}
