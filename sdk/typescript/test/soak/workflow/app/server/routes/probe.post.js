// Gives the test the parts of Workflow's API that the example's routes leave out.

import { randomBytes } from 'node:crypto'
import { defineHandler } from 'nitro'
import { getRun, resumeHook, start } from 'workflow/api'
import { getWorld, healthCheck } from 'workflow/runtime'

import { branches, echo, fanOut, hooked, nap, parallel, race, steps, streamed } from '../../workflows/probes.js'

const WORKFLOWS = { branches, fanOut, hooked, nap, parallel, race, steps, streamed }
const ACTIONS = {
  start: async (name, ...args) => (await start(WORKFLOWS[name], args)).runId,
  resume: async (token, value) => (await resumeHook(token, value)).runId,
  health: async (endpoint, timeout) => healthCheck(await getWorld(), endpoint, { timeout }),
  async read(runId, startIndex) {
    const chunks = []
    for await (const chunk of getRun(runId).getReadable({ startIndex })) {
      console.log(`read ${chunk}`)
      chunks.push(chunk)
    }
    return chunks
  },
  async echoBytes(size) {
    const bytes = new Uint8Array(randomBytes(size))
    const run = await start(echo, [bytes])
    return Buffer.compare(await run.returnValue, bytes) === 0
  }
}

export default defineHandler(async ({ req }) => {
  const [action, ...args] = await req.json()
  return ACTIONS[action](...args).then(
    (value) => ({ value }),
    (error) => ({ error: error.message })
  )
})
